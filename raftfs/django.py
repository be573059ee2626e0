"""A Django storage backend (docs/how-to/django.md). Requires the extra ``raftfs[django]``."""

import mimetypes
import posixpath
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from io import BytesIO
from tempfile import SpooledTemporaryFile
from typing import Any, Final, Self
from urllib.parse import quote

from django import conf
from django.core.exceptions import SuspiciousFileOperation
from django.core.files import File, storage
from django.utils import timezone
from django.utils.deconstruct import deconstructible

from raftfs import limits
from raftfs.client.api.writing import stage_stream
from raftfs.client.async_client import AsyncClient
from raftfs.client.blocking.client import Client, connect
from raftfs.client.callbacks import CallbackRelay
from raftfs.client.http.body import SeekableBody, make_body
from raftfs.client.http.encoding import file_url_path
from raftfs.client.http.responses import translate_if_absent_failure
from raftfs.client.http.uploading.buffered_upload import BufferedUpload, StagedBody
from raftfs.client.options import without_credentials
from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.common.redaction import RedactedDict, RedactedList, redact, redact_keywords
from raftfs.errors import AlreadyExists, IsADirectory, NotADirectory, NotFound

__all__ = ["Storage"]

_SAVE_ATTEMPTS_MAX: Final = 100  # a subclass's get_available_name may always return the same name


@deconstructible(path="raftfs.django.Storage")
class Storage(storage.Storage):
    """Stores Django's files below the directory ``location``. It is thread-safe and fork-safe.

    - ``base_url``: the public URL of ``location``. The default is its URL on the first endpoint.
    - ``allow_overwrite``: replace a file of the same name. By default, ``save`` chooses another name.
    - ``options``: the arguments of ``raftfs.connect``, such as ``endpoints`` and ``token``.
    """

    _constructor_args: tuple[tuple[Any, ...], dict[str, Any]]  # set by ``deconstructible``

    def __init__(
        self, location: StorePath = "/", base_url: str | None = None, allow_overwrite: bool = False, **options: Any
    ) -> None:
        redact_keywords(options)
        self.location, self.allow_overwrite = paths.normalize(location), allow_overwrite
        self.client = connect(**options)
        self._forget_credentials_in_arguments()
        if base_url is None:
            base_url = self.client.options.endpoints[0] + file_url_path(self.location)
        self.base_url = base_url.removesuffix("/") + "/"

    def _forget_credentials_in_arguments(self) -> None:
        """Django writes the recorded arguments into migrations. Overriding ``deconstruct`` would not suffice, because
        a subclass with its own ``@deconstructible`` replaces that method."""
        options = self.client.options
        secrets = {redact(one) for one in (options.token, options.jwt) if one and not one.startswith("@")}
        arguments = RedactedList(self._constructor_args[0])
        keywords = without_credentials(RedactedDict(self._constructor_args[1]))

        def unless_secret(value: object) -> object:
            return None if isinstance(value, str) and value in secrets else value

        # A subclass may take the token under another name.
        self._constructor_args = (
            tuple(map(unless_secret, arguments)),
            {name: unless_secret(value) for name, value in keywords.items()},
        )

    def save(self, name: str | None, content: Any, max_length: int | None = None) -> str:
        """Save a file atomically and return its name. If another upload takes the name first, choose a new one."""
        name = content.name if name is None else name
        with self._resendable(content) as source:
            for _ in range(_SAVE_ATTEMPTS_MAX - 1):
                with suppress(AlreadyExists):
                    return super().save(name, source, max_length)
            return super().save(name, source, max_length)

    def _save(self, name: str, content: Any) -> str:
        content_type, compression = mimetypes.guess_type(name)
        path = self._path_to_write(name)
        options: dict[str, Any] = {"if_absent": not self.allow_overwrite, "parents": True}
        options["content_type"] = None if compression else content_type
        with self._resendable(content) as source:  # Django's static file storages call this method directly
            if isinstance(source, _Stream):
                source.store(path, options)
            else:
                source.seek(0)
                self.client.write(path, source, **options)
        return name

    @contextmanager
    def _resendable(self, content: Any) -> Iterator[File]:
        """Yield the content in a form that ``_save`` can store again under another name."""
        file = content if hasattr(content, "chunks") else File(content)
        if isinstance(file, _Stream) or (_is_local_and_seekable(file) and isinstance(file.read(0), bytes)):
            yield file
        elif getattr(self._save, "__func__", None) is _OWN_SAVE:
            with _Stream(file, self.client) as stream:
                yield stream
        else:  # the ``_save`` of a subclass may read the content itself, once for each name
            with SpooledTemporaryFile(limits.BUFFERED_BODY_BYTES_MAX, dir=conf.settings.FILE_UPLOAD_TEMP_DIR) as spool:
                spool.writelines(_iter_bytes(file))
                spool.seek(0)
                yield File(spool)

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

    def url(self, name: str | None) -> str:
        """Return the file's URL, which works without a token only if its path is public."""
        name = str(name or "").replace("\\", "/")
        if not name.startswith(self.location + "/"):  # otherwise it is the file's full path, as in the other methods
            name = name.lstrip("/")
        relative = self._store_path(name)[len(self.location) :].lstrip("/")
        return self.base_url + quote(relative + "/" * (bool(relative) and name.endswith("/")))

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

    def _path_to_write(self, name: str) -> str:
        path = self._store_path(name)
        if str(name).replace("\\", "/").endswith(("/", "/.")):
            raise IsADirectory(f"{name} names a directory: add the name of the file", outcome="not_applied")
        return path


