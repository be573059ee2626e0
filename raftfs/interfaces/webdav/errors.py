"""WebDAV errors: an HTTP status, and the name of the failed condition if RFC 4918 defines one."""

from collections.abc import Sequence
from typing import Final

from raftfs import errors
from raftfs.common.http.monitoring.audit import UnauthorizedByGateway
from raftfs.errors import RaftfsError

_STATUS_OVERRIDES: Final[tuple[tuple[type[RaftfsError], int, str], ...]] = (
    (errors.QuotaExceeded, 507, "quota-not-exceeded"),
    (errors.StorageFull, 507, "sufficient-disk-space"),
    (errors.IsADirectory, 405, ""),
    (errors.DeadlineExceeded, 503, ""),
)
"""Errors whose status differs from the one in the store's own API. The condition names are from RFC 4331."""


class DavError(Exception):
    """An error response. ``condition`` names the failed condition's DAV: element; ``hrefs`` are the affected paths."""

    def __init__(self, status: int, detail: str = "", condition: str = "", hrefs: Sequence[str] = ()) -> None:
        super().__init__(detail)
        self.headers = dict[str, str]()
        self.is_from_store = False  # translated from an error of the store, which has audited the request
        self.status, self.detail, self.condition, self.hrefs = status, detail, condition, hrefs


def from_store_error(error: RaftfsError) -> DavError:
    for kind, status, condition in _STATUS_OVERRIDES:
        if isinstance(error, kind):
            return DavError(status, error.detail, condition)
    found = DavError(error.status, error.detail)
    found.is_from_store = not isinstance(error, UnauthorizedByGateway)
    if isinstance(error, errors.RangeNotSatisfiable) and error.size is not None:
        found.headers["Content-Range"] = f"bytes */{error.size}"
    return found
