"""``RaftfsFileSystem``, which implements each fsspec method with one or a few ``AsyncClient`` calls."""

import asyncio
import contextlib
import dataclasses
import io
import os
import posixpath
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime
from functools import partial
from glob import has_magic
from pathlib import Path
from typing import IO, Any, Final, Literal, Self, cast

from fsspec.asyn import AsyncFileSystem, sync_wrapper
from fsspec.callbacks import DEFAULT_CALLBACK, Callback
from fsspec.compression import compr
from fsspec.core import get_compression
from fsspec.implementations.local import trailing_sep
from fsspec.spec import make_instance
from fsspec.utils import stringify_path, tokenize

from raftfs import limits
from raftfs.client import AsyncClient, AsyncReader, AsyncWriter, Progress, Transaction, copy_and_move
from raftfs.client import environment as variables
from raftfs.client.api.batched_changes import (
    Change,
    DeferredErrors,
    apply_in_order,
    file_removal,
    try_in_batches,
)
from raftfs.client.api.file_objects.open_files import parse_mode
from raftfs.client.api.file_objects.open_options import check_write_options
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.listing import iter_pages
from raftfs.client.api.moments import as_point_in_time, find_revision_at, reject_revision_with_at
from raftfs.client.api.transfer import for_each, is_batch_rejection
from raftfs.client.api.transfers.tree_upload import create_directories
from raftfs.client.blocking.standard_io import FileMode
from raftfs.client.connections import Connection
from raftfs.client.finalizers import Finalizer
from raftfs.client.http.read_holds import ReadHolds
from raftfs.client.http.uploading.buffered_upload import BufferedUpload
from raftfs.client.isolation import ImplicitEndpoints
from raftfs.client.local import durability, modes, stored_links
from raftfs.client.options import Options, without_credentials
from raftfs.client.threads import run_in_thread
from raftfs.client.time_parsing import Moment
from raftfs.common import paths
from raftfs.common.disk import remote_spellings, windows_paths
from raftfs.common.redaction import RedactedDict, redact_keywords
from raftfs.common.revisions import StoreRevision
from raftfs.errors import (
    ConfigError,
    DirectoryNotEmpty,
    Forbidden,
    InvalidPath,
    IsADirectory,
    NotADirectory,
    NotFound,
    RaftfsError,
    RangeNotSatisfiable,
)
from raftfs.fsspec import batches, call_options, urls
from raftfs.fsspec.default_reader import DefaultReader
from raftfs.fsspec.event_loop import add_blocking_methods, background_loop, sync, wrap_blocking
from raftfs.fsspec.files import CompressedFile, RaftfsFile, TextFile
from raftfs.fsspec.patterns import LiteralPathFileSystem
from raftfs.fsspec.private_names import require_names
from raftfs.fsspec.transaction import RaftfsTransaction, TransactionFile, reject_write_before_removal
from raftfs.fsspec.urls import SCHEME
from raftfs.models import Entry

_NOT_FOUND_ERRORS: Final = (NotFound, NotADirectory)
_IMPORT_TIME_S: Final = time.time()  # reported for the root directory, whose stored times are 0

_FSSPEC_OPTIONS: Final = frozenset(
    ("asynchronous", "loop", "batch_size", "use_listings_cache", "listings_expiry_time", "max_paths")
)
_CLIENT_OPTIONS: Final = frozenset(field.name for field in dataclasses.fields(Options)) - {"endpoints"}

# Without the first two, fsspec would take filesystems of different clusters or revisions for the same one. Without the
# third, it would ignore the host of a URL.
require_names(AsyncFileSystem, "_extra_tokenize_attributes", "_fs_token", "_get_kwargs_from_urls", "_strip_protocol")


class _EnvironmentValuesDescriptor:
    """A descriptor that returns the current values of the client's environment variables. fsspec caches filesystem
    instances by their arguments, and these values must be part of the cache key."""

    def __get__(self, instance: object, owner: type) -> tuple[str | None, ...]:
        return tuple(map(os.environ.get, variables.CLUSTER_VARIABLES))


class _InstanceCacheMeta(type(AsyncFileSystem)):  # type: ignore[misc]
    """A metaclass that bypasses fsspec's instance cache if ``at`` is given, as its revision can change over time."""

    def __call__(cls, *arguments: Any, **options: Any) -> Any:
        options = RedactedDict(options)  # with redacted values, all tokens would share one cached instance
        if options.get("at") is not None:
            options["skip_instance_cache"] = True
        return super().__call__(*arguments, **options)


