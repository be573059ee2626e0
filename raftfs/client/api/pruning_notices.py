"""Explains why a restore lacks versions, if their bucket's history was pruned for space."""

from raftfs.client.api.trash import Trash
from raftfs.common import paths
from raftfs.errors import NotADirectory, NotFound, RaftfsError
lazy from raftfs.client.api.store import StoreCalls
lazy from raftfs.models import PrunedHistory


async def fetch_pruning_notices(client: StoreCalls, path: str) -> list[PrunedHistory]:
    """Return the notices of a trash that includes ``path``, which need not exist."""
    for directory in sorted({path, *paths.ancestors(path), paths.ROOT}, key=len, reverse=True):
        try:
            return (await Trash(client).list(directory, limit=1)).pruned_histories
        except NotFound, NotADirectory:
            continue
        except RaftfsError:  # the caller reports the missing versions in any case
            break
    return []


def add_pruning_notice(notices: list[PrunedHistory], path: str, detail: str) -> str:
    """Extend the message about a missing version of ``path`` with the notice of its bucket."""
    return "; ".join([detail, *(one.notice for one in notices if paths.is_inside(path, f"/{one.bucket}"))])
