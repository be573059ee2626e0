"""Stops a sync before it deletes most of a directory: the limit on mass deletion, and what an unmounted disk looks
like."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import Final

from raftfs.client.local.temporary_files import is_partial
from raftfs.errors import InvalidRequest
from raftfs.limits import SYNC_DELETED_PERCENTS_DEFAULT, SYNC_FREELY_DELETED_FILES_MAX, SYNC_STRAY_PERCENTS_MAX

UNLIMITED: Final = 100
OVERRIDE: Final = "run it once with --max-delete 100 (Python: max_delete=100); add --dry-run to list the files first"

_CLUTTER: Final = re.compile(
    r"(^|/)(\.DS_Store|\._[^/]*|\.localized|\.directory|\.fseventsd|\.Spotlight-V100|\.TemporaryItems|\.Trash[^/]*"
    r"|Thumbs\.db|desktop\.ini|lost\+found|\$RECYCLE\.BIN|System Volume Information|@eaDir)(/|$)",
    re.IGNORECASE,
)


def without_clutter(names: Iterable[str]) -> set[str]:
    """Return the paths without those that operating systems and file managers create in any directory."""
    return {name for name in names if not _CLUTTER.search(name) and not is_partial(name)}


def are_hidden(names: Iterable[str]) -> bool:
    """Return True if ``ls`` would show none of these paths."""
    return all(name.startswith(".") for name in names)


def check_percentage(max_delete: float | None) -> None:
    """Raise InvalidRequest for a limit that is not a percentage."""
    if max_delete is not None and (isinstance(max_delete, bool) or not 0 <= max_delete <= UNLIMITED):
        raise InvalidRequest(
            f"max_delete must be a percentage from 0 to 100, not {max_delete!r}", outcome="not_applied"
        )


def excess(deleted: int, total: int, max_delete: float | None, place: str) -> str | None:
    """Return why ``deleted`` of the ``total`` files in ``place`` must not be deleted, or None if they may."""
    if max_delete is None and deleted <= SYNC_FREELY_DELETED_FILES_MAX and not 1 < deleted == total:
        return None
    limit = SYNC_DELETED_PERCENTS_DEFAULT if max_delete is None else max_delete
    if deleted * 100 <= limit * total:
        return None
    return f"this would delete {deleted} of {total} files in {place}, more than the limit of {limit:g} %"


def looks_unmounted(source: Collection[str], target: Collection[str]) -> bool:
    """Return True if the files of a source look like stray files in an empty mount point: the target has none of them,
    and they are all hidden, or very few compared with the target."""
    ours, theirs = without_clutter(source), without_clutter(target)
    are_few = 100 * len(ours) <= SYNC_STRAY_PERCENTS_MAX * len(theirs)
    return bool(theirs) and ours.isdisjoint(theirs) and (are_hidden(ours) or are_few)
