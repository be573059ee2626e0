"""Corrupt each region of each file of a stopped node in turn. The node must either fail with an error that names the
file, or recover and serve the acknowledged data. No acknowledged write may be lost.

There are two scenarios. In one, the node joins two healthy members while writes continue. In the other, only one other
member runs, and it lacks the latest writes, so no running member has the data that the corrupted node lost.

A seeded sample of the corruptions is tested. ``RAFTFS_TEST_DAMAGE=500`` sets the sample size of each scenario.
``RAFTFS_TEST_DAMAGE=all pytest -m deep tests/system/corruption`` tests all of them, which takes hours.
"""

import asyncio
import os
import random
import shutil
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from raftfs.common.http import header_names
from raftfs.server.node import Node
from raftfs.server.state.storage import page_checksums
from raftfs.testing.ports import free_block
from tests.support.seeds import choose_seed
from tests.system.corruption.cluster import (
    NO_RESPONSE,
    Ledger,
    NodeGroup,
    NodeStopped,
    node_group,
    restore_images,
    write_large_files,
    write_small_files,
)
from tests.system.corruption.disks import Disk
from tests.system.corruption.regions import FileCorruption, all_corruptions, corrupt_both_term_copies, stratified_sample

pytestmark = pytest.mark.deep

VICTIM, UP_TO_DATE, LAGGING = "n2", "n1", "n3"
SAMPLE_SIZE = os.environ.get("RAFTFS_TEST_DAMAGE", "30")
SEED = choose_seed()
STEP_BYTES = 9_973


@dataclass
class ClusterImage:
    """The data directories of three nodes at one moment. UP_TO_DATE and VICTIM have all writes; LAGGING lacks the
    latest. VICTIM was copied while running, as after a crash; the others were stopped cleanly."""

    directory: Path
    ledger: Ledger
    last_write: tuple[str, bytes, str]
    port: int

    def choose_corruptions(self, disk: Disk, number: str, rng: random.Random) -> list[FileCorruption]:
        found = all_corruptions(self.directory / VICTIM, step=STEP_BYTES)
        if disk.has_read_errors:
            found = [replace(one, kind="unreadable") for one in found if one.kind == "flip"]
        return found if number == "all" else stratified_sample(found, int(number), rng)


async def create_image(directory: Path) -> ClusterImage:
    ledger, rng, port = Ledger(), random.Random(SEED), free_block()
    async with node_group(directory / "made", port) as group:
        for name in (UP_TO_DATE, VICTIM, LAGGING):
            await group.start(name)
        await group.wait_converged(UP_TO_DATE, VICTIM, LAGGING)
        await write_large_files(group, ledger, rng, through=UP_TO_DATE)
        await write_small_files(group, ledger, rng, writes=150, through=UP_TO_DATE, tag="first")
        await group.wait_converged(UP_TO_DATE, VICTIM, LAGGING)
        await group.stop(LAGGING)
        await write_small_files(group, ledger, rng, writes=40, through=UP_TO_DATE, tag="then")
        last = ("/last", b"the last write", "the last key")
        assert await group.put(UP_TO_DATE, *last[:2], ledger, last[2])
        await group.wait_converged(UP_TO_DATE, VICTIM)
        shutil.copytree(group.data_dir(VICTIM), directory / "images" / VICTIM)
        await group.stop(UP_TO_DATE, VICTIM)
        for name in (UP_TO_DATE, LAGGING):
            shutil.copytree(group.data_dir(name), directory / "images" / name)
    journal = [int(path.stem) for path in (directory / "images" / VICTIM / "journal").glob("*.segment")]
    assert min(journal) > 1, "the log has been cut"
    assert len(journal) > 2, "there are several segments"
    return ClusterImage(directory / "images", ledger, last, port)


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> ClusterImage:
    print(f"RAFTFS_TEST_SEED={SEED}")
    return asyncio.run(create_image(tmp_path_factory.mktemp("damage")))


@dataclass
class Outcomes:
    """The outcomes of the injected corruptions, and the guarantees that were violated."""

    counts: Counter[str] = field(default_factory=Counter)
    violations: list[str] = field(default_factory=list)

    def record(self, corruption: object, error: str | None, data_dir: Path) -> None:
        """Record one outcome. ``error`` is the node's error message, or None if the node recovered."""
        self.counts["came back" if error is None else "refused"] += 1
        if error is not None and str(data_dir) not in error:
            self.violations.append(f"{corruption}: refused without the name of a file: {error}")

    def __str__(self) -> str:
        return ", ".join(f"{number} {what}" for what, number in sorted(self.counts.items()))


