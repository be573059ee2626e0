"""The child process of ``name_expiry``. It runs as a script, and imports only the standard library.

Its arguments are a descriptor of the FUSE device and a number of threads. Standard input is a socket to the mount. Each
message is a directory's node ID followed by notifications, and the response is that ID. The first response is 0.
"""

import errno
import os
import select
import socket
import struct
import sys
import threading
from contextlib import suppress

NODE_ID_BYTES = 8
_MESSAGE_BYTES_MAX = 64 * 1024
_REQUEST_BYTES_MAX = 2 * 1024 * 1024  # the kernel rejects a buffer that is smaller than the largest write
_JOIN_INTERVAL_S = 0.01
_HEADER = struct.Struct("<IiQ")  # starts every FUSE message: length, opcode or error, request ID


def _write(device: int, data: bytes) -> None:
    with suppress(OSError):  # the name is not cached, the request has ended, or the directory is unmounted
        os.write(device, data)


def _send_notifications(device: int, mount: socket.socket) -> None:
    with suppress(ConnectionError):
        while message := mount.recv(_MESSAGE_BYTES_MAX):
            rest = message[NODE_ID_BYTES:]
            while rest:
                length, _, _ = _HEADER.unpack_from(rest)
                _write(device, rest[:length])
                rest = rest[length:]
            mount.send(message[:NODE_ID_BYTES])


def _fail_pending_requests(device: int) -> None:
    with suppress(OSError):  # none is left
        while request := os.read(device, _REQUEST_BYTES_MAX):
            _, _, unique = _HEADER.unpack_from(request)
            _write(device, _HEADER.pack(_HEADER.size, -errno.ENOTCONN, unique))


def main(device: int, thread_count: int) -> None:
    mount = socket.socket(fileno=sys.stdin.fileno())
    threads = [threading.Thread(target=_send_notifications, args=(device, mount)) for _ in range(thread_count)]
    for thread in threads:
        thread.start()
    with suppress(ConnectionError):
        mount.send(bytes(NODE_ID_BYTES))
    hangup = select.poll()
    hangup.register(mount, select.POLLHUP)
    hangup.poll()
    for thread in threads:
        while thread.is_alive():  # it may wait for a lock whose holder waits for a reply
            _fail_pending_requests(device)
            thread.join(_JOIN_INTERVAL_S)
    _fail_pending_requests(device)
    os.close(device)


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
