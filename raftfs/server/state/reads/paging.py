"""Checks of the arguments that all paginated queries share."""

from raftfs import limits
from raftfs.common.revisions import StoreRevision
from raftfs.errors import InvalidRequest


def check_page_limit(limit: int) -> None:
    if not 1 <= limit <= limits.PAGE_ENTRIES_MAX:
        raise InvalidRequest(f"limit is {limit}, must be from 1 to {limits.PAGE_ENTRIES_MAX}")


def require_cursor_revision(pinned: int, requested: StoreRevision | None) -> StoreRevision:
    """Return the revision of a cursor. Raises InvalidRequest if the request names a different one."""
    if requested not in (None, pinned):
        raise InvalidRequest(f"the cursor belongs to revision {pinned}, not {requested}")
    return StoreRevision(pinned)
