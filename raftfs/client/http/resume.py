"""Resumable uploads: the store retains the bytes received so far under the upload's name."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Self

from raftfs.common.outgoing.uploads import NamedUpload


class ResumableUpload(NamedUpload):
    """The client's state of an upload. As a context manager, it deletes the ``record`` file if the block succeeds.
    ``is_started``: the store may hold some of the data, so its offset must be queried. ``on_resume``: called at most
    once, with the number of bytes that were stored before this process sent any."""

    def __init__(self, name: str | None = None, record: Path | None = None, lock_fd: int | None = None) -> None:
        super().__init__(name)
        self.is_started = name is not None
        self.on_resume: Callable[[int], None] | None = None
        self.record, self._lock_fd = record, lock_fd

    @classmethod
    def unstarted(cls, name: str) -> Self:
        """Return an upload whose first attempt does not query the offset."""
        upload = cls(name)
        upload.is_started = False
        return upload

    def set_offset(self, durable_bytes: int) -> None:
        self.offset = durable_bytes
        if self.on_resume is not None and durable_bytes:
            self.on_resume(durable_bytes)
        self.on_resume = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if kind is None and self._lock_fd is not None and self.record is not None:
            self.record.unlink(missing_ok=True)
        self.close()

    def close(self) -> None:
        """Unlock the record."""
        if self._lock_fd is not None:
            os.close(self._lock_fd)
            self._lock_fd = None
