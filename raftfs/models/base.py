"""The base classes of requests and responses, the field types that they share, and the body of an error."""

from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, KeysView
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Final, Literal, Self, TypeAlias, overload

from pydantic import BaseModel, ConfigDict, Field

from raftfs import limits
from raftfs.common.revisions import FileRevision, StoreRevision

_Fetch: TypeAlias = Callable[[Any], Coroutine[Any, Any, Any]]  # takes an ``AsyncClient``, and returns a page

Consistency = Literal["linearizable", "bounded", "stale"]

REVISION_MAX: Final = limits.REVISIONS_MAX
_Revision = Annotated[int, Field(ge=0, le=REVISION_MAX)]
_FileRevision = Annotated[FileRevision, Field(ge=0, le=REVISION_MAX)]
_StoreRevision = Annotated[StoreRevision, Field(ge=0, le=REVISION_MAX)]
_VersionId = Annotated[str, Field(pattern=rf"^[!-~]{{1,{limits.VERSION_ID_CHARACTERS_MAX}}}$")]
_Seconds = Annotated[float, Field(gt=0, le=limits.CLOCK_MS_MAX / 1000, allow_inf_nan=False)]


class _Response(BaseModel):
    """The base of objects that a server sends. Unknown fields are ignored, as newer servers may add some."""

    model_config = ConfigDict(extra="ignore", defer_build=True)


class _Request(BaseModel):
    """The base of objects that a client sends. Unknown fields are rejected."""

    model_config = ConfigDict(extra="forbid", populate_by_name=True, defer_build=True)


class _Continuation:
    """How to get the pages that follow a page."""

    def __init__(self, fetch: _Fetch, client: object) -> None:
        self.fetch = fetch
        self.client = client
        self.run_blocking: Callable[[_Fetch], Any] | None = None  # set if a blocking client has returned the page
        self.all_items: list[Any] | None = None  # cached by ``len``, which ``list(page)`` calls before it iterates


class _Page[T](_Response):
    """The base of the pages that a client returns. A page acts as the sequence of its items and all later ones."""

    # Not a private attribute, which pydantic would compare, copy and pickle.
    __slots__ = ("_continuation",)
    __items_field__: ClassVar[str]

    if not TYPE_CHECKING:

        def __class_getitem__(cls, item: object) -> type[Self]:
            """The type of the items is only for type checkers. pydantic would build a model for it at import."""
            return cls

    def _continue_with(self, client: object, fetch: _Fetch) -> Self:
        """``fetch`` must not refer to this page, or a reference cycle would keep a dropped client open."""
        if not self._is_last():
            object.__setattr__(self, "_continuation", _Continuation(fetch, client))
        return self

    def _make_blocking(self, run: Callable[[_Fetch], Any]) -> None:
        if (continuation := self._find_continuation()) is not None:
            continuation.run_blocking = run

    def _find_continuation(self) -> _Continuation | None:
        return getattr(self, "_continuation", None)

    def _is_last(self) -> bool:
        return getattr(self, "next", None) is None

    def _own_items(self) -> list[T]:
        items: list[T] = getattr(self, self.__items_field__)
        return items

    def _require_continuation(self, *, is_blocking: bool) -> _Continuation:
        continuation = self._find_continuation()
        if continuation is None:
            remedy = "a copy of a page cannot fetch them: request the page again"
        elif is_blocking == (continuation.run_blocking is not None):
            return continuation
        elif is_blocking:
            remedy = "AsyncClient must await them: use `async for`"
        else:
            remedy = "the blocking client cannot await them: use `for`"
        field = self.__items_field__
        raise TypeError(f"more pages follow, and {remedy}, or use `.{field}` for the items of this page alone")

    def _iter_pages(self) -> Iterator[Self]:
        page = self
        yield page
        while not page._is_last():
            continuation = page._require_continuation(is_blocking=True)
            assert continuation.run_blocking is not None
            page = continuation.run_blocking(continuation.fetch)
            page._make_blocking(continuation.run_blocking)
            yield page

    def _all_items(self) -> list[T]:
        if self._is_last():
            return self._own_items()
        continuation = self._require_continuation(is_blocking=True)
        if continuation.all_items is None:
            continuation.all_items = [item for page in self._iter_pages() for item in page._own_items()]
        return continuation.all_items

    def __iter__(self) -> Iterator[T]:  # type: ignore[override]
        if self._is_last() or self._require_continuation(is_blocking=True).all_items is not None:
            yield from self._all_items()
            return
        for page in self._iter_pages():
            yield from page._own_items()

    def __aiter__(self) -> AsyncIterator[T]:
        return _AsyncItems(self)

    def __len__(self) -> int:
        return len(self._all_items())

    def __bool__(self) -> bool:
        if self._own_items() or self._is_last():
            return bool(self._own_items())
        continuation = self._find_continuation()
        if continuation is None or continuation.run_blocking is None:
            return True  # a later page may have items
        return any(page._own_items() for page in self._iter_pages())

    def keys(self) -> KeysView[str]:
        """Return the names of the fields, for ``dict(page)``."""
        return type(self).model_fields.keys()

    @overload
    def __getitem__(self, key: str) -> Any: ...
    @overload
    def __getitem__(self, key: int) -> T: ...
    @overload
    def __getitem__(self, key: slice) -> list[T]: ...

    def __getitem__(self, key: str | int | slice) -> Any:
        if isinstance(key, str):
            return self.__dict__[key]
        if isinstance(key, int) and 0 <= key < len(self._own_items()):
            return self._own_items()[key]
        return self._all_items()[key]


class _AsyncItems[T](AsyncIterator[T]):
    """Not a generator, which one cancelled step would end as if the listing were complete."""

    def __init__(self, page: _Page[T]) -> None:
        self._page = page
        self._position = 0

    async def __anext__(self) -> T:
        while self._position >= len(self._page._own_items()):
            if self._page._is_last():
                raise StopAsyncIteration
            continuation = self._page._require_continuation(is_blocking=False)
            self._page = await continuation.fetch(continuation.client)
            self._position = 0
        self._position += 1
        return self._page._own_items()[self._position - 1]


class Problem(_Response):
    """An error in the RFC 9457 problem details format. ``code`` is a stable identifier that programs can rely on. For a
    write, ``outcome`` says whether the write may have been applied.
    """

    type: str
    title: str
    status: int
    detail: str
    code: str
    outcome: Literal["applied", "not_applied", "unknown"] | None = None