class RaftfsFileSystem(LiteralPathFileSystem, metaclass=_InstanceCacheMeta):
    """The fsspec filesystem for raftfs. Create it with ``fsspec.filesystem("raftfs")``, or use a ``raftfs://`` URL.

    ``raftfs:///path`` is a path in the cluster given by ``endpoints`` or ``connection``, or else in the default cluster
    of ``raftfs.connect``. ``raftfs://name/path`` uses a saved connection. ``raftfs://host:port/path`` specifies one
    server or a comma-separated list; with ``ca`` or ``cert``, the client uses https. The other options are those of
    ``raftfs.connect`` and fsspec's standard ones. Paths start with a slash.

    ``at`` (a time or the name of a snapshot) or ``revision`` gives a read-only view of one state of the store, which
    its copies show too. ``at`` is resolved when the view is created; with ``asynchronous=True``, when it is first read
    or copied. Methods that read, such as ``open``, ``cat_file`` and ``ls``, also accept these two options for a single
    call. Methods that write accept the options of the client's methods, such as ``lease`` and ``if_match``. An
    unsupported option raises TypeError.

    Nothing is cached. Writes create missing parent directories. ``mv`` and ``rm`` move or delete a whole directory
    atomically. ``client`` is the underlying ``AsyncClient``. Exceptions are those of ``raftfs.errors``.
    """

    protocol = "raftfs"
    root_marker = "/"
    mirror_sync_methods = False  # see add_blocking_methods
    _extra_tokenize_attributes = ("_environment",)
    _environment = _EnvironmentValuesDescriptor()
    _view_read_options: Mapping[str, Any] = {}  # these are only set in a ``_view``
    _view_lease: HeldLease | None = None
    _view_listed: dict[str, Any] | None = None  # what the call has listed, which fsspec would look up again one by one
    _view_contents: Mapping[str, bytes] = {}  # of the files that ``cat`` has read in batches
    _view_copies: list[tuple[str, str]] | None = None  # collects the sources and targets of ``copy``

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        host: str | None = None,
        at: Moment | None = None,
        revision: StoreRevision | None = None,
        **options: Any,
    ) -> None:
        redact_keywords(options)
        settings = {name: options.pop(name) for name in _CLIENT_OPTIONS & options.keys()}
        if unknown := options.keys() - _FSSPEC_OPTIONS:
            raise TypeError(f"raftfs:// has no storage option {', '.join(sorted(unknown))}")
        if not options.get("asynchronous") and options.get("loop") is None:
            options["loop"] = background_loop()
        super().__init__(**options)
        self._blocking_loop: asyncio.AbstractEventLoop | None = None if self.asynchronous else options["loop"]
        self._loop_pid = os.getpid()
        self.host = host
        reject_revision_with_at(revision, at)
        self._created_at = datetime.now().astimezone()  # "1h" counts from now, even if it is resolved later
        self._point_in_time = at if revision is None else revision  # None for the current state
        if host is not None:
            if endpoints is not None:
                raise ConfigError(f"the URL specifies {host}, and `endpoints` is also set: use only one of them")
            settings |= urls.select_cluster(host, settings)
        else:
            settings["endpoints"] = endpoints
        self.client = AsyncClient(**settings)
        self._client_for_other_loop = AsyncClient(**settings)  # it connects only if it is used
        # fsspec calls this on the class too, so it cannot be an instance method.
        self._strip_protocol = partial(_strip_own_url, type(self), host, self.client.options)  # type: ignore[method-assign]
        Finalizer(self, self.client._let_go)
        Finalizer(self, self._client_for_other_loop._let_go)
        add_blocking_methods(self)
        if not self.asynchronous:
            self._resolve_point_in_time()

    def _resolve_point_in_time(self) -> None:
        """Block until ``_point_in_time`` is a revision, unless it is one already or this is not a view."""
        if self._point_in_time is None or type(self._point_in_time) is int:
            return
        if self.asynchronous:  # the loop of its own client may be the one that this call blocks
            sync(background_loop(), self._find_own_revision, self._client_for_other_loop)
        else:
            sync(self.loop, self._find_own_revision, self.client)

    @property
    def storage_options(self) -> dict[str, Any]:
        """The arguments from which libraries build a copy. A view has its revision there, because ``now``, ``1h`` or
        the name of a snapshot can mean another state later."""
        if self._given_options.get("at") is not None:
            self._resolve_point_in_time()
            self._given_options["at"] = self._point_in_time
        return self._given_options

    @storage_options.setter
    def storage_options(self, from_fsspec: dict[str, Any]) -> None:
        self._given_options = from_fsspec

    def __reduce__(self) -> tuple[Any, ...]:
        """Also pickle the settings taken from the environment, which may differ in the unpickling process."""
        found = self.client.options
        known = RedactedDict({name: getattr(found, name) for name in ("ca", "cert", "key", "token", "jwt")})
        # The other process may lack the connection. Implicit endpoints must not share a cached instance with equal
        # explicit ones.
        if found.connection is not None or isinstance(found.endpoints, ImplicitEndpoints):
            known |= {"endpoints": None, "connection": Connection(found.connection or "", found.endpoints)}
        elif self.host is None:
            known["endpoints"] = found.endpoints
        else:  # the other process may have a connection with the name of the host
            known["host"] = urls.with_ports(self.host)
        options = RedactedDict({**self.storage_options, **known})
        state = None if options.get("at") is None else {"borrows_connections": True}
        return make_instance, (type(self), (), dict(options)), state

    def to_dict(self, *, include_password: bool = True) -> dict[str, Any]:
        """Without ``include_password``, fsspec would omit only an option named ``password``. ``to_json`` calls this."""
        result = RedactedDict(super().to_dict(include_password=include_password))
        if include_password:
            return dict(result)
        if isinstance(connection := self.storage_options.get("connection"), Connection):
            result["connection"] = connection  # fsspec has turned it into a list
        return without_credentials(result)

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Only a filesystem with ``at`` has a state. Its copies are not cached, so they borrow the connections of one
        that is: a task queue may keep thousands of them."""
        if not self.asynchronous:
            options = RedactedDict(self.storage_options)
            options.pop("at", None)
            self._client_owner = type(self)(**options)
            self.client = self._client_owner.client
            self._client_for_other_loop = self._client_owner._client_for_other_loop

    @property
    def _fs_token(self) -> str:
        """The hash by which fsspec identifies this filesystem. Equal filesystems have the same one in any process."""
        self._resolve_point_in_time()
        past = [] if self._point_in_time is None else [self._point_in_time]
        options = self.client.options
        return tokenize(options, options.token or options.jwt, self.asynchronous, *past)

    @property
    def loop(self) -> asyncio.AbstractEventLoop | None:
        """The event loop of the blocking methods, which runs in its own thread. A forked child gets a new loop and new
        connections."""
        if self._loop_pid != os.getpid():
            self._blocking_loop = None if self.asynchronous else background_loop()
            self._loop_pid = os.getpid()
        return self._blocking_loop

    @property
    def _client(self) -> AsyncClient:
        """The client for the running coroutine. A client belongs to one loop, but wrappers such as ``generic`` and
        ``reference`` await the coroutines of a blocking filesystem on fsspec's loop."""
        if self.asynchronous or asyncio.get_running_loop() is self.loop:
            return self.client
        return self._client_for_other_loop

    # Transactions: fsspec has one flag per filesystem, but here a transaction belongs to the thread that started it

    @property
    def transaction(self) -> RaftfsTransaction:
        """``with fs.transaction:`` applies all changes of the block atomically when it ends, or none if it raises an
        exception. Reads within the block do not see the pending changes."""
        return RaftfsTransaction.current(self) or RaftfsTransaction(self)

    def start_transaction(self) -> RaftfsTransaction:
        running = self.transaction
        running.start()
        return running

    @property
    def _intrans(self) -> bool:
        return RaftfsTransaction.current(self) is not None

    @_intrans.setter
    def _intrans(self, value: bool) -> None:
        pass

    async def _apply_or_add_to_transaction(self, call: str, *arguments: Any, **options: Any) -> None:
        """Call the client's write method named ``call``, or add the operation to the current transaction."""
        self._require_writable()
        running = RaftfsTransaction.current(self)
        if running is None:
            await getattr(self._client, call)(*arguments, **options)
            return
        getattr(running.changes, call)(*arguments, **running.take_options(options))
        if call == "remove":
            running.removed_at.setdefault(paths.normalize(arguments[0]), await self._client.revision())

    # Options

    async def _read_options(self, options: Mapping[str, Any]) -> dict[str, Any]:
        """Return the client's arguments for a read with these options. ``at`` is resolved to a revision. The call's
        ``revision`` keeps its name, because it may be a file's own one, which the client then checks."""
        selected = {**self._view_read_options, **call_options.select(options, call_options.READ)}
        revision = await self.find_revision(selected.get("revision"), selected.get("at"))
        if "revision" not in selected:
            selected["at"] = revision
        return selected

    def _view(self) -> Self:
        """Return a copy for a single call. fsspec's bulk methods pass their options on for each file, but not when they
        look up paths or create directories, so the copy carries them. Only its coroutines may be used."""
        view: Any = object.__new__(type(self))
        view.__dict__ = dict(vars(self))
        view._view_listed = {}
        return cast("Self", view)

    def _listed_type(self, path: Any) -> str | None:
        found: str | None = (self._view_listed or {}).get(path, {}).get("type")
        return found

    def _sizes_for_batches(self, selected: Iterable[Any], options: Mapping[str, Any]) -> dict[str, int]:
        """Return the sizes of the small files that a view has listed, unless an option needs single requests."""
        if options.keys() - {"batch_size"} or "timeout" in self._view_read_options:
            return {}
        listed = self._view_listed or {}
        sizes = {path: listed[path]["size"] for path in selected if self._listed_type(path) == "file"}
        return {path: size for path, size in sizes.items() if size <= limits.INLINE_BYTES_MAX}

    async def _view_for_reading(self, options: dict[str, Any], sources: Any, *, recursive: bool) -> Self:
        """Move the read options from ``options`` to a view."""
        read = await self._read_options(options)
        if recursive and "revision" in read and isinstance(sources, str | os.PathLike):
            await self._exists(os.fspath(sources), **read)  # raises if that is a file, and the revision is ambiguous
            read = as_point_in_time(read)  # it is not the own revision of each file below
        view = self._view()
        view._view_read_options = read
        for name in call_options.READ:
            options.pop(name, None)
        return view

    def _hold_sources(self, sources: Any) -> ReadHolds:
        """Hold what a view reads from these paths or patterns, if it reads at a fixed revision."""
        holds = self._client._new_holds()
        revision = as_point_in_time(self._view_read_options).get("at")
        if revision is None or isinstance(sources, Iterator):  # the call itself must consume an iterator
            return holds
        tops = set()
        for source in [sources] if isinstance(sources, (str, os.PathLike)) else sources:
            top = self._strip_protocol(source)
            while has_magic(top):
                top = posixpath.dirname(top)
            with contextlib.suppress(InvalidPath):  # reading it reports that
                tops.add(paths.normalize(top))
        holds.add_all(tops, revision)
        return holds

    # Point-in-time reads

    async def find_revision(
        self, revision: StoreRevision | None = None, at: Moment | None = None
    ) -> StoreRevision | None:
        """Return the revision at which a call with these arguments reads, or None for the current state. Without
        arguments, the filesystem's own options apply."""
        reject_revision_with_at(revision, at)
        if at is not None:
            return await find_revision_at(self._client, at, None)
        if revision is not None or self._point_in_time is None:
            return revision
        return await self._find_own_revision(self._client)

    async def _find_own_revision(self, client: AsyncClient) -> StoreRevision:
        assert self._point_in_time is not None
        found = await find_revision_at(client, self._point_in_time, None, now=self._created_at)
        if not isinstance(self._point_in_time, int):  # a concurrent call may be first
            self._point_in_time = found
        return StoreRevision(self._point_in_time)

    def _require_writable(self) -> None:
        if self._point_in_time is not None:
            raise Forbidden("a filesystem with the option `at` or `revision` is read-only", outcome="not_applied")

    # Paths

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        stripped = paths.ROOT + _strip_scheme_and_host(path).strip("/")
        return urls.DirectoryPath(stripped) if urls.names_directory(path) else stripped

    def _strip_target(self, path: Any) -> str:
        """Like ``_strip_protocol``, but keep a trailing slash, so that the client never creates a file there."""
        stripped: str = self._strip_protocol(path)
        return paths.join(stripped, "") if urls.names_directory(path) else stripped

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, str]:
        host = urls.host_of(path)
        return {"host": host} if host else {}

    def unstrip_protocol(self, name: str) -> str:
        return f"{SCHEME}{self.host or ''}{self._strip_protocol(name)}"

    # Metadata and listings

    async def _info(
        self, path: str, revision: StoreRevision | None = None, at: Moment | None = None, **options: Any
    ) -> dict[str, Any]:
        if self._view_listed and path in self._view_listed:
            return dict(self._view_listed[path])
        read = await self._read_options(options | {"revision": revision, "at": at})
        with _invalid_path_as_not_found():
            return _entry_to_info(await self._client.stat(self._strip_protocol(path), **read))

    async def _exists(self, path: str, **options: Any) -> bool:
        return await self._entry_type_or_none(path, **options) is not None

    lexists = wrap_blocking(sync_wrapper(_exists))  # fsspec's version drops the options

    async def _isfile(self, path: str, **options: Any) -> bool:
        return await self._entry_type_or_none(path, **options) == "file"

    async def _isdir(self, path: str, **options: Any) -> bool:
        return await self._entry_type_or_none(path, **options) == "directory"

    async def _entry_type_or_none(self, path: str, **options: Any) -> str | None:
        """Return the type of an entry, or None if it does not exist. Unlike fsspec, raise if no server responds."""
        try:
            found: str = (await self._info(path, **options))["type"]
        except _NOT_FOUND_ERRORS:
            return None
        return found

    async def _ls(
        self,
        path: str,
        detail: bool = True,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        **options: Any,
    ) -> list[Any]:
        path = self._strip_protocol(path)
        read = await self._read_options(options | {"revision": revision, "at": at})
        try:
            with _invalid_path_as_not_found():
                found = [_entry_to_info(entry) async for entry in self._client.list(path, **read)]
        except NotADirectory:
            found = [await self._info(path, **read)]
        return found if detail else [info["name"] for info in found]

    async def _walk(
        self,
        path: str,
        maxdepth: int | None = None,
        topdown: bool = True,
        on_error: Any = "omit",
        revision: StoreRevision | None = None,
        detail: bool = False,
        at: Moment | None = None,
        **options: Any,
    ) -> AsyncIterator[Any]:
        """Walk the tree at one revision. Unlike in fsspec, only "not found" errors may be suppressed."""
        if maxdepth is not None and maxdepth < 1:
            raise ValueError("maxdepth must be at least 1")
        read = as_point_in_time(await self._read_options(options | {"revision": revision, "at": at}))
        if "at" not in read:
            read["at"] = (await self._client.list_page(paths.ROOT, limit=1, **read)).revision
        path, found = self._strip_protocol(path), []
        try:
            found = await self._ls(path, **read)
        except OSError as error:
            if callable(on_error):
                on_error(error)
            elif on_error == "raise" or not isinstance(error, _NOT_FOUND_ERRORS):
                raise
        dirs: dict[str, Any] = {}
        files: dict[str, Any] = {}
        for info in found:  # walking a file yields the file itself, with an empty name
            name = "" if info["name"] == path else info["name"].rpartition("/")[2]
            (dirs if info["type"] == "directory" else files)[name] = info
        step: Any = (path, dirs, files) if detail else (path, list(dirs), list(files))
        with self._client._new_holds() as holds:
            if dirs:
                holds.add(path, read["at"])
            if topdown:
                yield step
            if maxdepth is None or maxdepth > 1:
                below = None if maxdepth is None else maxdepth - 1
                for name in step[1]:  # the caller may have removed names from this list
                    inner = f"{path.rstrip('/')}/{name}"
                    async for deeper in self._walk(inner, below, topdown, on_error, detail=detail, **read):
                        yield deeper
        if not topdown:
            yield step

    def walk(
        self, path: str, maxdepth: int | None = None, topdown: bool = True, on_error: Any = "omit", **options: Any
    ) -> Iterator[Any]:
        """The blocking version of ``_walk``. fsspec's own version silently skips unreadable directories."""
        steps = self._walk(path, maxdepth, topdown, on_error, **options)
        with contextlib.suppress(StopAsyncIteration):
            while True:
                yield sync(self.loop, steps.__anext__)

    async def _find(
        self,
        path: str,
        maxdepth: int | None = None,
        withdirs: bool = False,
        detail: bool = False,
        prefix: str = "",
        revision: StoreRevision | None = None,
        matching: str | None = None,
        at: Moment | None = None,
        on_error: Any = "omit",
        **options: Any,
    ) -> dict[str, Any] | list[str]:
        """Find entries as fsspec does, but at one revision and with few requests, regardless of the number of
        directories. Entries whose full paths do not match the pattern ``matching`` may be omitted."""
        if maxdepth is not None and maxdepth < 1:
            raise ValueError("maxdepth must be at least 1")
        path = self._strip_protocol(path)
        read = await self._read_options(options | {"revision": revision, "at": at})
        found: dict[str, Any] = {}
        try:
            top = await self._info(path, **read)
            if top["type"] == "file" or withdirs:
                found[path] = top
            if top["type"] == "directory":
                globs = [None] if maxdepth is None else ["/".join("*" * depth) for depth in range(1, maxdepth + 1)]
                if matching is not None and len(matching.encode()) <= limits.GLOB_BYTES_MAX:
                    globs = [matching.removeprefix(path.rstrip("/") + "/")]
                start = path.rstrip("/") + "/" + prefix
                async for entry in self._iter_matching(path, globs, read):
                    if (withdirs or entry.type == "file") and entry.path.startswith(start):
                        found[entry.path] = _entry_to_info(entry)
        except _NOT_FOUND_ERRORS as error:
            if callable(on_error):
                on_error(error)
            elif on_error == "raise":
                raise
        if self._view_listed is not None:
            self._view_listed.update(found)
        return {name: found[name] for name in sorted(found)} if detail else sorted(found)

    async def _du(self, path: str, total: bool = True, maxdepth: int | None = None, **options: Any) -> Any:
        found: Any = await self._find(path, maxdepth, detail=True, **options)
        sizes = {name: info["size"] for name, info in found.items()}
        return sum(sizes.values()) if total else sizes

    async def _iter_matching(
        self, path: str, globs: Iterable[str | None], read: dict[str, Any]
    ) -> AsyncIterator[Entry]:
        """Yield the entries below ``path`` that match one of the patterns, all at the same revision."""
        with self._client._new_holds() as holds:
            for glob in globs:
                async for page in iter_pages(self._client, path, recursive=True, glob=glob, **read):
                    for entry in page.entries:
                        yield entry
                    read = as_point_in_time(read) | {"at": page.revision}
                    holds.add(path, page.revision)

    # Reading

    async def _cat(
        self, path: Any, recursive: bool = False, on_error: str = "raise", batch_size: int | None = None, **options: Any
    ) -> Any:
        view = await self._view_for_reading(options, path, recursive=recursive)
        with view._hold_sources(path):
            if isinstance(path, str) and (recursive or has_magic(path)):
                with contextlib.suppress(FileNotFoundError):  # fsspec decides whether that is an error
                    found = await view._expand_path(path, recursive, withdirs=not recursive)
                    sizes = view._sizes_for_batches(found, options)
                    view._view_contents = await batches.read(self._client, sizes, view._view_read_options)
                    if found != [self._strip_protocol(path)]:
                        path = found
                    recursive = False
            return await super(RaftfsFileSystem, view)._cat(path, recursive, on_error, batch_size, **options)

    async def _get(
        self,
        rpath: Any,
        lpath: Any,
        recursive: bool = False,
        callback: Callback = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **options: Any,
    ) -> Any:
        view = await self._view_for_reading(options, rpath, recursive=recursive)
        with view._hold_sources(rpath):
            return await super(RaftfsFileSystem, view)._get(rpath, lpath, recursive, callback, maxdepth, **options)

    async def _get_small_files(
        self, sources: list[Any], targets: list[Any], callback: Callback, options: dict[str, Any]
    ) -> tuple[list[Any], list[Any], Callback]:
        sizes = self._sizes_for_batches(sources, options)
        if len(sizes) < 2:
            return sources, targets, callback
        places = dict(zip(sources, targets, strict=True))
        for path in sizes:
            _check_names_from_store(path, places[path])
        callback.set_size(len(sources))
        prepare = partial(_make_local_directory, metadata={})
        done = await batches.download(self._client, sizes, places, prepare, self._view_read_options, callback)
        left = [path for path in places if path not in done]
        return left, [places[path] for path in left], batches.CallbackForRest(callback)

    async def _cat_file(
        self,
        path: str,
        start: int | None = None,
        end: int | None = None,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        **options: Any,
    ) -> bytes:
        """Return the bytes of a file. ``start`` and ``end`` are as in a slice: negative ones count from the end."""
        if path in self._view_contents:
            return self._view_contents[path]
        path = self._strip_protocol(path)
        read = await self._read_options(options | {"revision": revision, "at": at})
        if (start or 0) < 0 or (end or 0) < 0:
            async with self._client.open(path, "rb", **read) as reader:
                first, stop, _step = slice(start, end).indices(reader.size)
                await reader.seek(first)
                return await reader.read(max(0, stop - first))
        first = start or 0
        try:
            return await self._client.read(path, start=first, stop=None if end is None else max(first, end), **read)
        except RangeNotSatisfiable:  # as with a slice, a range past the end is empty
            return b""

    async def _get_file(
        self,
        rpath: str,
        lpath: str | IO[bytes],
        callback: Callback = DEFAULT_CALLBACK,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        **options: Any,
    ) -> None:
        path = self._strip_protocol(rpath)
        read = await self._read_options(options | {"revision": revision, "at": at})
        if isinstance(lpath, (str, os.PathLike)):
            remote_spellings.require_local_destination(lpath)
            _check_names_from_store(path, os.fspath(lpath))
            await run_in_thread(_make_local_directory, Path(os.path.abspath(lpath)).parent, {})
            if self._listed_type(path) == "directory":
                os.makedirs(lpath, exist_ok=True)
                return
        try:
            await self._client.get(path, lpath, progress=_adapt_progress_callback(callback), **read)
        except IsADirectory:
            if not isinstance(lpath, (str, os.PathLike)):
                raise
            os.makedirs(lpath, exist_ok=True)

    async def _create_local_directories(self, infos: dict[str, Any]) -> None:
        for local, info in infos.items():
            _check_names_from_store(info["name"], local)
            if info["type"] == "directory":
                await run_in_thread(_make_local_directory, Path(local), info.get("metadata", {}))

    # Writing

    async def _create_stored_directories(self, sources: dict[str, str]) -> None:
        self._require_writable()
        restricted = {}
        for path, local in sources.items():
            if os.path.isdir(local) and (metadata := modes.metadata_for_directory(os.stat(local).st_mode)):
                restricted[self._strip_protocol(path)] = metadata
        running = RaftfsTransaction.current(self)
        if running is None:
            await create_directories(self._client, restricted, self._view_lease)
            return
        for path, metadata in restricted.items():
            if not await self._exists(path):
                running.changes.mkdir(path, parents=True, exist_ok=True)
                running.changes.set_metadata(path, metadata)

    async def _pipe_file(
        self, path: str, value: bytes, mode: Literal["overwrite", "create"] = "overwrite", **options: Any
    ) -> None:
        selected = call_options.select_for_write(mode, options, call_options.WRITE)
        reject_write_before_removal(self, self._strip_protocol(path))
        await self._apply_or_add_to_transaction("write", self._strip_target(path), value, **selected)

    async def _put(
        self,
        lpath: Any,
        rpath: Any,
        recursive: bool = False,
        callback: Callback = DEFAULT_CALLBACK,
        batch_size: int | None = None,
        maxdepth: int | None = None,
        mode: Literal["overwrite", "create"] = "overwrite",
        follow_links: bool = False,
        **options: Any,
    ) -> Any:
        """Check the options before any directory is created, and create the directories under the lease too."""
        selected = call_options.select_for_write(mode, options, call_options.PUT)
        running = RaftfsTransaction.current(self)
        if running is None:
            fs = self._view()
            fs._view_lease = selected.get("lease")
        else:
            fs = self
            selected = running.take_options(selected)
        put = super(RaftfsFileSystem, fs)._put
        return await put(lpath, rpath, recursive, callback, batch_size, maxdepth, follow_links=follow_links, **selected)

    async def _put_small_files(
        self, sources: list[Any], targets: list[Any], callback: Callback, options: dict[str, Any]
    ) -> tuple[list[Any], list[Any], Callback]:
        if len(sources) < 2 or options != {"parents": True} or self._intrans:
            return sources, targets, callback
        self._require_writable()
        names = [self._strip_target(target) for target in targets]
        directories = {source for source in sources if os.path.isdir(source)}
        callback.set_size(sum(source not in directories for source in sources))
        by_name = {name: source for name, source in zip(names, sources, strict=True) if _is_normal_file_path(name)}
        sent = await batches.upload(self._client, by_name, callback)
        parents = {paths.split(path)[0] for path in sent}
        created = parents.union(*map(paths.ancestors, parents))
        left = [
            number
            for number, name in enumerate(names)
            if name not in (created if sources[number] in directories else sent)
        ]
        return [sources[one] for one in left], [targets[one] for one in left], batches.CallbackForRest(callback)

    async def _put_file(
        self,
        lpath: str,
        rpath: str,
        mode: Literal["overwrite", "create"] = "overwrite",
        callback: Callback = DEFAULT_CALLBACK,
        **options: Any,
    ) -> None:
        selected = call_options.select_for_write(mode, options, call_options.PUT)
        if os.path.isdir(lpath):
            await self._makedirs(rpath, exist_ok=True, lease=selected.get("lease"))
            return
        reject_write_before_removal(self, self._strip_protocol(rpath))
        if not self._intrans:
            selected["progress"] = _adapt_progress_callback(callback)
        await self._apply_or_add_to_transaction("put", lpath, self._strip_target(rpath), **selected)

    async def _mkdir(
        self, path: str, create_parents: bool = True, *, exist_ok: bool = False, mode: int = 0o777, **options: Any
    ) -> None:
        """Create a directory. A restrictive ``mode`` is stored, as for an uploaded one."""
        selected = call_options.select(options, call_options.CHANGE)
        path = self._strip_protocol(path)
        reject_write_before_removal(self, path)
        metadata = modes.metadata_for_new_directory(mode)
        if not metadata or (exist_ok and await self._will_be_directory(path)):
            await self._apply_or_add_to_transaction(
                "mkdir", path, parents=create_parents, exist_ok=exist_ok, **selected
            )
            return
        self._require_writable()
        running = RaftfsTransaction.current(self)
        if running is None:
            changes = Transaction()
        else:
            running.take_options(selected)
            changes = running.changes
        changes.mkdir(path, parents=create_parents, exist_ok=exist_ok)
        changes.set_metadata(path, metadata)
        if running is None:
            await self._client._commit(changes, **selected)

    async def _makedirs(self, path: str, exist_ok: bool = False, **options: Any) -> None:
        options.setdefault("lease", self._view_lease)
        if self._strip_protocol(path) != paths.ROOT or not exist_ok:
            await self._mkdir(path, exist_ok=exist_ok, **options)

    async def _rmdir(self, path: str, **options: Any) -> None:
        selected = call_options.select(options, call_options.CHANGE)
        await self._apply_or_add_to_transaction("rmdir", self._strip_protocol(path), **selected)

    async def _rm_file(self, path: str, **options: Any) -> None:
        selected = call_options.select(options, call_options.REMOVE)
        _reject_empty_components(path)
        await self._apply_or_add_to_transaction("remove", self._strip_protocol(path), **selected)

    async def _rm(
        self,
        path: str | list[str],
        recursive: bool = False,
        batch_size: int | None = None,
        maxdepth: int | None = None,
        **options: Any,
    ) -> None:
        """Remove each path atomically, including its contents. With ``maxdepth``, remove entries one at a time."""
        self._require_writable()
        _reject_empty_components(path)
        selected = call_options.select(options, call_options.REMOVE if maxdepth is None else call_options.CHANGE)
        try:
            found = await self._expand_path(path, recursive=recursive and maxdepth is not None, maxdepth=maxdepth)
        except FileNotFoundError:
            if selected.get("missing_ok"):
                return
            raise
        if maxdepth is None:
            await self._remove_each(_outermost_paths(found) if recursive else found, recursive, selected)
            return
        if self._intrans:
            raise ValueError(
                "rm with maxdepth cannot be part of a transaction, because it reads the tree while deleting"
            )
        for one in reversed(found):
            try:
                await self._client.remove(one, **selected)
            except IsADirectory:
                with contextlib.suppress(DirectoryNotEmpty):
                    await self._client.rmdir(one, **selected)

    async def _remove_each(self, found: list[str], recursive: bool, options: dict[str, Any]) -> None:
        if not self._intrans and options.keys() <= {"lease", "missing_ok"}:
            removals = [(path, file_removal(path)) for path in found]
            found = [found[number] for number in await try_in_batches(self._client, removals, options.get("lease"))]
        deferred = DeferredErrors()

        async def remove(path: str) -> None:
            await deferred.run(
                path, partial(self._apply_or_add_to_transaction, "remove", path, recursive=recursive, **options)
            )

        await for_each(found, remove, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
        deferred.raise_first()

    async def _copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        on_error: str | None = None,
        maxdepth: int | None = None,
        batch_size: int | None = None,
        **options: Any,
    ) -> None:
        """Copy a new directory in one step, and other files in batches. fsspec copies what those leave."""
        selected = call_options.select(options, call_options.COPY)
        if not self._intrans and selected.keys() <= {"lease"}:
            self._require_writable()
            lease = selected.get("lease")
            if recursive and maxdepth is None and await self._try_copy_directory(path1, path2, lease):
                return
            view = self._view()
            view._view_copies = []
            await super(RaftfsFileSystem, view)._copy(path1, path2, recursive, on_error, maxdepth)
            pairs = view._view_copies
            copies = [(str(source), partial(view._add_copy, source, target)) for source, target in pairs]
            left = [pairs[number] for number in await try_in_batches(self._client, copies, lease)]
            path1 = [source for source, _ in left]
            path2 = [target for _, target in left]
        await super()._copy(path1, path2, recursive, on_error, maxdepth, batch_size, **options)

    async def _try_copy_directory(self, path1: Any, path2: Any, lease: HeldLease | None) -> bool:
        """Return False if ``path1`` is no directory, or if its copy exists or is too large for one step."""
        path1 = stringify_path(path1)
        path2 = stringify_path(path2)
        if not isinstance(path1, str) or not isinstance(path2, str) or has_magic(path1) or not await self._isdir(path1):
            return False
        source = self._strip_protocol(path1)
        target = self._strip_protocol(path2)
        if not trailing_sep(path1) and (trailing_sep(path2) or await self._isdir(path2)):
            target = paths.join(target, paths.split(source)[1])
        try:
            await self._client.copy(source, target, parents=True, lease=lease)
        except RaftfsError as error:
            if not is_batch_rejection(error):
                raise
            return False
        return True

    def _add_copy(self, path1: str, path2: str, changes: Transaction) -> None:
        source = self._strip_protocol(path1)
        target = self._strip_target(path2)
        if self._listed_type(source) == "directory":
            changes.mkdir(target, parents=True, exist_ok=True)
        else:
            target = paths.into_directory(target, paths.split(source)[1])
            copy_and_move.file_change("copy", source, target, replace=True)(changes)

    async def _cp_file(self, path1: str, path2: str, **options: Any) -> None:
        if self._view_copies is not None:
            self._view_copies.append((path1, path2))
            return
        selected = call_options.select(options, call_options.COPY)
        source = self._strip_protocol(path1)
        target = self._strip_target(path2)
        if not await self._isdir(source):
            await self._replace("copy", source, target, **selected)
        elif "if_match" in selected:
            raise ValueError(f"if_match needs a file, because a directory such as {source} is copied entry by entry")
        else:
            await self._makedirs(target, exist_ok=True, lease=selected.get("lease"))

    async def _mv(
        self, path1: Any, path2: Any, recursive: bool | None = None, maxdepth: int | None = None, **options: Any
    ) -> None:
        """Move each file or directory atomically, even without ``recursive``, as on a local disk. If ``path2`` is a
        directory, move into it. A file replaces a file, but a directory that has entries is never replaced."""
        selected = call_options.select(options, call_options.MOVE)
        _reject_empty_components(path1)
        path1 = stringify_path(path1)
        path2 = stringify_path(path2)
        if not isinstance(path2, str):
            sources = await self._expand_path(path1) if isinstance(path1, str) else path1
            moves = list(zip(sources, map(stringify_path, path2), strict=True))
        elif isinstance(path1, str) and await self.is_literal_path(path1):
            moves = [(path1, path2)]
        else:
            moves = [(source, f"{path2}/") for source in await self._expand_path(path1)]
        if maxdepth is not None:
            for source, _ in moves:
                if await self._will_be_directory(source):
                    raise ValueError(f"mv moves all of {source}, so it cannot apply maxdepth: use copy and rm")
        resolved = [await self._resolve_move(source, target) for source, target in dict.fromkeys(moves)]
        copy_and_move.check_moves(resolved)
        await self._move_each([(source, target) for source, target in resolved if source != target], selected)

    async def _move_each(self, moves: list[tuple[str, str]], options: dict[str, Any]) -> None:
        if moves:
            self._require_writable()
        sources = {source for source, _ in moves}
        # A batch checks the types of its sources only at its start, so it must not move a path twice.
        can_batch = not self._intrans and options.keys() <= {"lease"} and len(sources) == len(moves)
        # After a failure, a later move must not overwrite the source that has stayed.
        are_independent = not self._intrans and sources.isdisjoint(target for _, target in moves)
        deferred = DeferredErrors()
        changes = []
        for source, target in moves:
            add = copy_and_move.file_change("rename", source, target, replace=True) if can_batch else None
            change = Change(source, partial(self._replace, "rename", source, target, **options), add, None)
            changes.append(deferred.guard(change) if are_independent else change)
        async for _ in apply_in_order(self._client, changes, options.get("lease")):
            pass
        deferred.raise_first()

    async def _mv_file(self, path1: str, path2: str, **options: Any) -> None:
        """fsspec's version copies and removes, which deletes a file that is moved to its own path."""
        selected = call_options.select(options, call_options.MOVE)
        await self._replace("rename", self._strip_protocol(path1), self._strip_target(path2), **selected)

    async def _resolve_move(self, path1: str, path2: str) -> tuple[str, str]:
        """Return the paths of a source before and after ``mv``."""
        source = self._strip_protocol(path1)
        target = self._strip_protocol(path2)
        if source != target and (urls.names_directory(path2) or await self._will_be_directory(target)):
            target = paths.join(target, paths.split(source)[1])
        return source, target

    async def _will_be_directory(self, path: str) -> bool:
        return await self._pending_type(path) == "directory"

    async def _pending_type(self, path: str) -> str | None:
        """Like ``_entry_type_or_none``, but after the pending changes of the current transaction."""
        running = RaftfsTransaction.current(self)
        if running is None:
            return await self._entry_type_or_none(path)
        return (await copy_and_move.find_pending(self._client, running.changes, self._strip_protocol(path))).type

    async def _replace(self, call: copy_and_move.Call, source: str, target: str, **options: Any) -> None:
        self._require_writable()
        reject_write_before_removal(self, target)
        running = RaftfsTransaction.current(self)
        if running is None:
            await copy_and_move.apply(self._client, call, source, target, **options)
        else:
            await copy_and_move.add(
                self._client, running.changes, call, source, target, **running.take_options(options)
            )

    mv = wrap_blocking(sync_wrapper(_mv))
    rmdir = wrap_blocking(sync_wrapper(_rmdir))

    def touch(self, path: str, truncate: bool = True, **options: Any) -> None:
        """Create an empty file, or empty an existing one. With ``truncate=False``, an existing file raises
        NotImplementedError, as the store cannot change its modification time without changing the file."""
        if not truncate and self.exists(path):
            raise NotImplementedError(
                f"{path} already exists, and its modification time cannot be updated without changing the file"
            )
        self.pipe_file(path, b"", mode="overwrite" if truncate else "create", **options)

    # Open files

    def open(
        self,
        path: str,
        mode: str = "rb",
        block_size: int | str | None = None,
        cache_options: dict[str, Any] | None = None,
        compression: str | None = None,
        **options: Any,
    ) -> Any:
        """Open a file as in Python and fsspec. Written data becomes visible when the file is closed, unless an
        exception is unwinding then. It takes the options of the client's ``open``, such as ``revision``,
        ``at``, ``if_match``, ``lease``, ``content_type`` and ``metadata``."""
        text = {name: options.pop(name, None) for name in ("encoding", "errors", "newline")}
        # Libraries pass their text options in binary modes too, which fsspec's other filesystems accept.
        parsed = FileMode(mode, options.pop("buffering", -1), **({} if "b" in mode else text))
        compression = get_compression(self._strip_protocol(path), compression)
        if parsed.kind == "r":
            file = super().open(path, "rb", block_size, cache_options, compression, **options)
        else:
            paths.reject_trailing_slash(self._strip_target(path))
            binary_mode = parsed.kind + ("b+" if parsed.is_read_write else "b")
            file = super().open(path, binary_mode, block_size, cache_options, **options)
            if compression is not None:
                file = CompressedFile(compr[compression], file)
        if parsed.is_binary:
            return file
        file = io.TextIOWrapper(file, **parsed.text_options) if parsed.kind == "r" else TextFile(file, parsed)
        file.mode = mode  # type: ignore[misc]
        return file

    def _open(
        self,
        path: str,
        mode: str = "rb",
        block_size: int | None = None,
        autocommit: bool = True,
        cache_options: dict[str, Any] | None = None,
        **options: Any,
    ) -> RaftfsFile:
        if mode == "rb" and block_size is None and cache_options is None and "cache_type" not in options:
            return DefaultReader(self, path, **options)
        return RaftfsFile(self, path, mode, block_size, autocommit, cache_options=cache_options, **options)

    async def open_async(
        self,
        path: str,
        mode: str = "rb",
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        **options: Any,
    ) -> AsyncReader | AsyncWriter | TransactionFile:
        """Open a file for reading or writing bytes with ``await``."""
        kind = parse_mode(mode)
        if "b" not in mode:
            raise ValueError(
                f"mode must be one of rb wb xb ab, not {mode!r}: fsspec does not support asynchronous text files"
            )
        if kind != "r":
            paths.reject_trailing_slash(self._strip_target(path))
        path = self._strip_protocol(path)
        options |= {"revision": revision, "at": at}
        if kind == "r":
            return await self._client._start_reading(path, **await self._read_options(options))
        self._require_writable()
        reject_write_before_removal(self, path)
        selected = call_options.select(options, call_options.WRITE | {"offset"})
        selected = check_write_options(kind, {"parents": True} | selected)
        running = RaftfsTransaction.current(self)
        if running is None:
            if kind == "w" and selected == {"parents": True}:  # it has no condition that is worth a request now
                return self._client._new_writer(paths.normalize_file_target(path), selected)
            return await self._client._start_writing(path, kind, **selected)
        if kind == "a" and "content_type" in selected:
            raise ValueError("content_type cannot be used with mode 'a' in a transaction: create the file first")
        position = 0
        if kind != "w":  # "w" is not checked now, because the path may change before the commit
            position = (await self._client._start_writing(path, kind, parents=True)).tell()
        selected = running.take_options(selected)
        return TransactionFile(running, path, kind, position, BufferedUpload(self._client._transport, path), selected)

    # Versions

    def checksum(self, path: str) -> int:
        """Return the revision at which the file's content last changed. An equal number means equal content."""
        return int(self.info(path)["contents_revision"])

    def ukey(self, path: str) -> str:
        """Return a string that stays the same as long as the file's content does."""
        return f"r{self.checksum(path)}"

    def created(self, path: str) -> datetime:
        return datetime.fromtimestamp(self.info(path)["created"], UTC)

    def modified(self, path: str) -> datetime:
        return datetime.fromtimestamp(self.info(path)["mtime"], UTC)


