"""Runs the same random file operations on a mount and on a local disk; results and data must match. Meanwhile, a second
mount changes modes and times."""

import ctypes
import mmap
import os
import random
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from tests.interfaces.mount.model_checking.trace import OperationTrace, read_all, read_path, result_or_errno
from tests.interfaces.mount.system_calls import copy_file_range

_NAMES: Final = ("a", "b", "c")
_STEPS: Final = 150
_PUNCH_HOLE: Final = 1 | 2  # and keep the size
_HANDLES_MAX: Final = 6
_libc = ctypes.CDLL(None, use_errno=True)


class HandlePair(NamedTuple):
    """A file that is open in both directories."""

    name: str
    mounted: int
    local: int
    flags: int


def fallocate(descriptor: int, how: int, start: int, length: int) -> None:
    if _libc.fallocate(descriptor, how, ctypes.c_int64(start), ctypes.c_int64(length)):
        raise OSError(ctypes.get_errno(), "fallocate")


def write_mapped(descriptor: int, start: int, data: bytes) -> None:
    with mmap.mmap(descriptor, 0) as mapped:
        mapped[start : start + len(data)] = data


def copy_range(source: int, start: int, target: int, offset: int, length: int) -> int:
    """Repeat ``copy_file_range`` until it makes no more progress."""
    done = 0
    while done < length and (some := copy_file_range(source, target, length - done, start + done, offset + done)):
        done += some
    return done


