"""The slow disk itself: other tests rely on its delays, counters, eviction and cleanup."""

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftfs.common.disk import fsync
from tests.fault_injection.slow_disk import TEN_MB_PER_S
from tests.support.polling import wait_for
from tests.support.slow_disks import slow_disk

KILLED_OWNER = """
import os, pathlib, sys
from tests.fault_injection.slow_disk import SlowDisk
disk = SlowDisk(pathlib.Path(sys.argv[1]))
print(disk.device, flush=True)
(disk.path / "file").write_text("not yet on the disk")
with disk.hold():
    os.kill(os.getpid(), 9)
"""


def test_writes_are_delayed_and_counted(tmp_path: Path) -> None:
    with slow_disk(tmp_path / "disk") as disk:
        disk.set_model(TEN_MB_PER_S)
        before = disk.counters()
        started_s = time.monotonic()
        fsync.write_durably(disk.path / "file", bytes(2_000_000))
        work = disk.counters() - before
        assert time.monotonic() - started_s >= 0.2
    assert work.busy_s >= 0.2
    assert work.written_bytes >= 2_000_000
    assert work.flushes >= 2
    assert not os.path.exists(disk.device)


def test_evicted_names_and_content_wait_for_a_held_disk(tmp_path: Path) -> None:
    with slow_disk(tmp_path / "disk") as disk, ThreadPoolExecutor(1) as thread:
        file = disk.path / "file"
        file.write_text("content")
        disk.evict_cache()
        for access in (file.stat, file.read_text):
            with disk.hold("read"):
                result = thread.submit(access)
                wait_for(disk.waiting)
                assert not result.done()
            result.result()
        assert result.result() == "content"


def test_disk_is_removed_when_its_owner_is_killed(tmp_path: Path) -> None:
    path = tmp_path / "disk"
    slow_disk(path).close()  # skips the test if necessary
    owner = subprocess.run([sys.executable, "-c", KILLED_OWNER, path], stdout=subprocess.PIPE, text=True, check=False)
    assert owner.returncode == -9
    wait_for(lambda: not os.path.exists(owner.stdout.strip()))
    assert not path.exists()
