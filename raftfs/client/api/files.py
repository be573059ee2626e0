"""The ``AsyncClient`` methods that read, write, move and open files."""

from collections.abc import Awaitable, Callable, Mapping
from functools import cached_property, partial
from typing import Any, Final, Literal, Unpack, overload

from raftfs.client.api.directory_targets import repeat_if_source_changed
from raftfs.client.api.file_objects.open_options import (
    OpenOptions,
    ReadOptions,
    WriteOptions,
    check_write_options,
    select_options,
)
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.listing import ListingMixin
from raftfs.client.api.update_queue import UpdateQueues, inside_change
from raftfs.client.api.writing import send_body, send_stream
from raftfs.client.argument_types import check_type, wrong_type
from raftfs.client.callbacks import call_for_result
from raftfs.client.http import encoding
from raftfs.client.http.body import Bytes, Source, StreamBody, open_body
from raftfs.client.http.download import (
    check_byte_range,
    enforce_call_timeout,
    open_download,
    open_download_with_entry,
    pin_file_version,
    pin_with_first_bytes,
)
from raftfs.client.http.encoding import Ack
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import adding_hints_to_errors, error_for_path, translate_if_absent_failure
from raftfs.client.time_parsing import Moment
from raftfs.common import paths
from raftfs.common.disk.file_attributes import for_new_contents
from raftfs.common.paths import StorePath
from raftfs.common.protocol.headers import IN_PLACE
from raftfs.common.protocol.write_frames import DEFAULT_CONTENT_TYPE, FramedWrite
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import (
    AlreadyExists,
    DeadlineExceeded,
    InvalidRequest,
    IsADirectory,
    LeaseLost,
    NotADirectory,
    NotFound,
    PreconditionFailed,
    RaftfsError,
    RangeNotSatisfiable,
    Unavailable,
)
from raftfs.models import Consistency, CopyRequest, Entry, ObjectLockRequest
from raftfs.models.validation import build_model
lazy from raftfs.client.api.conflict_retries import ConflictRetries
lazy from raftfs.client.api.file_objects.open_files import (
    AsyncTextWriter,
    AsyncWriter,
    BinaryMode,
    Opening,
    TextMode,
    encoding_for_append,
    parse_mode,
)
lazy from raftfs.client.api.file_objects.readers import AsyncReader, AsyncTextReader
lazy from raftfs.client.http.uploading.buffered_upload import BufferedUpload

_UPDATE_STALL_FRACTION: Final = 1 / 3  # of ``deadline_s``: how long an update waits for others that make no progress
_PUBLIC_HINT: Final = "update keeps a file public; if that is not permitted, first call shares.set_public(path, False)"
_PARENTS_HINT: Final = "pass parents=True to create it"
_LIST_HINT: Final = "use list to see its contents"
_NAME_HINT: Final = "include the file name in the target path"


