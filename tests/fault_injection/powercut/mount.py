"""The FUSE process for one power cycle of a disk: ``python -m tests.fault_injection.powercut.mount TREE MOUNTPOINT``.

All files in TREE are durable at the start. The process replies to each command on standard input with a line of JSON:

    cut                 cut the power now
    cut-after N         cut the power before the Nth further change (a write, a sync, a change of names or sizes)
    survive TREE SEED   write the surviving files to a new directory, and exit

After the cut, all requests hang, as on a real disk without power. Kill the processes that use the disk first and this
process afterwards: its exit wakes the hanging requests. Each cycle needs a new mount, so that no cached data survives.

Writes reach this file system immediately. Only memory-mapped data stays in the kernel until it is synced, and the
kernel writes it back before it sends the sync request.
"""

import ctypes.util
import errno
import json
import os
import random
import stat
import sys
import threading
import time
import traceback
from pathlib import Path
from typing import Any, Final, NoReturn

from tests.fault_injection.powercut.image import DiskImage, FileInode

if (_library := ctypes.util.find_library("fuse3")) is not None:
    os.environ["FUSE_LIBRARY_PATH"] = _library
import mfusepy

CAPACITY_BYTES: Final = 4 * 1024**3
_BLOCK_BYTES: Final = 4096
_FOREVER_S: Final = 1e9
_CHANGES_PER_GC: Final = 2000