class SingleMountCheck:
    """Compares one mount with a local disk. ``mounted``: a directory in the mount. ``others``: the same directory in
    another mount. ``local``: a local directory. ``settle`` waits until the other mount can see all files."""

    def __init__(
        self, mounted: str, others: str, local: str, seed: int, settle: Callable[[], None] = lambda: None
    ) -> None:
        self._mounted, self._others, self._local, self._settle = mounted, others, local, settle
        self._rng = rng = random.Random(seed)
        self._size_max = rng.choice([300, 20_000, 20_000, 400_000, 400_000, 400_000, 20_000_000])
        self._trace = OperationTrace(f"seed {seed}, one mount")
        self._handles: list[HandlePair] = []

    def run(self) -> None:
        """Run all steps, and raise Difference on a mismatch."""
        rng = self._rng
        steps = [
            self._open,
            self._open,
            self._close,
            self._write,
            self._write,
            self._write,
            self._write,
            self._read,
            self._resize,
            self._resize,
            self._truncate,
            self._punch_hole,
            self._allocate,
            self._copy,
            self._write_mapped,
            self._sync,
            self._rename,
            self._remove,
            self._chmod_remotely,
            self._set_times_remotely,
            self._compare_contents,
        ]
        try:
            for _ in range(_STEPS):
                rng.choice(steps)()
                for handle in self._handles:
                    sizes = [os.fstat(file).st_size for file in (handle.mounted, handle.local)]
                    self._trace.assert_equal(f"size of {handle.name}", *sizes)
            self._compare_final_state()
        finally:
            while self._handles:
                self._close()

    def _compare_final_state(self) -> None:
        while self._handles:
            self._close()
        self._settle()
        names = sorted(os.listdir(self._local))
        for folder in (self._mounted, self._others):
            self._trace.assert_equal(f"names in {folder}", sorted(os.listdir(folder)), names)
            for name in names:
                expected = f"{self._local}/{name}"
                self._trace.assert_equal(f"{name} in {folder}", read_path(f"{folder}/{name}"), read_path(expected))
                modes = [os.stat(path).st_mode for path in (f"{folder}/{name}", expected)]
                self._trace.assert_equal(f"mode of {name} in {folder}", *modes)

    def _call_in_both(self, text: str, call: Callable[[str], Any]) -> Any:
        found, expected = result_or_errno(lambda: call(self._mounted)), result_or_errno(lambda: call(self._local))
        self._trace.record(f"{text} -> {expected if not isinstance(expected, bytes) else len(expected)}")
        return found, expected

    def _assert_same_result(self, text: str, call: Callable[[str], Any]) -> Any:
        found, expected = self._call_in_both(text, call)
        self._trace.assert_equal(text, found, expected)
        return expected

    def _call_on_random_handle(self, text: str, call: Callable[[int], Any], *, writing: bool = True) -> None:
        usable = [handle for handle in self._handles if not writing or handle.flags & os.O_ACCMODE != os.O_RDONLY]
        if usable:
            handle = self._rng.choice(usable)
            self._assert_same_result(
                f"{text} of {handle.name} ({handle.local})",
                lambda folder: call(handle.mounted if folder is self._mounted else handle.local),
            )

    def _random_range(self) -> tuple[int, int]:
        start = self._rng.randrange(self._size_max)
        return start, self._rng.randrange(1, max(2, (self._size_max - start) // self._rng.choice([1, 3, 50])))

    def _open(self) -> None:
        if len(self._handles) >= _HANDLES_MAX:
            self._close()
        rng, name = self._rng, self._rng.choice(_NAMES)
        flags = rng.choice([os.O_RDONLY, os.O_RDWR, os.O_RDWR, os.O_RDWR | os.O_APPEND])
        flags |= rng.choice([0, os.O_CREAT, os.O_CREAT, os.O_CREAT | os.O_EXCL])
        if flags & os.O_ACCMODE:
            flags |= rng.choice([0, 0, os.O_TRUNC])
        files = self._call_in_both(f"open {name} {flags:#o}", lambda folder: os.open(f"{folder}/{name}", flags, 0o644))
        self._trace.assert_equal(f"open {name}", *(isinstance(file, int) or file for file in files))
        if isinstance(files[0], int):
            self._handles.append(HandlePair(name, *files, flags))

    def _close(self) -> None:
        if self._handles:
            handle = self._handles.pop(self._rng.randrange(len(self._handles)))
            os.close(handle.local)
            self._trace.record(f"close {handle.name} ({handle.local})")
            self._trace.assert_equal(f"close {handle.name}", result_or_errno(lambda: os.close(handle.mounted)), None)

    def _write(self) -> None:
        start, length = self._random_range()
        data = self._rng.randbytes(length)
        self._call_on_random_handle(f"write {length} at {start}", lambda file: os.pwrite(file, data, start))

    def _read(self) -> None:
        start, length = self._random_range()
        self._call_on_random_handle(
            f"read {length} at {start}", lambda file: os.pread(file, length, start), writing=False
        )

    def _compare_contents(self) -> None:
        self._call_on_random_handle("read all", read_all, writing=False)

    def _resize(self) -> None:
        size = self._rng.choice([0, self._rng.randrange(self._size_max)])
        self._call_on_random_handle(f"truncate to {size}", lambda file: os.ftruncate(file, size))

    def _truncate(self) -> None:
        name, size = self._rng.choice(_NAMES), self._rng.choice([0, self._rng.randrange(self._size_max)])
        self._assert_same_result(f"truncate {name} to {size}", lambda folder: os.truncate(f"{folder}/{name}", size))

    def _punch_hole(self) -> None:
        start, length = self._random_range()
        self._call_on_random_handle(
            f"punch {length} at {start}", lambda file: fallocate(file, _PUNCH_HOLE, start, length)
        )

    def _allocate(self) -> None:
        start, length = self._random_range()
        self._call_on_random_handle(f"allocate {length} at {start}", lambda file: fallocate(file, 0, start, length))

    def _copy(self) -> None:
        if not self._handles:
            return
        source = self._rng.choice(self._handles)
        number = os.fstat(source.local).st_ino
        targets = [
            handle
            for handle in self._handles
            if os.fstat(handle.local).st_ino != number and handle.flags & (os.O_ACCMODE | os.O_APPEND) == os.O_RDWR
        ]
        if targets:
            target, (start, length), (offset, _) = self._rng.choice(targets), self._random_range(), self._random_range()

            def call(folder: str) -> int:
                files = (source[1], target[1]) if folder is self._mounted else (source[2], target[2])
                return copy_range(files[0], start, files[1], offset, length)

            self._assert_same_result(f"copy {length} at {start} of {source.name} to {offset} of {target.name}", call)

    def _write_mapped(self) -> None:
        usable = [handle for handle in self._handles if handle.flags & os.O_ACCMODE and os.fstat(handle.local).st_size]
        if usable:
            handle = self._rng.choice(usable)
            start = self._rng.randrange(size := os.fstat(handle.local).st_size)
            data = self._rng.randbytes(min(size - start, 5000))
            self._trace.record(f"write {len(data)} at {start} of {handle.name} ({handle.local}), mapped")
            write_mapped(handle.local, start, data)
            write_mapped(handle.mounted, start, data)

    def _sync(self) -> None:
        self._call_on_random_handle("sync", os.fsync, writing=False)

    def _rename(self) -> None:
        old, new = self._rng.sample(_NAMES, 2)
        self._assert_same_result(
            f"rename {old} to {new}", lambda folder: os.rename(f"{folder}/{old}", f"{folder}/{new}")
        )

    def _remove(self) -> None:
        name = self._rng.choice(_NAMES)
        self._assert_same_result(f"remove {name}", lambda folder: os.unlink(f"{folder}/{name}"))

    def _change_remotely(self, text: str, call: Callable[[str], None]) -> None:
        """Apply a change to an existing file through the other mount."""
        name = self._rng.choice(_NAMES)
        if os.path.exists(f"{self._local}/{name}"):
            self._settle()
            self._trace.record(f"{text} of {name} by others")
            call(f"{self._local}/{name}")
            self._trace.assert_equal(f"{text} of {name}", result_or_errno(lambda: call(f"{self._others}/{name}")), None)

    def _chmod_remotely(self) -> None:
        mode = self._rng.choice([0o600, 0o640, 0o644])
        self._change_remotely(f"mode {mode:o}", lambda path: os.chmod(path, mode))

    def _set_times_remotely(self) -> None:
        times = self._rng.randrange(10**9), self._rng.randrange(10**9)
        self._change_remotely(f"times {times}", lambda path: os.utime(path, times))
