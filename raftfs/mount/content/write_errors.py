"""Tracks which open files have lost a write, so that the program gets an error.

The error persists until the last descriptor is closed. Reporting it only once is not enough: every child process closes
its inherited descriptors and ignores the result.
"""

from __future__ import annotations

from raftfs.mount.cache.inodes import Node
from raftfs.mount.kernel.channel import Refusal


class WriteErrors:
    """The write errors of open files, by file handle."""

    def __init__(self) -> None:
        self._writers: dict[Node, set[int]] = {}
        self._errors: dict[int, int] = {}
        # Errors that no ``fsync`` has reported yet. The next ``fsync`` does, through any descriptor of the file.
        self._unreported: dict[Node, int] = {}

    def opened_for_writing(self, node: Node, handle: int) -> None:
        self._writers.setdefault(node, set()).add(handle)

    def closed(self, node: Node, handle: int) -> None:
        self._errors.pop(handle, None)
        writers = self._writers.get(node, set())
        writers.discard(handle)
        if not writers:
            self._writers.pop(node, None)
            self._unreported.pop(node, None)

    def fail_handle(self, handle: int, number: int) -> None:
        """Record that a write through this handle failed with the errno ``code``."""
        self._errors.setdefault(handle, number)

    def fail_file(self, node: Node, number: int) -> None:
        """Record that a file's changes were discarded. Any of its current writers may have made them."""
        for handle in self._writers.get(node, ()):
            self.fail_handle(handle, number)
            self._unreported[node] = number

    def check(self, handle: int) -> None:
        """Raise FuseError if this handle has lost a write."""
        if handle in self._errors:
            raise Refusal(self._errors[handle])

    def check_sync(self, node: Node, handle: int) -> None:
        """Like ``raise_if_failed``, but also raise any error of the file that no ``fsync`` has reported yet."""
        unreported = self._unreported.pop(node, None)
        self.check(handle)
        if unreported is not None:
            raise Refusal(unreported)