class PowerCutFS(mfusepy.Operations):  # type: ignore[misc]
    """Serves the kernel's requests from a disk image, one at a time, until the power is cut."""

    use_ns = True

    def __init__(self, image: DiskImage) -> None:
        self.image = image
        self.is_off = False
        self.changes = 0
        self.syncs = 0
        self._cut_at: int | None = None
        self._lock = threading.Lock()
        self._handles: dict[int, int] = {}
        self._next_handle = 1

    # --- power ---------------------------------------------------------------------------------------------------

    def cut_power(self) -> None:
        """Cut the power. No request is processed after this returns."""
        with self._lock:
            self.is_off = True

    def cut_power_after_changes(self, changes: int) -> None:
        with self._lock:
            self._cut_at = self.changes + changes

    def _get_lock_or_hang_if_unpowered(self, *, change: bool) -> threading.Lock:
        """Return the lock that a request must hold while it is processed, or hang forever if the power is cut."""
        with self._lock:
            if change and not self.is_off:
                self.changes += 1
                if self._cut_at is not None and self.changes >= self._cut_at:
                    self.is_off = True
                    write_json_reply(cut=self.changes)
                elif self.changes % _CHANGES_PER_GC == 0:
                    self.image.delete_unreachable_inodes(self._handles.values())
            off = self.is_off
        if off:
            self._hang_forever()
        return self._lock

    def _hang_forever(self) -> NoReturn:
        while True:
            time.sleep(_FOREVER_S)

    # --- names and attributes ------------------------------------------------------------------------------------

    def init_with_config(self, conn_info: Any, config_3: Any) -> None:
        # No other process changes the files, so the kernel may cache them. Inode numbers are those of the image.
        config_3.kernel_cache = config_3.use_ino = config_3.hard_remove = 1
        write_json_reply(ready=True)

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        with self._get_lock_or_hang_if_unpowered(change=False):
            inode = self._resolve_inode(path, fh)
            node = self.image.inodes[inode]
            size = len(node.data) if isinstance(node, FileInode) else 0
            times = dict.fromkeys(("st_mtime", "st_ctime", "st_atime"), node.mtime_ns)
            links = 1 if isinstance(node, FileInode) else 2
            sizes = {"st_size": size, "st_blocks": -(-size // 512)}
            return {"st_ino": inode, "st_mode": node.mode, "st_nlink": links, **sizes, **times}

    def readdir(self, path: str, fh: int) -> list[tuple[str, dict[str, int], int]]:
        with self._get_lock_or_hang_if_unpowered(change=False):
            inode = self.image.lookup(path)
            names = {".": inode, "..": inode, **self.image.directory(inode).names}
            return [(name, {"st_ino": of, "st_mode": self.image.inodes[of].mode}, 0) for name, of in names.items()]

    def statfs(self, path: str) -> dict[str, int]:
        with self._get_lock_or_hang_if_unpowered(change=False):
            free = max(0, CAPACITY_BYTES - self.image.used_bytes()) // _BLOCK_BYTES
        blocks = CAPACITY_BYTES // _BLOCK_BYTES
        sizes = {"f_bsize": _BLOCK_BYTES, "f_frsize": _BLOCK_BYTES, "f_namemax": 255}
        return {**sizes, "f_blocks": blocks, "f_bfree": free, "f_bavail": free}

    def mkdir(self, path: str, mode: int) -> int:
        # Not counted as a change, because a new chunk store creates 256 directories.
        with self._get_lock_or_hang_if_unpowered(change=False):
            self.image.create_directory(path, stat.S_IMODE(mode), time.time_ns())
        return 0

    def create(self, path: str, mode: int, flags: int) -> int:
        with self._get_lock_or_hang_if_unpowered(change=True):
            return self._open_handle(self.image.create(path, stat.S_IMODE(mode), time.time_ns()))

    def unlink(self, path: str) -> int:
        with self._get_lock_or_hang_if_unpowered(change=True):
            self.image.remove(path)
        return 0

    def rmdir(self, path: str) -> int:
        return self.unlink(path)

    def rename(self, old: str, new: str) -> int:
        with self._get_lock_or_hang_if_unpowered(change=True):
            self.image.rename(old, new)
        return 0

    def fsyncdir(self, path: str, datasync: int, fh: int) -> int:
        with self._get_lock_or_hang_if_unpowered(change=True):
            self.syncs += 1
            self.image.sync_directory(self.image.lookup(path))
        return 0

    # --- files ---------------------------------------------------------------------------------------------------

    def open(self, path: str, flags: int) -> int:
        with self._get_lock_or_hang_if_unpowered(change=bool(flags & os.O_TRUNC)):
            inode = self.image.lookup(path)
            file = self.image.file(inode)
            if flags & os.O_TRUNC:
                file.truncate(0, time.time_ns())
            return self._open_handle(inode)

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        with self._get_lock_or_hang_if_unpowered(change=False):
            return bytes(memoryview(self.image.file(self._handles[fh]).data)[offset : offset + size])

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        with self._get_lock_or_hang_if_unpowered(change=True):
            self.image.file(self._handles[fh]).write(data, offset, time.time_ns())
        return len(data)

    def truncate(self, path: str, length: int, fh: int | None = None) -> int:
        with self._get_lock_or_hang_if_unpowered(change=True):
            self.image.file(self._resolve_inode(path, fh)).truncate(length, time.time_ns())
        return 0

    def fsync(self, path: str, datasync: int, fh: int) -> int:
        with self._get_lock_or_hang_if_unpowered(change=True):
            self.syncs += 1
            self.image.file(self._handles[fh]).sync(data_only=bool(datasync))
        return 0

    def utimens(self, path: str, times: tuple[int, int] | None = None) -> int:
        with self._get_lock_or_hang_if_unpowered(change=True):
            self.image.inodes[self.image.lookup(path)].mtime_ns = time.time_ns() if times is None else times[1]
        return 0

    def chmod(self, path: str, mode: int) -> int:
        with self._get_lock_or_hang_if_unpowered(change=False):
            node = self.image.inodes[self.image.lookup(path)]
            node.mode = stat.S_IFMT(node.mode) | stat.S_IMODE(mode)
        return 0

    def chown(self, path: str, uid: int, gid: int) -> int:
        return 0

    def release(self, path: str, fh: int) -> int:
        with self._get_lock_or_hang_if_unpowered(change=False):
            del self._handles[fh]
        return 0

    def _open_handle(self, inode: int) -> int:
        handle, self._next_handle = self._next_handle, self._next_handle + 1
        self._handles[handle] = inode
        return handle

    def _resolve_inode(self, path: str | None, handle: int | None) -> int:
        if handle is not None and handle in self._handles:
            return self._handles[handle]
        if path is None:
            raise OSError(errno.ENOENT, "a file without a name")
        return self.image.lookup(path)


def write_json_reply(**values: Any) -> None:
    """Write one line of JSON to standard output with a single system call."""
    os.write(1, (json.dumps(values) + "\n").encode())


def serve_stdin_commands(files: PowerCutFS) -> NoReturn:
    """Execute the commands on standard input, and exit the process at end of file or after an error."""
    try:
        for line in sys.stdin:
            _execute_command(files, *line.split())
    except BaseException:
        traceback.print_exc()
    os._exit(0)


def _execute_command(files: PowerCutFS, command: str, *args: str) -> None:
    match command:
        case "cut":
            files.cut_power()
            write_json_reply(cut=files.changes)
        case "cut-after":
            files.cut_power_after_changes(int(args[0]))
            write_json_reply(armed=True)
        case "survive":
            files.cut_power()
            counts = files.image.export_files_after_power_cut(random.Random(args[1]), Path(args[0]))
            write_json_reply(survived=True, changes=files.changes, syncs=files.syncs, **counts)
            os._exit(0)


def main() -> None:
    tree, mountpoint = sys.argv[1:3]
    files = PowerCutFS(DiskImage.load(Path(tree)))
    threading.Thread(target=serve_stdin_commands, args=(files,), daemon=True).start()
    mfusepy.FUSE(
        files,
        mountpoint,
        foreground=True,
        nothreads=True,
        fsname="raftfs-powercut",
        attr_timeout=_FOREVER_S,
        entry_timeout=_FOREVER_S,
    )


if __name__ == "__main__":
    main()
