"""Lets Python inspect every page that SQLite reads from a file, through ``ctypes`` (https://www.sqlite.org/vfs.html).

A copy of SQLite's default VFS records which files a connection opens. ``FileHook`` then replaces ``xRead`` of one such
file. Writing, locking and syncing remain native code, and other connections of the process are unaffected.

A callback needs the GIL while SQLite holds the mutex of its connection, and no other mutex. So it cannot deadlock as
long as one thread at a time uses a connection. A callback must not raise, because SQLite would get an undefined status.
It cannot catch what a signal handler raises at its first instruction, so do not hook a connection that the main thread
uses while SIGINT raises KeyboardInterrupt.
"""

import _sqlite3
import ctypes
import os
import sqlite3
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from ctypes import CFUNCTYPE, c_char, c_char_p, c_int, c_int64, c_void_p
from dataclasses import dataclass
from functools import cache
from typing import Any, Final, NamedTuple

from raftfs.server.state.storage.page_checksums import PAGE_BYTES

_VFS_NAME: Final = b"raftfs"
_STRUCT_VERSION: Final = 3  # of both structures below, since SQLite 3.7.17; later versions only append fields
_OPEN_MAIN_DB: Final = 0x100
_OPEN_WAL: Final = 0x80000

_Open: Final = CFUNCTYPE(c_int, c_void_p, c_void_p, c_void_p, c_int, c_void_p)  # VFS, name, file, flags, flags out
_Read: Final = CFUNCTYPE(c_int, c_void_p, c_void_p, c_int, c_int64)  # file, buffer, size, offset
_FileSize: Final = CFUNCTYPE(c_int, c_void_p, c_void_p)  # file, size out
_Page: Final = c_char * PAGE_BYTES


class _Vfs(ctypes.Structure):
    """``sqlite3_vfs``"""

    _fields_ = (
        ("version", c_int),
        ("file_bytes", c_int),
        ("path_bytes_max", c_int),
        ("next", c_void_p),
        ("name", c_char_p),
        ("app_data", c_void_p),
        ("open", c_void_p),
        ("other_methods", c_void_p * 15),
    )


class _FileMethods(ctypes.Structure):
    """``sqlite3_io_methods``"""

    _fields_ = (
        ("version", c_int),
        ("close", c_void_p),
        ("read", c_void_p),
        ("writing_methods", c_void_p * 3),
        ("file_size", c_void_p),
        ("other_methods", c_void_p * 12),
    )


class HooksUnavailable(Exception):
    """This build of Python gives no access to its SQLite library. The argument is the reason."""


class PageCheck(NamedTuple):
    """Decides whether SQLite may use the page at an offset of a file."""

    read_if_intact: Callable[[int], bytes | None]
    """The fast path: returns the page, or None unless it is certainly intact. ``os.pread`` is cheaper than calling
    SQLite's ``xRead`` through ``ctypes``."""
    recheck: Callable[[Callable[[], bytes], int], bool]
    """The slow path: returns True if the page is intact, given a function that reads it into SQLite's buffer."""


@dataclass
class OpenedFiles:
    """The addresses of a connection's ``sqlite3_file`` objects, valid until it is closed; 0 if the file is not open."""

    database: int = 0
    wal: int = 0


_recording: Final = threading.local()
_install_lock: Final = threading.Lock()
_hooks: Final[dict[int, FileHook]] = {}  # by the address of the file
_virtual_files: Final[dict[int, VirtualFile]] = {}  # likewise


def hookable_vfs() -> str:
    """Return the name of the VFS with which a connection must be opened to be hooked. Raises HooksUnavailable."""
    with _install_lock:
        return _install_vfs()


@contextmanager
def record_opened_files() -> Iterator[OpenedFiles]:
    """Record the files that this thread opens through ``hookable_vfs``. The first query opens the write-ahead log."""
    _recording.files = files = OpenedFiles()
    try:
        yield files
    finally:
        _recording.files = None


