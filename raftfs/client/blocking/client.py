"""``Client`` and ``connect``: blocking wrappers that run the methods of ``AsyncClient`` on a background thread."""

import inspect
import io
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial, wraps
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Literal,
    Self,
    TypeAlias,
    Unpack,
    cast,
    get_args,
    overload,
)

from raftfs import limits, models
from raftfs.client import api
from raftfs.client.api.file_objects.open_options import OpenOptions, ReadOptions, WriteOptions, select_options
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.namespace import Blocking, Namespace, bind, coroutine_methods
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.update_queue import allowing_nested_updates
from raftfs.client.argument_types import blame_argument
from raftfs.client.async_client import AsyncClient
from raftfs.client.blocking.arguments import ArgumentPreparer
from raftfs.client.blocking.iterators import BlockingIterator, Watch
from raftfs.client.blocking.log_relay import LOG_RELAY
from raftfs.client.blocking.runtime import ClientRuntime
from raftfs.client.callbacks import CallbackRelay
from raftfs.client.finalizers import Finalizer
from raftfs.client.iterators import BatchIterator
from raftfs.client.namespaces import Namespaces
from raftfs.client.options import Configured
from raftfs.client.signatures import call_with_usage_hint, copy_signature, listing_arguments, needing_with
from raftfs.common.fork_hooks import after_fork, notice_fork
from raftfs.common.native_threads import native_reentrant_lock
from raftfs.common.paths import StorePath
from raftfs.common.redaction import redact_arguments, redact_keywords, secret_positions
from raftfs.common.revisions import StoreRevision
from raftfs.models.base import _Page
lazy from raftfs.client.api.file_objects.open_files import BinaryMode, TextMode
lazy from raftfs.client.blocking.open_files import RawWriter, ReadWriteFile, WritableFile, WritableTextFile
lazy from raftfs.client.blocking.reader import RawReader, ReadableFile, ReadableTextFile, TextFileBuffer
lazy from raftfs.client.blocking.standard_io import FileMode
lazy from raftfs.common import name_hints

ReadWriteMode: TypeAlias = Literal["w+b", "wb+", "x+b", "xb+"]
ReadWriteTextMode: TypeAlias = Literal["w+", "x+"]


