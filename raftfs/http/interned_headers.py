"""Headers of a request as its client has sent them.

Most clients send the same headers with each request. So a server keeps the headers that it has parsed last, and gives
them to all requests that have the same bytes.
"""

from __future__ import annotations

from multidict import CIMultiDictProxy


class SentHeaders(CIMultiDictProxy[str]):
    """Headers that never change. Functions of nothing else can keep their results for them (``functools.lru_cache``):
    it is by identity that they are found again."""

    __hash__ = object.__hash__
