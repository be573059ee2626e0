"""Collects the stamps that nodes send while a gateway handles one request. Each confirms something that the gateway has
cached; see ``BUCKET_STAMP`` and ``GRANTS_DIGEST`` in ``protocol.headers``."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar

from raftfs.common.protocol.headers import BUCKET_STAMP, GRANTS_DIGEST

_received: ContextVar[set[str] | None] = ContextVar("stamps", default=None)


@contextmanager
def collecting_stamps() -> Iterator[None]:
    before = _received.set(set())
    try:
        yield
    finally:
        _received.reset(before)


def record_stamps(headers: Mapping[str, str]) -> None:
    received = _received.get()
    if received is None:
        return
    for name in (BUCKET_STAMP, GRANTS_DIGEST):
        if stamp := headers.get(name):
            received.add(stamp)


def was_received(stamp: str) -> bool:
    """Return True if a node has confirmed this stamp since the enclosing ``collecting_stamps`` block began."""
    return stamp in (_received.get() or ())