def blocking_method[**P, T](
    call: Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Client, P], T]:
    """Wrap a coroutine method of ``AsyncClient`` as a blocking method with the same signature and docstring."""

    def run(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        if secrets:
            args = redact_arguments(secrets, args, kwargs)
        values = list(args)
        relay = preparer.prepare(values, kwargs)
        method: Callable[..., Coroutine[Any, Any, T]] = call
        try:
            result = client._run_on_loop(lambda c: call_with_usage_hint(method, c, *values, **kwargs), relay)
        except (AttributeError, TypeError) as error:
            blame_argument(error, call, args, kwargs)
            raise
        if isinstance(result, _Page):
            result._make_blocking(client._run_on_loop)
        return result

    # Not functools.wraps: frameworks would follow __wrapped__, take this for a coroutine function and await it.
    run.__name__, run.__qualname__ = call.__name__, f"Client.{call.__name__}"
    copy_signature(run, call)
    secrets = secret_positions(call)
    preparer = ArgumentPreparer(inspect.signature(run))
    return run


def iterator_method[**P, T](
    call: Callable[Concatenate[AsyncClient, P], AsyncIterator[T]], *, is_eager: bool = False
) -> Callable[Concatenate[Client, P], Iterator[T]]:
    """Wrap an ``AsyncClient`` iterator method as a blocking one. ``is_eager``: fetch the first batch during the call,
    so that errors are raised there."""

    def run(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        source = call_with_usage_hint(call, client._get_runtime().client, *args, **kwargs)
        iterator = BlockingIterator(client._run_on_loop, cast("BatchIterator[T]", source))
        if is_eager:
            iterator._fetch()
        return iterator

    run.__name__, run.__qualname__ = call.__name__, f"Client.{call.__name__}"
    (item,) = get_args(inspect.signature(call).return_annotation)
    copy_signature(run, call, Iterator[item])  # type: ignore[valid-type]
    return run


@cache
def blocking_namespace(namespace: type[Namespace[Any]]) -> type[Namespace[Any]]:
    """Return the subclass of a namespace that ``Client`` uses, in which each coroutine method is a blocking one."""
    attributes: dict[str, Any] = {
        "__doc__": namespace.__doc__,
        "__module__": namespace.__module__,
        "__reduce__": lambda self: (bind, (namespace, self._client)),
        "__slots__": (),
        "_namespace_class": staticmethod(blocking_namespace),
        "_run_on_loop": property(lambda self: self._client._run_on_loop),
    }
    for name, method in coroutine_methods(namespace).items():
        blocking = blocking_method(_on_async_client(namespace, inspect.unwrap(method)))
        blocking.__qualname__ = method.__qualname__
        attributes[name] = blocking
    return type(namespace.__name__, (namespace,), attributes)


def _on_async_client(namespace: type[Namespace[Any]], method: Callable[..., Any]) -> Callable[..., Any]:
    """Make a method of a namespace callable like one of ``AsyncClient``."""

    @wraps(method)
    def start(client: AsyncClient, /, *args: Any, **kwargs: Any) -> Any:
        return method(namespace(client), *args, **kwargs)

    return start


def with_docstring_of[C: Callable[..., Any]](original: Callable[..., Any]) -> Callable[[C], C]:
    def decorate(call: C) -> C:
        call.__doc__ = original.__doc__
        return call

    return decorate


_lock = native_reentrant_lock()  # held while a client starts or is closed, which a signal handler may interrupt
_clients: weakref.WeakSet[Client] = weakref.WeakSet()  # clients that have been started


class Client(Configured, Namespaces, Blocking):
    __doc__ = (AsyncClient.__doc__ or "").replace(
        "Calls may run concurrently.", "The client is thread-safe. Use it in a ``with`` block, or call ``close``."
    )

    _closed = False
    _is_copy = False
    _runtime: ClientRuntime | None = None
    _finalizer: Finalizer | None = None

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            return name_hints.reject_or_delegate(Client, self, name, name_hints.CLIENT)

    def close(self) -> None:
        """Close all connections. Calls on a closed client raise RuntimeError; closing it again has no effect."""
        notice_fork()
        with _lock:
            runtime = self._runtime
            self._closed = True
            self._runtime = None
        try:
            if runtime is not None:
                runtime.stop()
        finally:
            if self._finalizer is not None:
                self._finalizer.run()  # completes a stop that Ctrl-C has interrupted

    def __reduce__(self) -> tuple[Any, ...]:
        return (*super().__reduce__(), {"_is_copy": True})

    def __enter__(self) -> Self:
        self._get_runtime()
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def _get_runtime(self) -> ClientRuntime:
        """Return the runtime, starting it on first use: a client that was only created or unpickled has no thread."""
        notice_fork()
        if (runtime := self._runtime) is not None:
            return runtime
        LOG_RELAY.install()
        with _lock:
            if self._closed:
                raise RuntimeError("this raftfs client is closed; connect again")
            if self._runtime is None:
                _clients.add(self)
                self._runtime = self._start_runtime()
            return self._runtime

    def _start_runtime(self) -> ClientRuntime:
        runtime = ClientRuntime()
        self._finalizer = Finalizer(self, runtime.stop)  # first, so that Ctrl-C leaves no thread without an owner
        try:
            runtime.start(self.options, is_shared=self._is_copy)
        except BaseException:
            self._finalizer.run()
            raise
        return runtime

    def _run_on_loop[T](
        self, call: Callable[[AsyncClient], Coroutine[Any, Any, T]], relay: CallbackRelay | None = None
    ) -> T:
        runtime = self._get_runtime()
        return runtime.run(call(runtime.client), relay)

    @staticmethod
    def _namespace_class(namespace: type[Namespace[Any]]) -> type[Namespace[Any]]:
        return blocking_namespace(cast(type, namespace))  # mypy doubts that this class is hashable

    read = blocking_method(AsyncClient.read)
    stat = blocking_method(AsyncClient.stat)
    exists = blocking_method(AsyncClient.exists)
    isdir = blocking_method(AsyncClient.isdir)
    isfile = blocking_method(AsyncClient.isfile)
    read_text = blocking_method(AsyncClient.read_text)
    read_with_stat = blocking_method(AsyncClient.read_with_stat)
    update = allowing_nested_updates(blocking_method(AsyncClient.update))
    write = blocking_method(AsyncClient.write)
    write_text = blocking_method(AsyncClient.write_text)
    append = blocking_method(AsyncClient.append)
    mkdir = blocking_method(AsyncClient.mkdir)
    rmdir = blocking_method(AsyncClient.rmdir)
    remove = blocking_method(AsyncClient.remove)
    rename = blocking_method(AsyncClient.rename)
    copy = blocking_method(AsyncClient.copy)
    compose = blocking_method(AsyncClient.compose)
    set_metadata = blocking_method(AsyncClient.set_metadata)

    put = blocking_method(AsyncClient.put)
    get = blocking_method(AsyncClient.get)
    put_tree = blocking_method(AsyncClient.put_tree)
    get_tree = blocking_method(AsyncClient.get_tree)

    list_page = blocking_method(AsyncClient.list_page)
    diff = blocking_method(AsyncClient.diff)
    revision = blocking_method(AsyncClient.revision)

    list = iterator_method(AsyncClient.list, is_eager=True)
    glob = iterator_method(AsyncClient.glob)
    walk = iterator_method(AsyncClient.walk)

    @listing_arguments
    @with_docstring_of(AsyncClient.watch)
    def watch(
        self,
        path: StorePath = "/",
        *,
        since: StoreRevision | models.Bookmark | None = None,
        timeout: float | None = None,
    ) -> Watch:
        return Watch(self._run_on_loop, self._get_runtime().client.watch(path, since=since, timeout=timeout))

    @overload
    def open(
        self, path: StorePath, mode: Literal["rb"], buffering: int = ..., **options: Unpack[ReadOptions]
    ) -> ReadableFile: ...
    @overload
    def open(
        self,
        path: StorePath,
        mode: Literal["wb", "xb", "ab"],
        buffering: int = ...,
        *,
        seekable: bool | None = ...,
        **options: Unpack[WriteOptions],
    ) -> WritableFile: ...
    @overload
    def open(
        self, path: StorePath, mode: ReadWriteMode, buffering: int = ..., **options: Unpack[WriteOptions]
    ) -> ReadWriteFile: ...
    @overload
    def open(
        self,
        path: StorePath,
        mode: Literal["r", "rt"] = ...,
        buffering: int = ...,
        *,
        encoding: str | None = ...,
        errors: str | None = ...,
        newline: str | None = ...,
        **options: Unpack[ReadOptions],
    ) -> ReadableTextFile: ...
    @overload
    def open(
        self,
        path: StorePath,
        mode: Literal["w", "wt", "x", "xt", "a", "at", "w+", "x+"],
        buffering: int = ...,
        *,
        encoding: str | None = ...,
        errors: str | None = ...,
        newline: str | None = ...,
        seekable: bool | None = ...,
        **options: Unpack[WriteOptions],
    ) -> WritableTextFile: ...

    @with_docstring_of(AsyncClient.open)
    def open(
        self,
        path: StorePath,
        mode: BinaryMode | TextMode | ReadWriteMode | ReadWriteTextMode = "r",
        buffering: int = -1,
        *,
        encoding: str | None = "utf-8",
        errors: str | None = "strict",
        newline: str | None = None,
        seekable: bool | None = None,
        **options: Unpack[OpenOptions],
    ) -> io.BufferedReader | WritableFile | ReadWriteFile | io.TextIOWrapper:
        parsed = FileMode(mode, buffering, encoding, errors, newline)
        selected = select_options(parsed.kind, options)
        if parsed.kind == "r":
            return self._open_for_reading(path, parsed, selected)
        raw = self._open_raw_writer(path, parsed, seekable, selected)
        file = ReadWriteFile(raw, buffering) if parsed.is_read_write else WritableFile(raw, buffering)
        return file if parsed.is_binary else WritableTextFile(file, parsed)

    def _open_for_reading(
        self, path: StorePath, mode: FileMode, options: dict[str, Any]
    ) -> ReadableFile | ReadableTextFile:
        reader = self._run_on_loop(lambda c: c._start_reading(path, **options))
        raw = RawReader(self._get_runtime, reader, str(path))
        buffer_bytes = max(mode.buffering, limits.CLIENT_SEEK_BYTES)
        if mode.is_binary:
            return ReadableFile(raw, buffer_bytes)
        return ReadableTextFile(TextFileBuffer(raw, buffer_bytes), mode)

    def _open_raw_writer(
        self, path: StorePath, mode: FileMode, seekable: bool | None, options: dict[str, Any]
    ) -> RawWriter:
        kind = mode.kind
        assert kind != "r"
        if kind == "a" and seekable:
            raise ValueError("a file that is opened for appending cannot seek back to overwrite data")
        if mode.is_read_write:
            seekable = True
        elif not seekable and "checksum" in options:
            seekable = False
        if isinstance(options.get("metadata"), Mapping):
            options["metadata"] = dict(options["metadata"])  # on this thread, because it may run the caller's code
        writer = self._run_on_loop(lambda c: c._start_writing(path, kind, **options))
        runtime = self._get_runtime()
        return RawWriter(self, runtime, writer, str(path), mode, seekable=seekable)

    @needing_with("with fs.lease(name) as lease")
    @with_docstring_of(AsyncClient.lease)
    @contextmanager
    def lease(
        self,
        name: str,
        *,
        ttl_s: float = limits.LEASE_S_DEFAULT,
        holder: str | None = None,
        timeout: float | None = None,
    ) -> Iterator[HeldLease]:
        runtime = self._get_runtime()
        held = runtime.client.lease(name, ttl_s=ttl_s, holder=holder, timeout=timeout)
        try:
            runtime.run(held.__aenter__())
            with ExitStack() as stack:
                stack.push(lambda *error: self._run_on_loop(lambda _: held.__aexit__(*error)))
                yield held
        finally:
            if held._is_renewed_here:  # an interrupt came just outside of the block
                runtime.thread.spawn(held._exit_in_background())

    @needing_with("with fs.transaction() as tx")
    @contextmanager
    @with_docstring_of(AsyncClient.transaction)
    def transaction(self, *, lease: HeldLease | None = None, timeout: float | None = None) -> Iterator[Transaction]:
        self._get_runtime()  # a closed client fails before the block runs
        tx = Transaction()
        tx._is_blocking = True
        try:
            yield tx
        finally:
            tx._end()
        self._run_on_loop(lambda c: c._commit_block(tx, lease, timeout))

    @listing_arguments
    @with_docstring_of(AsyncClient.transact)
    def transact[T](
        self,
        function: Callable[[api.transact.ReadingTransaction], T],
        *,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> T:
        api.transact.check_function(function)
        relay = CallbackRelay()
        run_function = relay.wrap(partial(api.transact.run_blocking_function, function, self._get_runtime().run))
        attempt: api.transact.Attempt[T] = self._run_on_loop(
            lambda c: api.transact.run_until_unchanged(c, run_function, lease, timeout), relay
        )
        return attempt.result()

    @needing_with("with fs.replacing(path) as staged")
    @contextmanager
    @with_docstring_of(AsyncClient.replacing)
    def replacing(
        self, path: StorePath, *, keep_as: StorePath | None = None, copy: bool = False, timeout: float | None = None
    ) -> Iterator[str]:
        replacement = api.replacement.Replacement(self._get_runtime().client, path, keep_as, copy, timeout)
        try:
            self._run_on_loop(lambda _: replacement.begin())
            yield replacement.staged
            self._run_on_loop(lambda _: replacement.commit())
        finally:
            with suppress(RuntimeError):  # the client is closed
                self._run_on_loop(lambda _: replacement.close())


def _reset_after_fork() -> None:
    """Reset all clients and the module's lock in a forked child, where the parent's threads no longer exist."""
    global _lock
    _lock = native_reentrant_lock()
    for client in list(_clients):
        client._runtime = None


after_fork(_reset_after_fork)


def _with_signature_of[**P, T](factory: Callable[P, T]) -> Callable[[Callable[..., T]], Callable[P, T]]:
    """Give the decorated function the parameters of the class ``factory``, and that class as its return type."""

    def decorate(call: Callable[..., T]) -> Callable[P, T]:
        signature = inspect.signature(factory, eval_str=True).replace(return_annotation=factory)
        call.__signature__ = signature  # type: ignore[attr-defined]
        return call

    return decorate


@_with_signature_of(Client)
def connect(*arguments: Any, **options: Any) -> Client:
    """Return a blocking client: ``with raftfs.connect("http://10.0.0.1:7400") as fs: ...``.

    The arguments are the same as for ``Client``. The client connects on its first call, so ``connect`` succeeds even if
    no server is running. Raises ConfigError for an invalid URL or option.
    """
    redact_keywords(options)
    return call_with_usage_hint(Client, *arguments, **options)
