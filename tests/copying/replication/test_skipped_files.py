"""A file that the source cannot read is skipped, listed and retried, with a cluster or a bucket as the target."""

import asyncio
import json
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from blake3 import blake3

from raftfs import errors, limits
from raftfs.client import AsyncClient, Slice
from raftfs.copying.replication import fail_back, read_status, switch_over
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.copying.replication import bucket_targets
from tests.copying.replication.bucket_targets import provider, random_bytes, target  # noqa: F401
from tests.copying.replication.site_contents import LONG, write_long_path
from tests.copying.replication.standby_checker import catch_up, read_tree

# ruff: noqa: F811

CHUNK = limits.CHUNK_BYTES


@pytest.fixture
async def impatient(sites) -> AsyncIterator[AsyncClient]:
    """A client of the source with a short deadline, which gives up on a lost chunk sooner."""
    async with AsyncClient(sites[0].options.endpoints[0], deadline_s=3.5) as client:
        yield client


def remove_chunk(tmp_path: Path, chunk: bytes) -> tuple[Path, Path]:
    """Move a chunk off the source's disk, and return the ``shutil.move`` arguments that restore it."""
    digest = blake3(chunk).hexdigest()
    (found,) = (path for path in (tmp_path / "a" / "n1" / "chunks").rglob(f"*{digest[-32:]}*"))
    return Path(shutil.move(found, tmp_path / digest)), found


async def skipped_counts(standby: AsyncClient) -> dict[str, int]:
    return {one.path: one.files for one in (await read_status(standby)).failures}


async def run_cli(*words: str) -> tuple[int, str]:
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*raftfs_command(), *words, env=raftfs_environment(), stdout=pipe)
    output, _ = await process.communicate()
    return await process.wait(), output.decode()


async def test_overlong_path_is_listed_as_skipped_until_it_is_moved(sites):
    source, standby = sites
    await write_long_path(source)
    await source.write("/z", b"z")
    await catch_up(sites)
    assert (await standby.read("/z"), [*(await skipped_counts(standby)).values()]) == (b"z", [3])
    for site in sites:
        assert [report.lag.failed_files for report in (await read_status(site)).lags] == [3]
    with pytest.raises(errors.Conflict, match="would be missing files"):
        await switch_over(source, standby)
    await source.copy(LONG, f"{LONG}2")
    await catch_up(sites)
    assert [*(await skipped_counts(standby)).values()] == [3, 3]
    await source.rename(LONG, "/short")
    await source.remove(f"{LONG}2", recursive=True)
    await catch_up(sites)
    assert (await skipped_counts(standby), await read_tree(standby)) == ({}, await read_tree(source))


async def test_command_reports_skipped_files_and_failback_tolerates_them(sites):
    source, standby = sites
    await write_long_path(source)
    to, both = (["--to", standby.options.endpoints[0]], ["--from", source.options.endpoints[0]])
    code, output = await run_cli("--json", "replicate", "run", *both, *to, "--once")
    assert (code, json.loads(output)["failed_files"]) == (1, 3)
    _, output = await run_cli("--endpoint", standby.options.endpoints[0], "doctor")
    assert "not replicated: 3 files (" in output
    assert "wrote 5.0 MiB" in output, "a standby can be checked too"
    code, output = await run_cli("replicate", "promote", *to)
    assert (code, "NOT replicated: 3 files in" in output) == (0, True)
    await source.write("/late", b"late")
    await catch_up((standby, source), await fail_back(standby, source))
    assert await standby.read("/late") == b"late"


async def test_later_changes_do_not_build_on_a_version_that_was_skipped(sites, impatient, tmp_path):
    source, standby = sites
    await source.write("/f", random_bytes(1, CHUNK + 9))
    await catch_up(sites)
    await source.write("/f", lost := random_bytes(2, CHUNK))
    restore_args = remove_chunk(tmp_path, lost)
    await source.rename("/f", "/g")
    await source.write("/later", b"later")
    await catch_up((impatient, standby))
    assert (await skipped_counts(standby), await standby.read("/later")) == ({"/g": 1}, b"later")
    shutil.move(*restore_args)
    await source.compose("/g", [Slice("/g"), random_bytes(3)])
    await catch_up(sites)
    assert (await skipped_counts(standby), await read_tree(standby) == await read_tree(source)) == ({}, True)


async def test_lost_chunks_are_skipped_and_retried_after_a_restart(sites, impatient, target, provider, tmp_path):
    source, standby = sites
    for number, name in enumerate(("deleted", "patched", "returns")):
        await source.write(f"/{name}", random_bytes(number, 2_000_000))
    await source.compose("/patched", [Slice("/patched", 0, 5), b"patch", Slice("/patched", 10)])
    await source.write("/z", b"z")
    restores = [remove_chunk(tmp_path, random_bytes(number, 2_000_000)) for number in range(3)]
    _, record = await asyncio.gather(catch_up((impatient, standby)), bucket_targets.catch_up(impatient, target))
    assert (await skipped_counts(standby)).keys() == record.left_out.keys() == {"/deleted", "/patched", "/returns"}
    assert (await standby.read("/z"), provider.files) == (b"z", {"/z": b"z"})
    await source.remove("/deleted")
    for restore_args in restores:
        shutil.move(*restore_args)
    await catch_up(sites)
    assert (await skipped_counts(standby), (await bucket_targets.catch_up(source, target)).left_out) == ({}, {})
    assert await read_tree(standby) == await read_tree(source)
    assert provider.files.keys() == {"/patched", "/returns", "/z"}


async def test_overlong_path_does_not_stop_replication_to_a_bucket(sites, target, provider):
    source = sites[0]
    await bucket_targets.catch_up(source, target)
    await write_long_path(source)
    await source.write("/z", b"z")
    assert [one.files for one in (await bucket_targets.catch_up(source, target)).failures().entries] == [2]
    await source.remove(LONG, recursive=True)
    assert ((await bucket_targets.catch_up(source, target)).left_out, provider.files) == ({}, {"/z": b"z"})


async def test_a_lost_chunk_is_recognized_although_the_last_endpoint_is_down(sites, tmp_path):
    source, standby = sites
    await source.write("/f", random_bytes(1))
    remove_chunk(tmp_path, random_bytes(1))
    async with AsyncClient([*source.options.endpoints, "http://127.0.0.1:1"], deadline_s=2.5) as client:
        await catch_up((client, standby))
    assert await skipped_counts(standby) == {"/f": 1}
