"""Tracks which open files have lost a write, so that the program gets an error.

The error persists until the last descriptor is closed. Reporting it only once is not enough: every child process closes
its inherited descriptors and ignores the result.
"""

from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.kernel.channel import FuseError


class WriteErrorTracker:
    def __init__(self) -> None:
        self._writers: dict[Inode, set[int]] = {}
        self._errors: dict[int, int] = {}
        # Errors that no ``fsync`` has reported yet. The next ``fsync`` does, through any descriptor of the file.
        self._unreported: dict[Inode, int] = {}

    def add_writer(self, node: Inode, handle: int) -> None:
        self._writers.setdefault(node, set()).add(handle)

    def remove_handle(self, node: Inode, handle: int) -> None:
        self._errors.pop(handle, None)
        writers = self._writers.get(node, set())
        writers.discard(handle)
        if not writers:
            self._writers.pop(node, None)
            self._unreported.pop(node, None)

    def record_handle_error(self, handle: int, code: int) -> None:
        """Record that a write through this handle failed with the errno ``code``."""
        self._errors.setdefault(handle, code)

    def record_file_error(self, node: Inode, code: int) -> None:
        """Record that a file's changes were discarded. Any of its current writers may have made them."""
        for handle in self._writers.get(node, ()):
            self.record_handle_error(handle, code)
            self._unreported[node] = code

    def raise_if_failed(self, handle: int) -> None:
        if handle in self._errors:
            raise FuseError(self._errors[handle])

    def raise_if_any_writer_failed(self, node: Inode) -> None:
        for handle in self._writers.get(node, ()):
            self.raise_if_failed(handle)

    def raise_unreported_on_fsync(self, node: Inode, handle: int) -> None:
        """Raise the error of this handle or, if it has none, any error of the file that no ``fsync`` has reported."""
        unreported = self._unreported.pop(node, None)
        self.raise_if_failed(handle)
        if unreported is not None:
            raise FuseError(unreported)
