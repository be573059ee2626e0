"""Controls a disk whose power can be cut: its mount point, and one file system process per power cycle."""

import ctypes.util
import importlib.util
import json
import os
import shutil
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any, Final

from raftfs.testing.processes import raftfs_environment
from tests.fault_injection.nemesis.machine import CannotRun, run_program

REPLY_S_MAX: Final = 60.0
_CHANGES_PER_INNER_CHANGE: Final = 4  # the log is busier than the chunks, and either disk should be cut first at times


def require_root_and_fuse() -> None:
    """Raise CannotRun, with a hint, if the user is not root or FUSE is unavailable."""
    if os.geteuid() != 0:
        raise CannotRun("mounting needs root: run it with sudo")
    if importlib.util.find_spec("mfusepy") is None:
        raise CannotRun("no mfusepy here; pip install mfusepy (it is in the dependency group `test`)")
    if ctypes.util.find_library("fuse3") is None:
        raise CannotRun("no libfuse3 here; on Debian: apt install fuse3")
    if not Path("/dev/fuse").exists():
        raise CannotRun("no /dev/fuse here: this kernel (or this container) has no FUSE")


class PowerCutDisk:
    """A disk that is mounted while it has power. A "cycle" lasts from one ``power_on`` to the next, and ``trees``
    receives one directory per cycle with the files that are durable at its start.

    Call ``power_on``, then ``cut_power`` or ``cut_power_after_changes``, kill the processes that use the disk, then
    ``power_off``, and repeat; ``close`` at the end. Between the cut and ``power_off``, all requests to the disk hang.
    """

    def __init__(self, mountpoint: Path, trees: Path, seed: str) -> None:
        self.mountpoint, self._trees_dir, self._seed = mountpoint, trees, seed
        self.cycle = 0
        self.last_stats: dict[str, int] = {}
        """For the last cycle: the number of changes and syncs, and of files and names left unsynced at its end."""
        mountpoint.mkdir(parents=True)
        self.files_dir_at_power_on.mkdir(parents=True)
        self._process: subprocess.Popen[str] | None = None
        self._was_cut = threading.Event()

    @property
    def files_dir_at_power_on(self) -> Path:
        """The directory that holds the disk's files as they were at the last ``power_on``."""
        return self._trees_dir / f"{self.cycle:04d}"

    @property
    def is_mounted(self) -> bool:
        return self._process is not None

    @property
    def was_power_cut(self) -> bool:
        """True if the power was cut since the last ``power_on``."""
        return self._was_cut.is_set()

    def wait_for_power_cut(self, timeout_s: float) -> bool:
        return self._was_cut.wait(timeout_s)

    def power_on(self) -> None:
        """Mount the disk with its durable files. Raise CannotRun if that fails."""
        self._was_cut.clear()
        self._process = subprocess.Popen(
            [
                sys.executable,
                "-P",
                "-m",
                "tests.fault_injection.powercut.mount",
                str(self.files_dir_at_power_on),
                str(self.mountpoint),
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=raftfs_environment(),
            process_group=0,
        )
        self._replies: list[dict[str, Any]] = []
        self._replied = threading.Condition()
        self._has_exited = False
        self._reader = threading.Thread(target=self._read_replies, args=(self._process,), daemon=True)
        self._reader.start()
        self._wait_for_reply("ready")

    def cut_power(self) -> None:
        if not self.was_power_cut:
            self._send_command("cut")
            self._wait_for_reply("cut")

    def cut_power_after_changes(self, changes: int) -> None:
        """Schedule a power cut after ``changes`` more writes, syncs or metadata changes. ``was_power_cut`` reports
        it."""
        self._send_command(f"cut-after {changes}")
        self._wait_for_reply("armed")

    def power_off(self) -> None:
        """Discard or tear the data that is not durable, and unmount. The disk can then be powered on again."""
        self._save_surviving_files()
        self._reap_and_unmount()

    def _save_surviving_files(self) -> None:
        self.cut_power()
        after = self._trees_dir / f"{self.cycle + 1:04d}"
        self._send_command(f"survive {after} {self._seed}/{self.cycle}")
        reply = self._wait_for_reply("survived")
        del reply["survived"]
        self.last_stats = reply
        self.cycle += 1

    def delete_old_cycle_dirs(self, keep: int) -> None:
        """Delete the files that were saved at each ``power_on``, except for the newest ``keep`` copies."""
        for directory in sorted(self._trees_dir.iterdir())[:-keep]:
            shutil.rmtree(directory)

    def close(self) -> None:
        """Unmount the disk in any state. Idempotent."""
        if self._process is not None:
            self._process.kill()
            self._reap_and_unmount()

    def _reap_and_unmount(self) -> None:
        assert self._process is not None
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.wait(REPLY_S_MAX)
        self._reader.join(REPLY_S_MAX)
        self._process.stdin.close()
        self._process.stdout.close()
        self._process = None
        run_program("umount", "--lazy", str(self.mountpoint), check=False)

    def _send_command(self, line: str) -> None:
        assert self._process is not None
        assert self._process.stdin is not None
        try:
            self._process.stdin.write(line + "\n")
            self._process.stdin.flush()
        except BrokenPipeError:
            raise CannotRun(f"the file system of {self.mountpoint} has ended") from None

    def _read_replies(self, process: subprocess.Popen[str]) -> None:
        assert process.stdout is not None
        for line in process.stdout:
            reply = json.loads(line)
            with self._replied:
                if "cut" in reply:
                    self._was_cut.set()
                self._replies.append(reply)
                self._replied.notify_all()
        with self._replied:
            self._has_exited = True
            self._replied.notify_all()

    def _wait_for_reply(self, key: str) -> dict[str, Any]:
        with self._replied:
            done = self._replied.wait_for(
                lambda: self._has_exited or any(key in one for one in self._replies), REPLY_S_MAX
            )
            found = next((one for one in self._replies if key in one), None)
            if not done or found is None:
                raise CannotRun(f"the file system of {self.mountpoint} gives no answer ({key}); see what it printed")
            self._replies = [one for one in self._replies if one is not found]
            return dict(found)


class PowerCutDiskPair(PowerCutDisk):
    """A disk with a second one mounted at ``inner_path`` below it. One loses its power first, and the other keeps
    working until ``power_off``."""

    def __init__(self, mountpoint: Path, trees: Path, seed: str, inner_path: str = "data/chunks") -> None:
        super().__init__(mountpoint, trees, seed)
        (self.files_dir_at_power_on / inner_path).mkdir(parents=True)
        self._inner = PowerCutDisk(mountpoint / inner_path, trees.with_name(f"{trees.name}-inner"), f"{seed}/inner")
        self._inner._was_cut = self._was_cut

    def power_on(self) -> None:
        super().power_on()
        self._inner.power_on()

    def cut_power_after_changes(self, changes: int) -> None:
        super().cut_power_after_changes(changes)
        self._inner.cut_power_after_changes(max(1, changes // _CHANGES_PER_INNER_CHANGE))

    def power_off(self) -> None:
        # Unmounting the outer disk ends the inner one. Until then, the path to the inner disk can hang.
        self._inner._save_surviving_files()
        super().power_off()
        self._inner.close()
        self.last_stats = {name: count + self._inner.last_stats[name] for name, count in self.last_stats.items()}

    def delete_old_cycle_dirs(self, keep: int) -> None:
        super().delete_old_cycle_dirs(keep)
        self._inner.delete_old_cycle_dirs(keep)

    def close(self) -> None:
        super().close()
        self._inner.close()
