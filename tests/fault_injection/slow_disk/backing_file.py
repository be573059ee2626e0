"""Serves a disk image as a FUSE file whose requests complete when a ``RequestQueue`` says so.

It speaks the kernel's protocol (``linux/fuse.h``) itself. The high-level API of libfuse, which the power-cut disk uses,
needs a thread for each pending request, and those would limit the depth of the queue.
"""

import ctypes
import errno
import os
import select
import stat
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import IntEnum
from pathlib import Path
from typing import Final

from tests.fault_injection.slow_disk.model import Request, RequestQueue


class _Opcode(IntEnum):
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    FLUSH = 25
    INIT = 26
    INTERRUPT = 36
    DESTROY = 38
    BATCH_FORGET = 42


_IN_HEADER: Final = struct.Struct("4xIQ24x")  # opcode, request id
_TRANSFER_IN: Final = struct.Struct("8xQI20x")  # offset, length
_OUT_HEADER: Final = struct.Struct("IiQ")  # length, negated errno, request id
_INIT_OUT: Final = struct.Struct("II4xIHHI4xH34x")  # version (2), flags, pending requests (2), bytes, pages
_ATTR_OUT: Final = struct.Struct("Q8xQQ44xII20x")  # validity in seconds, inode, size, mode, links
_OPEN_OUT: Final = struct.Struct("8xI4x")  # flags
_STATFS_OUT: Final = struct.Struct("40xI36x")  # block size
_WRITE_OUT: Final = struct.Struct("I4x")  # length

_INIT_FLAGS: Final = 1 | 1 << 5 | 1 << 15 | 1 << 22  # ASYNC_READ, BIG_WRITES, ASYNC_DIO, MAX_PAGES
_FOPEN_DIRECT_IO: Final = 1
_MODE: Final = stat.S_IFREG | 0o600
_PAGE_BYTES: Final = 4096
_REQUEST_BYTES_MAX: Final = 1024 * 1024
_PENDING_REQUESTS_MAX: Final = 512
_DAY_S: Final = 86400


class BackingFile:
    """Mounts ``image`` over the file ``mountpoint``. A thread must then call ``serve``."""

    def __init__(self, image: Path, mountpoint: Path) -> None:
        self._queue = RequestQueue()
        self._lock = threading.Lock()
        self._wakeup, self._waker = os.pipe()
        self._buffer = memoryview(bytearray(_REQUEST_BYTES_MAX + _PAGE_BYTES))
        self._image = os.open(image, os.O_RDWR)
        self._fuse = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
        options = f"fd={self._fuse},rootmode={_MODE:o},user_id=0,group_id=0,allow_other"
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.mount(b"raftfs-slow-disk", bytes(mountpoint), b"fuse", 0, options.encode()):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(mountpoint))

    @contextmanager
    def locked_queue(self) -> Iterator[RequestQueue]:
        """Let another thread inspect or change the queue."""
        with self._lock:
            yield self._queue
        os.write(self._waker, b"\0")

    def serve(self) -> None:
        """Serve requests until the file is unmounted."""
        try:
            while True:
                self._serve_next_event()
        except OSError as error:
            if error.errno not in (errno.ENODEV, errno.ECONNABORTED):
                raise
        finally:
            os.close(self._fuse)  # fails the pending requests, which would otherwise hang forever

    def _serve_next_event(self) -> None:
        with self._lock:
            completed = self._queue.take_completed(time.monotonic())
            next_event_s = self._queue.next_event_s()
        for request in completed:
            self._complete(request)
        timeout_s = min(max(next_event_s - time.monotonic(), 0), _DAY_S)
        readable, _, _ = select.select([self._fuse, self._wakeup], [], [], timeout_s)
        if self._wakeup in readable:
            os.read(self._wakeup, _PAGE_BYTES)
        if self._fuse in readable:
            with self._lock, suppress(BlockingIOError, FileNotFoundError):  # the request was withdrawn
                self._receive()

    def _receive(self) -> None:
        os.readv(self._fuse, [self._buffer])
        opcode, request_id = _IN_HEADER.unpack_from(self._buffer)
        body = self._buffer[_IN_HEADER.size :]
        match opcode:
            case _Opcode.READ:
                offset, length = _TRANSFER_IN.unpack_from(body)
                self._queue.add(Request(request_id, "read", time.monotonic(), offset, length))
            case _Opcode.WRITE:
                offset, length = _TRANSFER_IN.unpack_from(body)
                os.pwrite(self._image, body[_TRANSFER_IN.size :][:length], offset)
                self._queue.add(Request(request_id, "write", time.monotonic(), offset, length))
            case _Opcode.FSYNC:
                self._queue.add(Request(request_id, "flush", time.monotonic()))
            case _Opcode.INIT:
                pending = _PENDING_REQUESTS_MAX
                pages = _REQUEST_BYTES_MAX // _PAGE_BYTES
                self._reply(request_id, _INIT_OUT.pack(7, 31, _INIT_FLAGS, pending, pending, _REQUEST_BYTES_MAX, pages))
            case _Opcode.GETATTR | _Opcode.SETATTR:
                self._reply(request_id, _ATTR_OUT.pack(_DAY_S, 1, os.fstat(self._image).st_size, _MODE, 1))
            case _Opcode.OPEN:
                self._reply(request_id, _OPEN_OUT.pack(_FOPEN_DIRECT_IO))
            case _Opcode.STATFS:
                self._reply(request_id, _STATFS_OUT.pack(_PAGE_BYTES))
            case _Opcode.RELEASE | _Opcode.FLUSH | _Opcode.DESTROY:
                self._reply(request_id)
            case _Opcode.FORGET | _Opcode.BATCH_FORGET | _Opcode.INTERRUPT:
                pass  # the kernel expects no reply
            case _:
                self._reply(request_id, error=errno.ENOSYS)

    def _complete(self, request: Request) -> None:
        match request.kind:
            case "read":
                self._reply(request.id, os.pread(self._image, request.length, request.offset))
            case "write":
                self._reply(request.id, _WRITE_OUT.pack(request.length))
            case "flush":
                self._reply(request.id)

    def _reply(self, request_id: int, body: bytes = b"", error: int = 0) -> None:
        header = _OUT_HEADER.pack(_OUT_HEADER.size + len(body), -error, request_id)
        with suppress(FileNotFoundError):  # the request was interrupted
            os.writev(self._fuse, [header, body])
