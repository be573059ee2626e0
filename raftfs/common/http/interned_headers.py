"""Interned headers. Most clients send the same headers with every request, so the server caches recently parsed headers
and shares one object among all requests with identical header bytes."""

from multidict import CIMultiDict, CIMultiDictProxy

from raftfs.common.redaction import Redacted


class ReadOnlyHeaders(Redacted, CIMultiDictProxy[str]):
    """Received headers, which may include credentials."""


class InternedHeaders(ReadOnlyHeaders):
    """Immutable headers that hash by identity, so that ``functools.lru_cache`` can cache results derived from them."""

    __hash__ = object.__hash__


class MutableHeaders(Redacted, CIMultiDict[str]):
    """A copy of received headers."""
