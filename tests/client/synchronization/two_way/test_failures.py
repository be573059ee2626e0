"""Interrupted runs, files that fail, and files that a crash has emptied. ``system/client_faults`` cuts real power."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from raftfs import Progress, errors
from raftfs.testing.processes import raftfs_environment
from tests.client.synchronization.two_way.conftest import SyncPair, numbered_files, read, write
from tests.client.synchronization.two_way.store import RestorableStore
from tests.support.clusters import wait_until

LARGE = {str(number): str(number) * 100_000 for number in range(8)}  # each is a download of its own
STALLING_SYNC = """
import sys, time, raftfs
with raftfs.Client(sys.argv[1]) as fs:
    fs.sync.both(*sys.argv[2:], concurrency=1, progress=lambda now: now.done_files >= 3 and time.sleep(600))
"""


def write_large_files(pair: SyncPair) -> None:
    for name, text in LARGE.items():
        pair.write_remote(name, text)


def test_interrupted_run_keeps_its_downloads_and_deletes_nothing(pair: SyncPair) -> None:
    def interrupt(progress: Progress) -> None:
        if progress.done_files >= 3:
            raise KeyboardInterrupt

    pair.write_and_sync({"deleted": "deleted", "stays": "stays"})
    pair.remove_remote("deleted")
    write_large_files(pair)
    with pytest.raises(KeyboardInterrupt):
        pair.sync(progress=interrupt, concurrency=1)
    assert read(pair.here).keys() >= {"0", "1", "2", "deleted"}
    assert pair.sync().unchanged >= 4
    assert read(pair.here) == LARGE | {"stays": "stays"}


def test_killed_run_keeps_its_downloads(store: RestorableStore, pair: SyncPair) -> None:
    write_large_files(pair)
    command = [sys.executable, "-c", STALLING_SYNC, store.url, pair.here, pair.top]
    with subprocess.Popen(command, env=raftfs_environment()) as process:
        try:
            wait_until("the third file", (pair.here / "2").exists)
        finally:
            process.kill()
    assert pair.sync().unchanged >= 3
    assert read(pair.here) == LARGE


def test_pruned_file_stops_no_other(store: RestorableStore, pair: SyncPair) -> None:
    def prune_once(_: object) -> None:
        if pair.fs.stat(f"{pair.top}/5").size > 3:
            pair.write_remote("5", "new")
            store.prune()

    write_large_files(pair)
    write(pair.here, {"mine": "mine"})
    with pytest.raises(errors.Pruned, match="could not be synced"):
        pair.sync(progress=prune_once, concurrency=1)
    assert ("0" in read(pair.here), "mine" in pair.read_remote()) == (True, True)
    pair.sync()
    assert read(pair.here) == LARGE | {"5": "new", "mine": "mine"}


def test_full_disk_stops_no_other_file_and_deletions_can_free_it(pair: SyncPair, mount: Callable[..., None]) -> None:
    mount("-t", "tmpfs", "-o", "size=1m", "tmpfs", pair.here)
    pair.write_and_sync({"old": "o" * 700_000, "stays": "stays"})
    pair.remove_remote("old")
    pair.write_remote("large", "n" * 700_000)
    pair.write_remote("small", "small")
    write(pair.here, {"mine": "mine"})
    failed: dict[Path, Exception] = {}
    done = pair.sync(on_error=failed.__setitem__, concurrency=1)
    assert (done.fetched, done.sent, done.kept) == (["small"], ["mine"], ["old"])
    assert "--trash-days 0" in str(failed[pair.here / "large"])
    pair.sync(trash_days=0)
    assert read(pair.here) == pair.read_remote()


@pytest.mark.parametrize("size", [0, 8192])
def test_download_that_lost_its_data_is_not_an_edit(pair: SyncPair, size: int) -> None:
    """This is what a power cut makes of a file that release 0.4.0 has downloaded and recorded."""
    pair.write_remote("0", LARGE["0"])
    pair.sync()
    before = (pair.here / "0").stat()
    os.truncate(pair.here / "0", size)
    os.utime(pair.here / "0", ns=(before.st_atime_ns, before.st_mtime_ns))
    assert len(pair.sync().renamed) == bool(size)
    assert read(pair.here)["0"] == pair.read_remote()["0"] == LARGE["0"]


def test_one_emptied_file_is_an_edit_but_many_stop_the_run(pair: SyncPair) -> None:
    files = numbered_files(10)
    for name, text in files.items():
        pair.fs.write(f"{pair.top}/{name}", text.encode(), parents=True, metadata={"mtime": "1700000000"})
    pair.sync()
    pair.write_and_sync({"0": ""})
    write(pair.here, dict.fromkeys(files, ""))
    with pytest.raises(errors.InvalidRequest, match=r"9 of 10 files .* have become empty"):
        pair.sync()
    pair.sync(resync=True)
    assert read(pair.here) == pair.read_remote() == files | {"0": ""}