class FileHook:
    """Passes the pages that SQLite reads from one open file to ``check``. A rejected page fails the query with
    SQLITE_CORRUPT. Call ``remove`` before the connection is closed."""

    def __init__(self, file: int, check: PageCheck, *, is_database: bool) -> None:
        self.check = check
        self._file = file
        self._is_database = is_database
        self._methods = c_void_p.from_address(file)  # the first field of ``sqlite3_file``
        self._native_methods = self._methods.value
        self.native_read = _Read(_FileMethods.from_address(self._native_methods or 0).read)
        self.install()

    def install(self) -> None:
        _hooks[self._file] = self
        self._methods.value = _hooked_methods(self._native_methods)

    def remove(self) -> None:
        self._methods.value = self._native_methods
        del _hooks[self._file]

    def read_slowly(self, buffer: int, offset: int) -> int:
        """Read a page with SQLite's own ``xRead``, check it thoroughly, and return SQLite's status."""
        status = 0

        def read() -> bytes:
            nonlocal status
            status = self.native_read(self._file, buffer, PAGE_BYTES, offset)
            if status not in (0, sqlite3.SQLITE_IOERR_SHORT_READ):  # the zeros of a short read are checked too
                raise OSError(f"cannot read the page at offset {offset}")
            return _Page.from_address(buffer).raw

        try:
            return 0 if self.check.recheck(read, offset) else sqlite3.SQLITE_CORRUPT
        except OSError:
            return status or sqlite3.SQLITE_IOERR

    def read_other_size(self, buffer: int, size: int, offset: int) -> int:
        """Serve a read that is not of one whole page, and return SQLite's status."""
        if not self._is_database:  # the recovery of the write-ahead log verifies the frames itself
            return int(self.native_read(self._file, buffer, size, offset))
        # SQLite 3.45 and later read parts of overflow pages directly, bypassing their cache.
        start = offset % PAGE_BYTES
        if start + size > PAGE_BYTES:
            return sqlite3.SQLITE_CORRUPT
        page = _Page()
        status = _read_page(self._file, ctypes.addressof(page), PAGE_BYTES, offset - start)
        ctypes.memmove(buffer, ctypes.addressof(page) + start, size)
        return status


def _read_page(file: int, buffer: int, size: int, offset: int, failed: int = sqlite3.SQLITE_IOERR) -> int:
    """The replacement of ``xRead``. ``failed`` is an argument because the module's globals vanish at shutdown. It is
    not SQLITE_IOERR_READ, which stands for an unreadable block."""
    try:
        hook = _hooks[file]
        if size != PAGE_BYTES:
            return hook.read_other_size(buffer, size, offset)
        data = hook.check.read_if_intact(offset)
        if data is None:
            return hook.read_slowly(buffer, offset)
        _Page.from_address(buffer).raw = data
    except BaseException:
        return failed
    return 0


@cache
def _hooked_methods(native: int) -> int:
    """Return the address of a copy of the method table at ``native``, with ``_read_page`` as its ``xRead``."""
    methods = _FileMethods.from_buffer_copy(_FileMethods.from_address(native))
    assert methods.version >= _STRUCT_VERSION
    methods.version = _STRUCT_VERSION
    methods.read = ctypes.cast(_never_free(_Read(_read_page)), c_void_p)
    return ctypes.addressof(_never_free(methods))


class VirtualFile:
    """Replaces the contents of a database that was opened read-only and without locks. ``read_page`` returns the
    page at an offset, or None to fail the query with SQLITE_IOERR. Call ``remove`` before closing the connection."""

    def __init__(self, file: int, read_page: Callable[[int], bytes | None], count_pages: Callable[[], int]) -> None:
        self.read_page = read_page
        self.count_pages = count_pages
        self._file = file
        self._methods = c_void_p.from_address(file)
        self._native_methods = self._methods.value
        self.install()

    def install(self) -> None:
        _virtual_files[self._file] = self
        self._methods.value = _virtual_methods(self._native_methods)

    def remove(self) -> None:
        self._methods.value = self._native_methods
        del _virtual_files[self._file]


def _read_virtual_file(file: int, buffer: int, size: int, offset: int, failed: int = sqlite3.SQLITE_IOERR) -> int:
    try:
        start = offset % PAGE_BYTES
        page = _virtual_files[file].read_page(offset - start)
        if page is None or start + size > len(page):
            return failed
        ctypes.memmove(buffer, page[start : start + size], size)
    except BaseException:
        return failed
    return 0


