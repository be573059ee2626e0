"""Platform-specific file functions. Clients run on Linux, macOS and Windows; servers run on Linux and, for development,
on macOS.

All code compares ``sys.platform`` with a literal, which mypy understands: ``make test`` type-checks each platform.
"""

from __future__ import annotations

import errno
import os
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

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
    if sys.platform == "linux" and hasattr(os, "RWF_NOWAIT"):
        if len(getattr(_thread_state, "buffer", b"")) < size:  # reusing memory is much faster than allocating it
            _thread_state.buffer = memoryview(bytearray(size))
        buffer = _thread_state.buffer[:size]
        try:
            return bytes(buffer[: os.preadv(file, [buffer], start, os.RWF_NOWAIT)])
        except NotImplementedError:  # the kernel or the C library has no preadv2
            pass
        except OSError as error:
            if error.errno != errno.ENOTSUP:
                raise
    raise BlockingIOError(errno.EAGAIN, "non-blocking reads are not supported here")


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


def prefetch_file(file: int, start: int = 0, size: int = 0) -> None:
    """Ask the kernel to prefetch a byte range of an open file into the page cache, without waiting. A ``size`` of 0
    extends to the end of the file. Does nothing on macOS."""
    if sys.platform == "linux":
        os.posix_fadvise(file, start, size, os.POSIX_FADV_WILLNEED)