async def check_stale_reads(group: NodeGroup, ledger: Ledger) -> None:
    """Check that every stale read from the victim returns data that was once written to that path."""
    for path in list(ledger.attempted):
        found = await group.get(VICTIM, path, "stale")
        if found not in (404, 503, NO_RESPONSE, *ledger.attempted[path]):
            raise AssertionError(f"stale {path}: {_abbreviate(found)}")


async def check_acknowledged_writes(group: NodeGroup, ledger: Ledger, *through: str) -> None:
    for name in through:
        for path in list(ledger.acknowledged):
            for consistency in ("linearizable", "stale"):
                found = await group.get(name, path, consistency)
                if found not in ledger.possible_contents(path):
                    raise AssertionError(f"{name}, {consistency} {path}: {_abbreviate(found)}")


def _abbreviate(found: bytes | int) -> str:
    return repr(found if isinstance(found, int) else found[:30])


async def check_idempotency_key(group: NodeGroup, image: ClusterImage) -> None:
    """Check that the result of the last write is still stored under its idempotency key."""
    path, data, key = image.last_write
    url = f"{group.urls[VICTIM]}/v1/files{path}?parents=true"
    async with group.http.put(url, data=data, headers={"Idempotency-Key": key}) as response:
        assert header_names.REPLAYED in response.headers, (
            f"the key is forgotten: {response.status} {await response.text()}"
        )


async def start_with_lagging_peer(
    image: ClusterImage, group: NodeGroup, corruption: FileCorruption | None
) -> str | None:
    """Start only the corrupted node and the lagging one. Return the error if the node stops, otherwise None."""
    await group.stop(UP_TO_DATE, VICTIM, LAGGING)
    restore_images(image.directory, group, VICTIM, LAGGING)
    if corruption is not None:
        corruption.inject(group.data_dir(VICTIM))
    ledger = image.ledger.copy()
    try:
        await group.start(VICTIM)
        await check_stale_reads(group, ledger)
        await group.start(LAGGING)
        await group.wait_converged(VICTIM, LAGGING, third_is_down=True)
    except NodeStopped as refused:
        return str(refused)
    assert await group.put(LAGGING, "/new", b"new", ledger, "new")
    if corruption is not None and corruption.file.endswith(".pack"):  # only the third node has the latest small files
        await check_stale_reads(group, ledger)
        restore_images(image.directory, group, UP_TO_DATE)
        await group.start(UP_TO_DATE)
        await group.wait_converged(UP_TO_DATE, VICTIM, LAGGING)
    await check_acknowledged_writes(group, ledger, VICTIM, LAGGING)
    await check_idempotency_key(group, image)
    return None


async def run_with_lagging_peer(
    image: ClusterImage, directory: Path, corruptions: list[FileCorruption], node: type[Node] = Node
) -> Outcomes:
    outcomes = Outcomes()
    async with node_group(directory, image.port, node) as group:
        for corruption in corruptions:
            try:
                outcomes.record(
                    corruption, await start_with_lagging_peer(image, group, corruption), group.data_dir(VICTIM)
                )
            except AssertionError as error:
                outcomes.violations.append(f"{corruption}: {error}")
    print(f"in the quorum: {outcomes}")
    return outcomes


@asynccontextmanager
async def background_writes(group: NodeGroup, ledger: Ledger) -> AsyncIterator[asyncio.Event]:
    """Write files in the background while the yielded event is set."""
    enabled, rng = asyncio.Event(), random.Random(SEED)

    async def write() -> None:
        for number in range(1_000_000):
            await enabled.wait()
            path = f"/d{number % 5}/f{rng.randrange(40)}"
            data = f"beside {number} ".encode() + rng.randbytes(rng.choice((10, 1000)))
            await group.put(UP_TO_DATE, path, data, ledger, f"beside-{number}")
            await asyncio.sleep(0.03)

    task = asyncio.create_task(write())
    try:
        yield enabled
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def start_with_healthy_peers(
    image: ClusterImage, group: NodeGroup, corruption: FileCorruption, ledger: Ledger, enabled: asyncio.Event
) -> str | None:
    """Start the corrupted node while two others accept writes. Return the error if it stops, otherwise None."""
    await group.stop(VICTIM)
    restore_images(image.directory, group, VICTIM)
    corruption.inject(group.data_dir(VICTIM))
    enabled.set()
    try:
        await group.start(VICTIM)
        await check_stale_reads(group, ledger)
        enabled.clear()
        await asyncio.sleep(0.05)
        await group.wait_converged(UP_TO_DATE, VICTIM, LAGGING)
    except NodeStopped as refused:
        return str(refused)
    finally:
        enabled.clear()
    await check_acknowledged_writes(group, ledger, VICTIM)
    return None