def _measure_virtual_file(file: int, size_out: int, failed: int = sqlite3.SQLITE_IOERR) -> int:
    try:
        c_int64.from_address(size_out).value = _virtual_files[file].count_pages() * PAGE_BYTES
    except BaseException:
        return failed
    return 0


@cache
def _virtual_methods(native: int) -> int:
    """Return the address of a copy of the method table at ``native``, with the methods of a ``VirtualFile``."""
    methods = _FileMethods.from_buffer_copy(_FileMethods.from_address(native))
    methods.version = 1  # without shared memory and memory mapping
    methods.read = ctypes.cast(_never_free(_Read(_read_virtual_file)), c_void_p)
    methods.file_size = ctypes.cast(_never_free(_FileSize(_measure_virtual_file)), c_void_p)
    return ctypes.addressof(_never_free(methods))


@cache
def _install_vfs() -> str:
    address = _default_vfs_by_symbol() or _default_vfs_by_layout()
    if not address:
        raise HooksUnavailable(f"{sys.executable} does not export the functions of its SQLite library")
    default = _Vfs.from_address(address)
    if default.version < _STRUCT_VERSION or not default.name.startswith(b"unix"):
        raise HooksUnavailable(f"SQLite's default VFS is {default.name!r} of version {default.version}")
    native_open = _Open(default.open)

    def open_file(_vfs: int, name: int | None, file: int, flags: int, flags_out: int | None) -> int:
        try:
            status: int = native_open(address, name, file, flags, flags_out)
            files: OpenedFiles | None = getattr(_recording, "files", None)
            if files is not None and not status:
                if flags & _OPEN_MAIN_DB:
                    files.database = file
                elif flags & _OPEN_WAL:
                    files.wal = file
        except BaseException:
            return sqlite3.SQLITE_CANTOPEN
        return status

    vfs = _never_free(_Vfs.from_buffer_copy(default))
    vfs.version = _STRUCT_VERSION
    vfs.name = _VFS_NAME
    vfs.open = ctypes.cast(_never_free(_Open(open_file)), c_void_p)
    default.next = ctypes.addressof(vfs)  # what ``sqlite3_vfs_register`` does, which may not be exported
    try:
        sqlite3.connect(f"file::memory:?vfs={_VFS_NAME.decode()}", uri=True).close()
    except sqlite3.OperationalError:
        raise HooksUnavailable("the SQLite library that was found is not the one that Python uses") from None
    return _VFS_NAME.decode()


def _default_vfs_by_symbol() -> int | None:
    """Return the address of the default VFS, or None if Python's SQLite library does not export its functions."""
    try:
        find = ctypes.CDLL(getattr(_sqlite3, "__file__", None)).sqlite3_vfs_find  # None: built into the interpreter
    except OSError, AttributeError:
        return None
    find.argtypes = (c_char_p,)
    find.restype = c_void_p
    address: int | None = find(None)
    return address


def _default_vfs_by_layout() -> int | None:
    """Return the address of the default VFS in a static build of CPython, or None if its layout is not as expected: the
    first field of a connection object is its ``sqlite3`` handle, whose first field is its VFS."""
    if sys.implementation.name != "cpython":
        return None
    with closing(sqlite3.connect(":memory:")) as db:
        handle = _read_pointer(id(db) + object.__basicsize__)
        vfs = _read_pointer(handle)
    name = _read_pointer(vfs + _Vfs.name.offset)
    return vfs if _read_memory(name, len(b"unix")) == b"unix" else None


def _read_pointer(address: int) -> int:
    return int.from_bytes(_read_memory(address, ctypes.sizeof(c_void_p)), sys.byteorder)


def _read_memory(address: int, size: int) -> bytes:
    """Return the bytes at an address, or b"" if it is invalid. The kernel copies them, so that this cannot crash."""
    source, sink = os.pipe()
    try:
        return os.read(source, os.write(sink, (c_char * size).from_address(address)))
    except OSError:
        return b""
    finally:
        os.close(source)
        os.close(sink)


def _never_free(value: Any) -> Any:
    """Keep an object alive even at shutdown, when SQLite may still use it to close a connection."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(value))
    return value