class FileOperationsMixin(ListingMixin):
    async def read(
        self,
        path: StorePath,
        *,
        start: int = 0,
        stop: int | None = None,
        consistency: Consistency = "linearizable",
        max_staleness: float | None = None,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        timeout: float | None = None,
    ) -> bytes:
        """Return the bytes of a file from offset ``start`` up to, but not including, ``stop``. All bytes come from the
        same version. If ``stop`` is None or beyond the end, the file is read to its end. If ``start`` is the size of
        the file, the result is empty.

        - ``consistency``: "linearizable" (the result reflects every previously acknowledged write), "bounded" (it is at
          most ``max_staleness`` seconds old) or "stale" (any node responds from its local state).
        - ``at``: read the file as it was at this point in time: a snapshot's name, a time such as ``"yesterday"`` or a
          ``datetime``, or a revision of the store; see ``history.revision_at``.
        - ``revision``: read the file as it was at this revision, which may be the file's own. Raises Conflict instead
          of returning another file, which the path held before this one was moved there.

        Raises NotFound, IsADirectory, RangeNotSatisfiable if ``start`` exceeds the size, Unavailable,
        DeadlineExceeded.
        """
        check_byte_range(start, stop)
        query = await self._file_query(consistency, max_staleness, revision, at, timeout)
        with adding_hints_to_errors(is_a_directory=_LIST_HINT):
            async with enforce_call_timeout(timeout):
                if start == stop:
                    await pin_file_version(self._transport, path, query, timeout)
                    return b""
                try:
                    download = await open_download(self._transport, path, query, timeout, start, stop)
                except RangeNotSatisfiable as error:
                    if error.size != start:
                        raise
                    return b""  # HTTP cannot express the empty range at the end of a file
                return await download.read_all()

    async def read_text(
        self,
        path: StorePath,
        *,
        encoding: str = "utf-8",
        errors: str = "strict",
        consistency: Consistency = "linearizable",
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        timeout: float | None = None,
    ) -> str:
        """Return the contents of a file as text, without translating line endings. Raises the same errors as ``read``,
        and UnicodeDecodeError."""
        data = await self.read(path, consistency=consistency, revision=revision, at=at, timeout=timeout)
        return data.decode(encoding, errors)

    async def read_with_stat(
        self,
        path: StorePath,
        *,
        consistency: Consistency = "linearizable",
        max_staleness: float | None = None,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        timeout: float | None = None,
    ) -> tuple[bytes, Entry]:
        """Return the bytes of a file and the entry of the same version, with one request. Pass the entry's ``revision``
        as ``if_match`` to write only if the file is unchanged. The arguments and errors are the same as for ``read``.
        """
        query = await self._file_query(consistency, max_staleness, revision, at, timeout)
        with adding_hints_to_errors(is_a_directory=_LIST_HINT):
            async with enforce_call_timeout(timeout):
                normal = paths.normalize(path)
                entry, download = await open_download_with_entry(
                    self._transport, normal, query, None, timeout_s=timeout
                )
                return await download.read_all(), entry

    async def write(
        self,
        path: StorePath,
        data: Source,
        *,
        if_absent: bool = False,
        if_match: FileRevision | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        parents: bool = False,
        ack: Ack = "quorum",
        checksum: bool = False,
        in_place: bool = False,
        object_lock: ObjectLockRequest | None = None,
        public: bool = False,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Create or replace a file atomically, and return its new entry.

        - ``data``: bytes, a binary file object, or a synchronous or asynchronous iterable of bytes. An iterable is
          sent in parts, like a file from ``open``, so it survives the death of a server and may pause for up to a day.
          ``Client`` runs the code of a file or synchronous iterable on the calling thread. ``AsyncClient`` also reads
          asynchronous files in blocks, such as an upload in aiohttp or FastAPI, or an ``asyncio.StreamReader``. A
          stream is read only once, so do not pass it again after an error.
        - ``if_absent``: write only if the path does not exist; otherwise raise AlreadyExists.
        - ``if_match``: write only if the file has this revision (compare-and-swap); otherwise raise PreconditionFailed.
        - ``content_type``, ``metadata``: stored with the file.
        - ``parents``: create missing parent directories.
        - ``ack``: "all" waits until the file is durable on every member rather than on a majority.
        - ``checksum``: send a SHA-256 checksum for the server to verify. A local file is read twice for this.
        - ``in_place``: modify the file instead of replacing it. It keeps its ``file_id``, so programs that have it open
          on a mount see the new content.
        - ``object_lock``: the retention and legal hold of the new version, which are set atomically with the write.
          Raises ObjectLockNotEnabled unless object lock is enabled for the path.
        - ``public``: let anyone read the new version without a token; see ``shares.set_public``.
        - ``lease``: write only while this lease is held; otherwise raise LeaseLost.

        Raises NotFound if the parent directory does not exist, IsADirectory (also if ``path`` ends with a slash),
        NotADirectory, StorageFull, Unavailable, UnknownOutcome.
        """
        headers = encoding.content_headers(content_type, metadata)
        headers |= encoding.condition_headers(if_match, if_absent, lease)
        if in_place:
            headers[IN_PLACE] = "true"
        write = FramedWrite(
            path=paths.normalize_file_target(path),
            content_type=content_type or DEFAULT_CONTENT_TYPE,
            metadata=dict(metadata or {}),
            parents=bool(parents),
            acl="public-read" if public else "",
        )
        with translate_if_absent_failure(if_absent, path):
            return await self._send_write_request(
                "PUT", path, data, headers, parents, ack, checksum, timeout, object_lock, write=write
            )

    async def write_text(
        self,
        path: StorePath,
        text: str,
        *,
        encoding: str = "utf-8",
        errors: str = "strict",
        if_absent: bool = False,
        if_match: FileRevision | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        parents: bool = False,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Create or replace a text file, without translating line endings. The arguments and errors are the same as for
        ``write``. Also raises UnicodeEncodeError."""
        if not isinstance(text, str):
            raise TypeError(f"text must be a str, not {type(text).__name__}; use write for bytes")
        return await self.write(
            path,
            text.encode(encoding, errors),
            if_absent=if_absent,
            if_match=if_match,
            content_type=content_type,
            metadata=metadata,
            parents=parents,
            lease=lease,
            timeout=timeout,
        )

    async def update(
        self,
        path: StorePath,
        change: Callable[[bytes], Bytes | Awaitable[Bytes]],
        *,
        default: bytes | None = None,
        parents: bool = False,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Replace the bytes of a file with ``change(old_bytes)`` atomically, and return its entry. If another client
        changes the file in between, it is read again, so ``change`` may be called several times. With ``AsyncClient``,
        it may be a coroutine function. Concurrent updates of one path by the same client take turns.

        The file keeps its content type and metadata, and a public file stays public. A retention or legal hold stays
        with the old version. If ``change`` returns the same bytes, nothing is written.

        - ``default``: the bytes to pass to ``change`` if the file does not exist, which is then created.
        - ``timeout``: limits each request, and the time for which the call waits for its turn and retries conflicts.

        Raises NotFound (without ``default``), DeadlineExceeded if that time has passed, and the errors of ``change``,
        ``read`` and ``write``. An attempt that raises UnknownOutcome is never repeated.
        """
        if not callable(change):
            raise wrong_type("change", "a function", change)
        paths.reject_trailing_slash(path)
        normal = paths.normalize(path)
        retries = ConflictRetries(self.options, timeout)
        with self._update_queues.turn_at(normal) as turn:
            read_timeout = await retries.wait_for_turn(turn, normal)
            while True:
                entry = await self._try_update(path, change, default, parents, lease, read_timeout, timeout)
                if entry is not None:
                    return entry
                if not await retries.pause():
                    raise retries.timeout_error(normal)
                await retries.wait_for_turn(turn, normal)  # it may have lost it

    @cached_property
    def _update_queues(self) -> UpdateQueues:
        return UpdateQueues(self.options.deadline_s * _UPDATE_STALL_FRACTION)

    async def _try_update(
        self,
        path: StorePath,
        change: Callable[[bytes], Bytes | Awaitable[Bytes]],
        default: bytes | None,
        parents: bool,
        lease: HeldLease | None,
        read_timeout: float | None,
        write_timeout: float | None,
    ) -> Entry | None:
        """Return None if nothing was written because of a conflict."""
        write = partial(self.write, parents=parents, lease=lease, timeout=write_timeout)
        try:
            old, entry = await self.read_with_stat(path, timeout=read_timeout)
        except DeadlineExceeded as error:
            error.outcome = "not_applied"
            raise
        except NotFound:
            if default is None:
                raise
            old = default
            entry = None
        with inside_change():
            new = await call_for_result(change, old)
        if not isinstance(new, bytes | bytearray | memoryview):
            raise TypeError(f"change must return the new contents as bytes, not {type(new).__name__}")
        if entry is not None and new == old:
            return entry
        try:
            if entry is None:
                return await write(path, new, if_absent=True)
            metadata = for_new_contents(entry.metadata)  # without the checksums and the mtime of the old bytes
            write = partial(write, content_type=entry.content_type, metadata=metadata)
            if not entry.public:  # a subclass's ``write`` may predate that argument
                return await write(path, new, if_match=entry.revision)
            with adding_hints_to_errors(forbidden=_PUBLIC_HINT):
                return await write(path, new, if_match=entry.revision, public=True)
        except (PreconditionFailed, AlreadyExists, NotFound) as error:
            lacks_parent = entry is None and isinstance(error, NotFound)
            if lacks_parent or isinstance(error, LeaseLost) or error.outcome != "not_applied":
                raise
            return None

    async def _send_write_request(
        self,
        method: str,
        path: StorePath,
        data: Source,
        headers: dict[str, str],
        parents: bool,
        ack: Ack,
        checksum: bool,
        timeout: float | None,
        object_lock: ObjectLockRequest | None = None,
        *,
        write: FramedWrite | None = None,
    ) -> Entry:
        target = encoding.file_url_path(paths.normalize_file_target(path))
        body = await open_body(data)
        query = encoding.flag_query_params(parents=parents) | encoding.ack_query_params(ack)
        query |= encoding.object_lock_query_params(object_lock)
        if write is not None and write.acl:
            query["acl"] = write.acl
        request = Request(
            method, target, query=query, headers=headers, body=body, mutation=True, timeout_s=timeout, write=write
        )
        with adding_hints_to_errors(no_directory=_PARENTS_HINT, is_a_directory=_NAME_HINT):
            if not isinstance(body, StreamBody):
                return await send_body(self, request, body, checksum=checksum)
            if not parents:
                await self._check_parent_directory(path, timeout)
            upload = BufferedUpload(self._transport, paths.normalize(path), ack=ack, checksum=checksum, timeout=timeout)
            return await send_stream(self, request, body, upload)

    async def _check_parent_directory(self, path: StorePath, timeout: float | None) -> None:
        """Raise NotFound or NotADirectory unless the parent of ``path`` is a directory.

        A server rejects a body of unknown length only at its end, possibly after gigabytes, so the client checks first.
        Other errors are ignored here, because the write itself will report them.
        """
        parent = paths.split(paths.normalize(path))[0]
        if parent == paths.ROOT:
            return
        try:
            is_directory = (await self.stat(parent, timeout=timeout)).type == "directory"
        except NotFound:
            raise error_for_path(NotFound(f"there is no directory {parent}", outcome="not_applied"), path) from None
        except (DeadlineExceeded, Unavailable) as error:
            if timeout is None:
                return
            error.outcome = "not_applied"  # no time is left for the write
            raise
        except RaftfsError:
            return
        if not is_directory:
            raise error_for_path(NotADirectory(f"{parent} is a file", outcome="not_applied"), path)

    async def append(
        self,
        path: StorePath,
        data: Source,
        *,
        offset: int | None = None,
        if_match: FileRevision | None = None,
        content_type: str | None = None,
        parents: bool = False,
        ack: Ack = "quorum",
        checksum: bool = False,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Append bytes to a file atomically: concurrent appends are never interleaved. The file is created if it does
        not exist. The ``size`` of the returned entry is the offset at which the appended bytes end.

        - ``offset``: append only if the file currently has this size; otherwise raise PreconditionFailed.
        - ``content_type``: used only if the file is created.

        The other arguments and errors are the same as for ``write``.
        """
        headers = {"Raftfs-Append": "true"} | encoding.content_headers(content_type, None)
        headers |= encoding.condition_headers(if_match, lease=lease)
        if offset is not None:
            headers["Raftfs-Offset"] = encoding.format_integer("offset", offset)
        return await self._send_write_request("PATCH", path, data, headers, parents, ack, checksum, timeout)

    async def mkdir(
        self,
        path: StorePath,
        *,
        parents: bool = False,
        exist_ok: bool = False,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Create a directory and return its entry. ``parents`` also creates missing parent directories.

        Raises AlreadyExists if the path exists (with ``exist_ok``, only if it is a file), NotFound if the parent
        directory does not exist, NotADirectory.
        """
        path = paths.normalize_target(path)
        request = Request(
            "PUT",
            encoding.directory_url_path(path),
            query=encoding.flag_query_params(parents=parents),
            headers=encoding.condition_headers(None, not exist_ok, lease),
            mutation=True,
            timeout_s=timeout,
        )
        hint = "it is a file" if exist_ok else "pass exist_ok=True to accept an existing directory"
        with adding_hints_to_errors(no_directory=_PARENTS_HINT, already_exists=hint):
            return await self._fetch_json(request, Entry)

    async def rmdir(self, path: StorePath, *, lease: HeldLease | None = None, timeout: float | None = None) -> None:
        """Remove an empty directory. Raises NotFound, NotADirectory, DirectoryNotEmpty."""
        headers = encoding.condition_headers(None, lease=lease)
        with adding_hints_to_errors(
            directory_not_empty="use remove with recursive=True to delete it with its contents",
            not_a_directory="use remove to delete a file",
        ):
            await self._send_delete(encoding.directory_url_path(path), timeout, headers=headers)

    async def remove(
        self,
        path: StorePath,
        *,
        recursive: bool = False,
        missing_ok: bool = False,
        if_match: FileRevision | None = None,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> None:
        """Delete a file or, with ``recursive``, a directory and its contents. The deletion is atomic.

        - ``missing_ok``: do nothing if the path does not exist, instead of raising NotFound.
        - ``if_match``: delete only if the entry has this revision; otherwise raise PreconditionFailed.

        Raises IsADirectory for a directory without ``recursive``.
        """
        headers = encoding.condition_headers(if_match, lease=lease)
        try:
            await self._delete_entry(path, recursive, headers, timeout)
        except NotFound:
            if not missing_ok:
                raise

    async def _delete_entry(
        self, path: StorePath, recursive: bool, headers: dict[str, str], timeout: float | None
    ) -> None:
        write = FramedWrite(paths.normalize(path))
        try:
            await self._send_delete(encoding.file_url_path(path), timeout, headers=headers, write=write)
        except IsADirectory:
            if not recursive:
                with adding_hints_to_errors(is_a_directory="pass recursive=True to delete it with its contents"):
                    raise
            query = encoding.flag_query_params(recursive=True)
            await self._send_delete(encoding.directory_url_path(path), timeout, query=query, headers=headers)

    async def rename(
        self,
        source: StorePath,
        target: StorePath,
        *,
        replace: bool = False,
        parents: bool = False,
        if_match: FileRevision | None = None,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Rename a file or directory atomically, and return its new entry.

        - ``target``: the new path. If it ends with a slash, a file goes into that directory and keeps its name. A
          directory gets the path ``target`` in either case.
        - ``replace``: replace an existing ``target`` of the same type. A directory is replaced with all its contents.
        - ``parents``: create missing parent directories of ``target``.
        - ``if_match``: rename only if ``source`` has this revision; otherwise raise PreconditionFailed.

        Raises NotFound, AlreadyExists, IsADirectory or NotADirectory if ``target`` has a different type, and Conflict
        if one path is inside the other.
        """
        options = {"replace": replace, "parents": parents, "if_match": if_match}
        return await self._rename_or_copy("/v1/rename", source, target, options, lease, timeout)

    async def copy(
        self,
        source: StorePath,
        target: StorePath,
        *,
        replace: bool = False,
        parents: bool = False,
        if_match: FileRevision | None = None,
        object_lock: ObjectLockRequest | None = None,
        public: bool = False,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Copy a file or a directory tree atomically, and return the new entry. The copy is made on the server, so no
        file contents are transferred.

        A directory tree can have up to 100,000 entries; copy a larger one in parts. ``object_lock`` applies to each
        copied file, as for ``write``. A copy is private, unless it is a single file and ``public`` is set. The other
        arguments and errors are the same as for ``rename``.
        """
        options = {"replace": replace, "parents": parents, "if_match": if_match, "object_lock": object_lock}
        options["public"] = public or None
        return await self._rename_or_copy("/v1/copy", source, target, options, lease, timeout)

    async def _rename_or_copy(
        self,
        route: str,
        source: StorePath,
        target: StorePath,
        options: dict[str, Any],
        lease: HeldLease | None,
        timeout: float | None,
    ) -> Entry:
        target = paths.normalize_move_target(target, argument="target")
        source = paths.normalize(source, argument="source")
        move = build_model(CopyRequest, source=source, target=target, **options)
        headers = encoding.condition_headers(None, lease=lease)
        with adding_hints_to_errors(
            no_directory=_PARENTS_HINT, already_exists="pass replace=True to replace it", is_a_directory=_NAME_HINT
        ):
            return await repeat_if_source_changed(
                lambda: self._fetch_json(json_request("POST", route, move, timeout, headers=headers), Entry)
            )

    async def set_metadata(
        self,
        path: StorePath,
        metadata: Mapping[str, str | None] | None = None,
        *,
        content_type: str | None = None,
        if_match: FileRevision | None = None,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Update the metadata of a file or directory, and return its new entry. A key with the value None is removed;
        keys that are not in ``metadata`` are left unchanged.

        If ``content_type`` is None, the content type is left unchanged. Raises NotFound, PreconditionFailed,
        InvalidRequest.
        """
        patch: dict[str, Any] = {}
        if metadata:
            patch["metadata"] = encoding.check_metadata(metadata, allow_none=True)
        if content_type is not None:
            if not isinstance(content_type, str):
                raise InvalidRequest(f"content_type must be a str, not {content_type!r}", outcome="not_applied")
            patch["content_type"] = content_type
        headers = encoding.condition_headers(if_match, lease=lease)
        return await self._fetch_json(
            json_request("PATCH", encoding.file_url_path(path), patch, timeout, headers=headers), Entry
        )

    @overload
    def open(self, path: StorePath, mode: Literal["rb"], **options: Unpack[ReadOptions]) -> Opening[AsyncReader]: ...
    @overload
    def open(
        self, path: StorePath, mode: Literal["wb", "xb", "ab"], **options: Unpack[WriteOptions]
    ) -> Opening[AsyncWriter]: ...
    @overload
    def open(
        self,
        path: StorePath,
        mode: Literal["r", "rt"] = ...,
        *,
        encoding: str | None = ...,
        errors: str | None = ...,
        **options: Unpack[ReadOptions],
    ) -> Opening[AsyncTextReader]: ...
    @overload
    def open(
        self,
        path: StorePath,
        mode: Literal["w", "wt", "x", "xt", "a", "at"],
        *,
        encoding: str | None = ...,
        errors: str | None = ...,
        **options: Unpack[WriteOptions],
    ) -> Opening[AsyncTextWriter]: ...

    def open(
        self,
        path: StorePath,
        mode: BinaryMode | TextMode = "r",
        *,
        encoding: str | None = "utf-8",
        errors: str | None = "strict",
        **options: Unpack[OpenOptions],
    ) -> Opening[Any]:
        """Open a file: ``with fs.open(path, "rb") as file``. With ``AsyncClient``, use ``async with`` or ``await``, and
        await the file's methods.

        - ``mode``: "rb" reads, "wb" creates or replaces the file, "xb" creates it only if it does not exist, and "ab"
          appends. "r", "w", "x" and "a" are the corresponding text modes.
        - ``options``: for "r", those of ``read``, such as ``revision`` and ``at``; ``start`` is the first position, and
          the file ends at ``stop``. For "w" and "x", those of ``write``, such as ``if_match``, ``content_type``,
          ``metadata``, ``parents`` and ``lease``. For "a", those of ``append``. ``timeout`` limits the opening and each
          request of a written file, but not how long the file is open.

        A file opened for reading is seekable, and keeps reading the same version for as long as it is open. Its
        ``entry`` describes that version. A written file has an ``entry`` once it is closed.
        Written data becomes visible atomically when the file is closed, and is discarded if the ``with`` block raises
        an exception. ``close`` also discards it while an exception is being handled that was raised after the file was
        opened, and raises that exception again. A written file survives the death of any one server and a pause of up
        to a day.

        With ``Client``, a written file can also ``seek`` and ``truncate``, and "w+" and "w+b" can read what they have
        written. ``buffering`` and ``newline`` are those of Python's ``open``, except that a file always has a buffer.
        ``seekable`` (only for ``Client``) controls seeking:

        - None: send the data as it is written. Bytes that overwrite sent data are kept until the file is closed, beyond
          1 MiB in a temporary file. With ``checksum``, the file cannot seek.
        - True: keep the whole file in a temporary file, and upload it when it is closed. "w+b" always does this.
        - False: the file cannot seek.

        Raises NotFound (for writing: if the parent directory does not exist and ``parents`` is not set), AlreadyExists,
        IsADirectory, PreconditionFailed, and ValueError for an unsupported mode or an option that does not fit it.
        """
        kind = parse_mode(mode)
        selected = select_options(kind, options)
        encoding = encoding or "utf-8"
        errors = errors or "strict"
        if "b" not in mode:
            check_type("encoding", encoding, str)
            check_type("errors", errors, str)

        async def open_file() -> AsyncReader | AsyncWriter | AsyncTextReader | AsyncTextWriter:
            if kind == "r":
                reader = await self._start_reading(path, **selected)
                return reader if "b" in mode else AsyncTextReader(reader, encoding, errors)
            writer = await self._start_writing(path, kind, **selected)
            if "b" in mode:
                return writer
            return AsyncTextWriter(writer, encoding_for_append(encoding) if writer.tell() else encoding, errors)

        return Opening(open_file)

    async def _start_reading(self, path: StorePath, **options: Unpack[ReadOptions]) -> AsyncReader:
        timeout = options.get("timeout")
        start = options.get("start", 0)
        stop = options.get("stop")
        check_byte_range(start, stop)
        consistency = options.get("consistency", "linearizable")
        query = await self._file_query(
            consistency, options.get("max_staleness"), options.get("revision"), options.get("at"), timeout
        )
        with adding_hints_to_errors(is_a_directory=_LIST_HINT):
            pinned, entry, first_bytes = await pin_with_first_bytes(self._transport, path, query, timeout, start, stop)
        if start > pinned.size:
            raise RangeNotSatisfiable(f"start {start} is outside {path}, which has {pinned.size} bytes")
        reader = AsyncReader(self._transport, pinned, entry)
        if stop is not None:
            reader.size = min(reader.size, stop)
        await reader.seek(start)
        reader._add_received(first_bytes)
        return reader

    async def _start_writing(
        self, path: StorePath, kind: Literal["w", "x", "a"], **options: Unpack[WriteOptions]
    ) -> AsyncWriter:
        """Conditions are checked now, to save the program's work, and again when the file is closed."""
        selected = check_write_options(kind, options)
        normal = paths.normalize_file_target(path)
        existing, has_seen_parent = await self._look_up_target(normal, options.get("timeout"))
        if_match = options.get("if_match")
        if existing is None:
            if not has_seen_parent and not options.get("parents"):
                with adding_hints_to_errors(no_directory=_PARENTS_HINT):
                    await self._check_parent_directory(normal, options.get("timeout"))
        elif "if_absent" in selected:
            raise error_for_path(AlreadyExists(f"{normal} already exists", outcome="not_applied"), normal)
        elif existing.type == "directory":
            with adding_hints_to_errors(is_a_directory=_NAME_HINT):
                raise error_for_path(IsADirectory(f"{normal} is a directory", outcome="not_applied"), normal)
        if if_match is not None and (existing is None or existing.revision != int(if_match)):
            found = "does not exist" if existing is None else f"has revision {existing.revision}"
            raise PreconditionFailed(f"{normal} {found}, but revision {if_match} was expected", outcome="not_applied")
        if kind == "a":
            size = 0 if existing is None else existing.size
            return AsyncWriter(self._new_upload(normal, selected), partial(self.append, normal, **selected), size)
        return self._new_writer(normal, selected)

    def _new_writer(self, normal: str, options: Mapping[str, Any]) -> AsyncWriter:
        """Return a file that ``write`` will store with these options. Sends no request."""
        return AsyncWriter(self._new_upload(normal, options), partial(self.write, normal, **options))

    def _new_upload(self, normal: str, options: Mapping[str, Any]) -> BufferedUpload:
        for_parts = {name: options[name] for name in options.keys() & {"ack", "checksum", "lease", "timeout"}}
        return BufferedUpload(self._transport, normal, **for_parts)