def _strip_own_url(kind: type[RaftfsFileSystem], host: str | None, options: Options, path: Any) -> Any:
    """Strip the protocol, but reject the URL of another cluster, whose path means a file there."""
    for one in path if isinstance(path, list) else [path]:
        named = urls.host_of(stringify_path(one))
        if named and named not in (host, options.connection):
            urls.require_same_cluster(named, options)
    stripped = kind._strip_protocol(path)
    return [str(one) for one in stripped] if isinstance(path, list) else str(stripped)  # no ``DirectoryPath``


def _is_normal_file_path(path: str) -> bool:
    with contextlib.suppress(InvalidPath):
        return paths.normalize(path) == path
    return False


def _make_local_directory(path: Path, metadata: dict[str, str]) -> None:
    stored_links.reject_created_links(path)
    durability.make_directories(path, modes.for_new_directory(metadata))


def _check_names_from_store(path: str, local: str) -> None:
    """Raise InvalidPath if fsspec has copied a name from ``path`` to the end of ``local`` that is invalid there."""
    for name, local_name in zip(reversed(paths.components(path)), reversed(local.split("/")), strict=False):
        if name != local_name:  # chosen by the caller
            break
        windows_paths.require_valid_name(name)


def _strip_scheme_and_host(path: Any) -> str:
    text: str = stringify_path(path).removeprefix("raftfs::")
    return "".join(text.removeprefix(SCHEME).partition("/")[1:]) if text.startswith(SCHEME) else text


