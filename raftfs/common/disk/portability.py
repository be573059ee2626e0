"""Platform-specific file functions. Clients run on Linux, macOS and Windows; servers run on Linux and, for development,
on macOS.

All code compares ``sys.platform`` with a literal, which mypy understands: ``make test`` type-checks each platform. The
platform does not prove that a name exists, though: Python defines only what the C headers of its build had. See
``tests/repository/test_python_builds.py``.
"""

import errno
import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final, cast

_RWF_NOWAIT: Final = 8
_SYNC_FILE_RANGE_WRITE_AND_WAIT: Final = 7
UNAVAILABLE_ERRNOS: Final = (errno.ENOSYS, errno.ENOTSUP, errno.EPERM)
"""How a kernel, a file system or a sandbox rejects a system call that it does not offer."""
_seek_lock: Final = threading.Lock()
_thread_state: Final = threading.local()


def state_directory() -> Path:
    """Return the user's directory for state that persists between runs. Raise RuntimeError without a home directory."""
    if found := os.environ.get("XDG_STATE_HOME"):
        return Path(found)
    if sys.platform == "win32":
        return Path(os.environ.get("LOCALAPPDATA") or Path.home() / "AppData" / "Local")
    return Path.home() / ".local" / "state"


def config_directory() -> Path:
    """Return the user's configuration directory. Raise RuntimeError without a home directory."""
    if found := os.environ.get("XDG_CONFIG_HOME"):
        return Path(found)
    if sys.platform == "win32":
        return Path(os.environ.get("APPDATA") or Path.home() / "AppData" / "Roaming")
    if sys.platform == "darwin":
        return Path.home() / "Library" / "Application Support"
    return Path.home() / ".config"


def open_read_only(path: str | os.PathLike[str]) -> int:
    if sys.platform == "win32":
        return os.open(path, os.O_RDONLY | os.O_BINARY)  # without O_BINARY, Windows translates line endings
    return os.open(path, os.O_RDONLY)


def read_at(file: int, size: int, start: int) -> bytes:
    """Read up to ``size`` bytes of an open file at offset ``start``. Thread-safe. May raise OSError."""
    if sys.platform == "win32":
        with _seek_lock:
            os.lseek(file, start, os.SEEK_SET)
            return os.read(file, size)
    return os.pread(file, size, start)


def read_from_page_cache(file: int, size: int, start: int) -> bytes:
    """Like ``read_at``, but return fewer bytes or raise BlockingIOError instead of waiting for the disk. Always
    raises it if the platform or the file system cannot tell what is cached."""
    if sys.platform == "linux":
        if len(getattr(_thread_state, "buffer", b"")) < size:  # reusing memory is much faster than allocating it
            _thread_state.buffer = memoryview(bytearray(size))
        buffer = _thread_state.buffer[:size]
        try:
            if hasattr(os, "RWF_NOWAIT"):
                count = os.preadv(file, [buffer], start, os.RWF_NOWAIT)
            else:
                count = read_nowait_with_libc(file, buffer, start)
            return bytes(buffer[:count])
        except NotImplementedError:  # the kernel or the C library has no preadv2
            pass
        except OSError as error:
            if error.errno not in UNAVAILABLE_ERRNOS:
                raise
    raise BlockingIOError(errno.EAGAIN, "non-blocking reads are not supported here")


def can_read_without_waiting(file: int) -> bool:
    """Return True if ``read_from_page_cache`` works on the file system of a file. This reads the file's first byte."""
    read_at(file, 1, 0)
    try:
        read_from_page_cache(file, 1, 0)
    except BlockingIOError:
        return False
    return True


def is_in_page_cache(file: int, size: int, start: int) -> bool | None:
    """Return whether all of a range is cached, or None if that is unknown. This never involves the disk."""
    flags = page_cache_flags(file, size, start)
    if flags is None:
        return None
    return 0 not in flags