async def run_with_healthy_peers(image: ClusterImage, directory: Path, corruptions: list[FileCorruption]) -> Outcomes:
    outcomes, ledger = Outcomes(), image.ledger.copy()
    async with node_group(directory, image.port) as group:
        restore_images(image.directory, group, UP_TO_DATE, LAGGING)
        for name in (UP_TO_DATE, LAGGING):
            await group.start(name)
        await group.wait_converged(UP_TO_DATE, LAGGING)
        async with background_writes(group, ledger) as going:
            for corruption in corruptions:
                try:
                    outcomes.record(
                        corruption,
                        await start_with_healthy_peers(image, group, corruption, ledger, going),
                        group.data_dir(VICTIM),
                    )
                except AssertionError as error:
                    outcomes.violations.append(f"{corruption}: {error}")
        await group.stop(VICTIM)
        await check_acknowledged_writes(group, ledger, UP_TO_DATE, LAGGING)
    print(f"beside two others: {outcomes}")
    return outcomes


async def test_uncorrupted_node_recovers(image: ClusterImage, tmp_path: Path) -> None:
    async with node_group(tmp_path, image.port) as group:
        assert await start_with_lagging_peer(image, group, None) is None


@pytest.mark.timeout(36_000)
async def test_corrupted_node_needed_for_the_quorum_stops_or_recovers(image: ClusterImage, disk: Disk) -> None:
    corruptions = image.choose_corruptions(disk, SAMPLE_SIZE, random.Random(SEED))
    outcomes = await run_with_lagging_peer(image, disk.directory, corruptions)
    assert not outcomes.violations
    assert min(outcomes.counts["refused"], outcomes.counts["came back"]) > 0


@pytest.mark.timeout(36_000)
async def test_corrupted_node_with_healthy_peers_stops_or_recovers_during_writes(
    image: ClusterImage, disk: Disk
) -> None:
    corruptions = image.choose_corruptions(disk, SAMPLE_SIZE, random.Random(SEED + 1))
    outcomes = await run_with_healthy_peers(image, disk.directory, corruptions)
    assert not outcomes.violations
    assert min(outcomes.counts["refused"], outcomes.counts["came back"]) > 0


async def test_node_does_not_start_if_both_copies_of_term_and_vote_are_corrupt(
    image: ClusterImage, tmp_path: Path
) -> None:
    async with node_group(tmp_path, image.port) as group:
        restore_images(image.directory, group, VICTIM)
        corrupt_both_term_copies(group.data_dir(VICTIM))
        with pytest.raises(NodeStopped, match=r"journal/term: both copies"):
            await group.start(VICTIM)


class NonVerifyingNode(Node):
    """A node that recomputes its database's page checksums at startup, and so accepts any corruption."""

    async def _start_when_space_allows(self) -> None:
        page_checksums.PageChecksums(self.config.data_dir / "state.db").create()
        await super()._start_when_space_allows()


async def test_checker_detects_a_node_that_skips_checksum_verification(image: ClusterImage, tmp_path: Path) -> None:
    database = (image.directory / VICTIM / "state.db").read_bytes()
    offsets = [database.index(data) for data in image.ledger.acknowledged.values() if data in database]
    corruptions = [
        FileCorruption("state.db", offset, "file content", "flip") for offset in random.Random(SEED).sample(offsets, 12)
    ]
    outcomes = await run_with_lagging_peer(image, tmp_path, corruptions, NonVerifyingNode)
    assert outcomes.violations, "wrong bytes were not noticed"
    print("\n".join(outcomes.violations))