def _reject_empty_components(given: Any) -> None:
    """Raise InvalidPath if a path to remove or move has an empty component. If ``name`` is accidentally empty,
    ``/users/{name}/`` would otherwise mean all users, and ``/{name}/*`` everything."""
    for text in map(_strip_scheme_and_host, [given] if isinstance(given, (str, os.PathLike)) else given):
        if text.endswith("//") or ("//" in text and has_magic(text)):
            raise InvalidPath(f"path {text!r} has an empty component (two slashes in a row)")


def _entry_to_info(entry: Entry) -> dict[str, Any]:
    """Convert an entry to an fsspec info dictionary. Times are in seconds since the Unix epoch, as for local files."""
    return {
        "name": entry.path,
        "size": entry.size,
        "type": entry.type,
        "revision": entry.revision,
        "contents_revision": entry.contents_revision,
        "created": entry.created_ms / 1000 or _IMPORT_TIME_S,
        "mtime": entry.last_modified_ms / 1000 or _IMPORT_TIME_S,
        "content_type": entry.content_type,
        "metadata": entry.metadata,
    }


def _outermost_paths(found: Iterable[str]) -> list[str]:
    tops: list[str] = []
    for path in sorted(found, key=paths.components):
        if not tops or not paths.is_inside(path, tops[-1]):
            tops.append(path)
    return tops


@contextlib.contextmanager
def _invalid_path_as_not_found() -> Iterator[None]:
    try:
        yield
    except InvalidPath as error:
        raise NotFound(error.detail) from None


def _adapt_progress_callback(callback: Callback) -> Callable[[Progress], None]:
    def report(now: Progress) -> None:
        if callback.size != now.total_bytes:
            callback.set_size(now.total_bytes)
        callback.absolute_update(now.done_bytes)

    return report