_OWN_SAVE: Final = Storage._save


class _Stream(File):
    """Content that is read only once. It is sent to an upload, which can then be committed under any name."""

    def __init__(self, content: File, client: Client) -> None:
        super().__init__(content)
        self._client = client
        self._upload: BufferedUpload | None = None
        self._body: SeekableBody | None = None

    def store(self, path: str, options: dict[str, Any]) -> None:
        if self._body is None:
            self._body = self._client._run_on_loop(lambda client: self._stage(client, path), CallbackRelay())
        if not isinstance(self._body, StagedBody):
            self._client.write(path, self._body, **options)
            return
        # Unlike ``write``, a transaction leaves the upload intact if the name is taken.
        with translate_if_absent_failure(options["if_absent"], path), self._client.transaction() as tx:
            tx.write(path, self._body, **options)

    async def _stage(self, client: AsyncClient, path: str) -> SeekableBody:
        self._upload = BufferedUpload(client._transport, path)
        return await stage_stream(make_body(_iter_bytes(self.file)), self._upload)

    def __exit__(self, *exception: object) -> None:
        if self._upload is not None:
            self._upload.fail(ValueError("the content has been saved or discarded"))


class _StoredFile(File):
    """An open file. Django's ``File`` would look on the local disk to reopen it or to find its size."""

    def __init__(self, owner: Storage, name: str, mode: str) -> None:
        self._owner, self.name, self.mode = owner, name, mode
        self._open_stream()

    def _open_stream(self) -> None:
        if "r" in self.mode:
            path = self._owner._store_path(self.name)
            options = {}
        else:
            path = self._owner._path_to_write(self.name)
            options = {"parents": True}
        self.file = self._owner.client.open(path, self.mode, **options)  # type: ignore[call-overload]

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
        if self.closed or "r" in self.mode:
            return self._owner.size(self.name)
        self.flush()
        return int(getattr(self.file, "buffer", self.file).raw.size)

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


def _iter_bytes(file: File) -> Iterator[bytes]:
    for chunk in file.chunks():
        yield chunk.encode() if isinstance(chunk, str) else chunk


def _is_local_and_seekable(file: File) -> bool:
    """Any other file is read once and in order, because seeking in it may be slow or impossible."""
    try:
        while isinstance(file, File):
            file = file.file
        if not isinstance(file, BytesIO | SpooledTemporaryFile):
            file.fileno()
        file.seek(0)  # File.seekable() returns True for streams that have no such method
    except TimeoutError:  # says nothing about the file, and may come from a signal handler
        raise
    except AttributeError, OSError:
        return False
    return True


def _as_django_time(time: datetime) -> datetime:
    return time if conf.settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())
