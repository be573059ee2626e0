"""A Django storage backend (docs/how-to/django.md). Requires the extra ``raftfs[django]``."""

from __future__ import annotations

import mimetypes
import posixpath
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from io import BytesIO
from tempfile import SpooledTemporaryFile
from typing import Any, Final, Self
from urllib.parse import quote

from django.conf import settings
from django.core.exceptions import SuspiciousFileOperation
from django.core.files import File, storage
from django.utils import timezone
from django.utils.deconstruct import deconstructible

from raftfs import limits, paths
from raftfs.client.blocking.client import connect
from raftfs.client.http.encoding import file_url_path
from raftfs.errors import AlreadyExists, IsADirectory, NotADirectory, NotFound
from raftfs.paths import StorePath

__all__ = ["Storage"]

_SAVE_ATTEMPTS_MAX: Final = 100  # a subclass's get_available_name may always return the same name


@deconstructible(path="raftfs.django.Storage")
class Storage(storage.Storage):
    """Stores Django's files below the directory ``location``. It is thread-safe and fork-safe.

    - ``base_url``: the public URL of ``location``. The default is its URL on the first endpoint.
    - ``allow_overwrite``: replace a file of the same name. By default, ``save`` chooses another name.
    - ``options``: the arguments of ``raftfs.connect``, such as ``endpoints`` and ``token``.
    """

    def __init__(
        self, location: StorePath = "/", base_url: str | None = None, allow_overwrite: bool = False, **options: Any
    ) -> None:
        self.location, self.allow_overwrite = paths.normalize(location), allow_overwrite
        self.client = connect(**options)
        if base_url is None:
            base_url = self.client.options.endpoints[0] + file_url_path(self.location)
        self.base_url = base_url.removesuffix("/") + "/"

    def save(self, name: str | None, content: Any, max_length: int | None = None) -> str:
        """Save a file atomically and return its name. If another upload takes the name first, choose a new one."""
        name = content.name if name is None else name
        with _rewindable(content) as source:
            for _ in range(_SAVE_ATTEMPTS_MAX - 1):
                with suppress(AlreadyExists):
                    return super().save(name, source, max_length)
            return super().save(name, source, max_length)

    def _save(self, name: str, content: Any) -> str:
        content_type, compression = mimetypes.guess_type(name)
        with _rewindable(content) as source:  # Django's static file storages call this method directly
            source.seek(0)
            self.client.write(
                self._store_path(name), source, if_absent=not self.allow_overwrite, parents=True,
                content_type=None if compression else content_type,
            )  # fmt: skip
        return name

    def _open(self, name: str, mode: str = "rb") -> File:
        return _StoredFile(self, name, mode)

    def is_name_available(self, name: str, max_length: int | None = None) -> bool:
        if max_length and len(name) > max_length:
            return False
        return self.allow_overwrite or not self.exists(name)

    def get_alternative_name(self, file_root: str, file_ext: str) -> str:
        return file_root + file_ext if self.allow_overwrite else super().get_alternative_name(file_root, file_ext)

    def delete(self, name: str) -> None:
        """Delete a file or an empty directory, if it exists."""
        if (path := self._store_path(name or "")) == self.location:
            raise ValueError("delete() requires the name of a file")
        with suppress(NotFound, NotADirectory):
            try:
                self.client.remove(path)
            except IsADirectory:
                self.client.rmdir(path)

    def exists(self, name: str) -> bool:
        return self.client.exists(self._store_path(name))

    def listdir(self, path: str) -> tuple[list[str], list[str]]:
        names: dict[str, list[str]] = {"directory": [], "file": []}
        for entry in self.client.list(self._store_path(path)):
            names[entry.type].append(entry.name)
        return names["directory"], names["file"]

    def size(self, name: str) -> int:
        return self.client.stat(self._store_path(name)).size

    def url(self, name: str) -> str:
        """Return the file's URL, which works without a token only if its path is public."""
        relative = self._store_path(name)[len(self.location) :].lstrip("/")
        return self.base_url + quote(relative + "/" * (bool(relative) and str(name).endswith("/")))

    def get_created_time(self, name: str) -> datetime:
        return _as_django_time(self.client.stat(self._store_path(name)).created)

    def get_modified_time(self, name: str) -> datetime:
        return _as_django_time(self.client.stat(self._store_path(name)).modified)

    def get_accessed_time(self, name: str) -> datetime:
        """Return the modification time, because raftfs does not record reads."""
        return self.get_modified_time(name)

    def _store_path(self, name: str) -> str:
        path = posixpath.normpath(posixpath.join(self.location, str(name).replace("\\", "/")))
        if not paths.is_inside(path, self.location):
            raise SuspiciousFileOperation(f"{name!r} is outside the storage's location {self.location}")
        return path


class _StoredFile(File):
    """An open file. Django's ``File`` would look on the local disk to reopen it or to find its size."""

    def __init__(self, owner: Storage, name: str, mode: str) -> None:
        self._owner, self.name, self.mode = owner, name, mode
        self._open_stream()

    def _open_stream(self) -> None:
        options = {} if "r" in self.mode else {"parents": True}
        self.file = self._owner.client.open(self._owner._store_path(self.name), self.mode, **options)  # type: ignore[call-overload]

    def open(self, mode: str | None = None) -> Self:
        if not self.closed and mode in (None, self.mode):
            self.seek(0)
            return self
        self.close()
        self.mode = mode or self.mode
        self._open_stream()
        return self

    @property
    def size(self) -> int:
        return self._owner.size(self.name) if self.closed or self.readable() else self.tell()

    def __iter__(self) -> Iterator[Any]:
        """Yield the same lines as Django, which copies a long line again with each of its chunks."""
        self.seek(0)
        while line := self.readline():
            if isinstance(line, bytes):
                yield from line.splitlines(keepends=True)  # a carriage return also ends a line
            else:
                yield line

    def __exit__(self, *exception: object) -> None:
        self.file.__exit__(*exception)  # discards the written data after an exception


@contextmanager
def _rewindable(content: Any) -> Iterator[File]:
    """Yield the content as a local, seekable binary file, so that it can be sent again. Anything else is spooled."""
    file = content if hasattr(content, "chunks") else File(content)
    if _is_local_and_seekable(file) and isinstance(file.read(0), bytes):
        yield file
        return
    with SpooledTemporaryFile(limits.BUFFERED_BODY_BYTES_MAX, dir=settings.FILE_UPLOAD_TEMP_DIR) as spool:
        for chunk in file.chunks():
            spool.write(chunk.encode() if isinstance(chunk, str) else chunk)
        yield File(spool)


def _is_local_and_seekable(file: File) -> bool:
    """A file that is not local may read from the storage's own client, which cannot upload and serve it at once."""
    try:
        while isinstance(file, File):
            file = file.file
        if not isinstance(file, BytesIO | SpooledTemporaryFile):
            file.fileno()
        file.seek(0)  # File.seekable() returns True for streams that have no such method
    except (AttributeError, OSError):
        return False
    return True


def _as_django_time(time: datetime) -> datetime:
    return time if settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())
