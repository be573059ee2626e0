"""A cluster that takes the place of another never repeats its revisions or fencing tokens, not even unknown ones.

``tests/server/offline/test_recovery.py`` covers ``raftfs cluster recover``.
"""

from typing import NamedTuple

from raftfs import AsyncClient, limits
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import skip_counters
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.replication import follow, promote
from raftfs.models.configuration import Counters
from tests.copying.portable.conftest import Clusters


class Numbers(NamedTuple):
    revision: int
    fencing_token: int


async def use_numbers(client: AsyncClient) -> Numbers:
    async with client.lease("/primary") as lease:
        written = await client.write("/file", b"data", lease=lease)
        return Numbers(written.revision, lease.token)


async def test_restores_of_one_backup_continue_above_the_source_and_each_other(clusters: Clusters) -> None:
    source = await clusters.start("source")
    backed_up = await use_numbers(source)
    counters = (await read_configuration(source, Omissions(), [])).counters
    assert Numbers(counters.revision, counters.fencing_token) == backed_up
    highest = max(await use_numbers(source))

    for name in ("first", "second"):
        restored = await clusters.start(name)
        await skip_counters(restored, counters)
        numbers = await use_numbers(restored)
        assert highest < min(numbers) <= max(numbers) < 2**53
        await skip_counters(restored, counters)  # as a resumed restore does
        assert await use_numbers(restored) == Numbers(numbers.revision + 1, numbers.fencing_token + 1)
        highest = max(numbers) + 1


async def test_restore_skips_numbers_that_are_ahead_of_the_clock(clusters: Clusters) -> None:
    restored = await clusters.start("restored")
    await skip_counters(restored, Counters(revision=1, fencing_token=2**52))
    assert min(await use_numbers(restored)) > 2**52 + limits.RECOVERY_GAP_REVISIONS


async def test_each_promoted_standby_continues_above_its_source(clusters: Clusters) -> None:
    source = await clusters.start("source")
    for name in ("first", "second"):
        standby = await clusters.start(name)
        await use_numbers(source)
        await follow(source, standby, once=True)
        unreplicated = await use_numbers(source)
        await promote(standby)
        assert min(await use_numbers(standby)) > max(unreplicated)
        source = standby
