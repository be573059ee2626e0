"""The process of one disk: ``python -m tests.fault_injection.slow_disk.device MOUNTPOINT FILE_SYSTEM BYTES``.

Each line of standard input is a JSON object with the settings to change, and the reply has the disk's status. At the
end of the input, the process removes all that it has created, so nothing remains even if its owner is killed.
"""

import errno
import fcntl
import json
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

from tests.fault_injection.slow_disk.backing_file import BackingFile
from tests.fault_injection.slow_disk.model import DiskModel

_LOOP_CTL_ADD: Final = 0x4C80
_LOOP_CTL_REMOVE: Final = 0x4C81
_LOOP_NUMBERS: Final = range(500, 1_000_000)  # `losetup --find` of other programs prefers lower ones
_LOOP_ATTEMPTS: Final = 10
_BUSY_S_MAX: Final = 30.0
_SATA_QUEUE_SETTINGS: Final = {
    "scheduler": "mq-deadline",
    "nr_requests": "64",
    "read_ahead_kb": "128",
    "nomerges": "0",
    "wbt_lat_usec": "75000",
}
# ext4 would otherwise write its inode tables, at once or in the background, and use 1 KiB blocks on a small disk.
_MKFS_OPTIONS: Final = {"ext4": ["-b", "4096", "-E", "lazy_itable_init=1,lazy_journal_init=1"]}
_MOUNT_OPTIONS: Final = {"ext4": ["-o", "noinit_itable"]}


def main(mountpoint: Path, file_system: str, size_bytes: int) -> None:
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="raftfs-slow-disk-")))
        image = directory / "image"
        image.touch()
        os.truncate(image, size_bytes)
        _run(f"mkfs.{file_system}", "-q", *_MKFS_OPTIONS.get(file_system, []), image)

        delayed_image = directory / "delayed"
        delayed_image.touch()
        backing_file = BackingFile(image, delayed_image)
        threading.Thread(target=backing_file.serve, daemon=True).start()
        cleanup.callback(_run, "umount", "--lazy", delayed_image)

        device = _attach_loop_device(delayed_image, cleanup)
        mountpoint.mkdir(parents=True, exist_ok=True)
        _run("mount", *_MOUNT_OPTIONS.get(file_system, []), device, mountpoint)
        cleanup.callback(_unmount, mountpoint)
        cleanup.callback(_configure, backing_file, {"model": {}, "held": [], "is_last_step": True})
        mountpoint.chmod(0o700)
        for line in sys.stdin:
            status = _configure(backing_file, json.loads(line))
            print(json.dumps({"device": device, **status}), flush=True)


def _configure(backing_file: BackingFile, settings: dict[str, Any]) -> dict[str, Any]:
    with backing_file.locked_queue() as queue:
        if "model" in settings:
            queue.model = DiskModel(**settings["model"])
        if "held" in settings:
            queue.held = settings["held"]
        if "is_last_step" in settings:
            queue.step(is_last=settings["is_last_step"])
        return {"counters": asdict(queue.counters), "waiting": [asdict(request) for request in queue.waiting()]}


def _attach_loop_device(file: Path, cleanup: ExitStack) -> str:
    """Create a new loop device, because the settings of an existing one would stay changed. Return its path."""
    control = os.open("/dev/loop-control", os.O_RDONLY)
    number = _add_loop_device(control)
    cleanup.callback(_remove_loop_device, control, number)
    device = f"/dev/loop{number}"
    _run("losetup", "--direct-io=on", "--sector-size=512", device, file)
    cleanup.callback(_run, "losetup", "--detach", device)
    for name, value in _SATA_QUEUE_SETTINGS.items():
        with suppress(OSError):  # not every kernel has all of them
            Path(f"/sys/block/loop{number}/queue/{name}").write_text(value)
    return device


def _add_loop_device(control: int) -> int:
    """Choose the number at random, so that a concurrent test does not reuse the name of a removed disk."""
    for number in random.sample(_LOOP_NUMBERS, _LOOP_ATTEMPTS):
        with suppress(FileExistsError):
            return fcntl.ioctl(control, _LOOP_CTL_ADD, number)
    raise OSError(errno.ENOSPC, "too many loop devices")


def _remove_loop_device(control: int, number: int) -> None:
    """Wait until the last file on the device is closed, and remove the device."""
    deadline_s = time.monotonic() + _BUSY_S_MAX
    while True:
        try:
            fcntl.ioctl(control, _LOOP_CTL_REMOVE, number)
            return
        except OSError as error:
            if error.errno != errno.EBUSY or time.monotonic() > deadline_s:
                raise
        time.sleep(0.02)


def _unmount(mountpoint: Path) -> None:
    # A test may have unmounted it. If it stays mounted, the removal of the device fails.
    subprocess.run(["umount", "--lazy", "--quiet", mountpoint], check=False)
    with suppress(OSError):
        mountpoint.rmdir()  # also ends the mount in namespaces that have copied it


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]))