def page_cache_flags(file: int, size: int, start: int) -> bytes | None:
    """Return 1 for each memory page of the range that is cached and 0 for the others, or None if that is unknown."""
    if sys.platform != "linux":
        return None
    import ctypes  # imported late, to keep the start of clients fast
    import mmap

    # Python's ``mmap`` would duplicate the descriptor, and closing that drops the process's locks on the file.
    libc = _load_libc()
    first = start - start % mmap.PAGESIZE
    length = ctypes.c_size_t(start + size - first)
    map_file = getattr(libc, "mmap64", libc.mmap)
    map_file.restype = ctypes.c_ssize_t
    address = map_file(None, length, mmap.PROT_READ, mmap.MAP_SHARED, file, ctypes.c_int64(first))
    if address == -1:
        return None
    flags = bytearray(-(-length.value // mmap.PAGESIZE))
    status = libc.mincore(ctypes.c_void_p(address), length, ctypes.byref(ctypes.c_ubyte.from_buffer(flags)))
    libc.munmap(ctypes.c_void_p(address), length)
    if status != 0:
        return None
    return bytes(flags).translate(b"\0\1" * 128)  # only the lowest bit is defined


@cache
def _load_libc() -> Any:
    import ctypes

    return ctypes.CDLL(None, use_errno=True)


def open_without_atime(path: Path, flags: int) -> int:
    """Like ``os.open``. Updating the access time can make even a cached read wait for the file system's journal."""
    try:
        return os.open(path, flags | getattr(os, "O_NOATIME", 0))
    except PermissionError:  # only the file's owner may use the flag
        return os.open(path, flags)


def read_nowait_with_libc(file: int, buffer: memoryview, start: int) -> int:
    """Like ``os.preadv`` with ``RWF_NOWAIT``. A Python that was built for an old C library, such as conda-forge's,
    lacks that flag even if the machine's library has it."""
    import ctypes  # imported late, to keep the start of clients fast

    preadv2 = _find_preadv2()
    if preadv2 is None:
        raise NotImplementedError("the C library has no preadv2")
    memory = (ctypes.c_char * 0).from_buffer(buffer)
    vector = (ctypes.c_size_t * 2)(ctypes.addressof(memory), len(buffer))  # a struct iovec
    count = preadv2(file, vector, 1, ctypes.c_int64(start), _RWF_NOWAIT)
    if count < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return count


@cache
def _find_preadv2() -> Callable[..., int] | None:
    import ctypes

    libc = _load_libc()
    for name in ("preadv64v2", "preadv2"):  # musl has only the second, whose offset always has 64 bits there
        if (function := getattr(libc, name, None)) is not None:
            function.restype = ctypes.c_ssize_t
            return cast("Callable[..., int]", function)
    return None


def set_mode(file: int, mode: int) -> None:
    """Set the mode of an open file, if the platform and the file system support modes."""
    if sys.platform != "win32":
        with suppress(OSError):
            os.fchmod(file, mode)


def drop_page_cache(file: int, start: int = 0, size: int = 0) -> None:
    """Ask the kernel to write back a byte range of an open file and drop it from the page cache, so that the next read
    comes from the disk. A ``size`` of 0 extends to the end of the file. A no-op on macOS, which has no such call."""
    if sys.platform == "linux":
        os.posix_fadvise(file, start, size, os.POSIX_FADV_DONTNEED)


def write_back(file: int, start: int = 0, size: int = 0) -> bool:
    """Send a file's modified pages to the disk and wait for it, or return False if the system cannot. This makes
    nothing durable. A ``size`` of 0 extends to the end of the file.

    Raises OSError if the disk rejects them. A later fsync may not report that error again.
    """
    if sys.platform == "linux":
        import ctypes

        if _find_sync_file_range()(file, start, size, _SYNC_FILE_RANGE_WRITE_AND_WAIT) == 0:
            return True
        number = ctypes.get_errno()
        if number not in UNAVAILABLE_ERRNOS:
            raise OSError(number, os.strerror(number))
    return False


@cache
def _find_sync_file_range() -> Callable[[int, int, int, int], int]:
    import ctypes

    function = _load_libc().sync_file_range
    function.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
    return cast("Callable[[int, int, int, int], int]", function)


def prefetch_file(file: int, start: int = 0, size: int = 0) -> None:
    """Ask the kernel to prefetch a byte range of an open file into the page cache, without waiting. A ``size`` of 0
    extends to the end of the file. Does nothing on macOS."""
    if sys.platform == "linux":
        os.posix_fadvise(file, start, size, os.POSIX_FADV_WILLNEED)
