"""Guards against accidental mass deletion by a sync: the percentage limit, and the detection of unmounted disks."""

import re
from collections.abc import Collection, Iterable
from typing import Final

from raftfs.client.local.temporary_files import is_partial_download
from raftfs.errors import InvalidRequest
from raftfs.limits import SYNC_EXEMPT_DELETIONS_MAX

SYNC_DELETED_PERCENTS_DEFAULT: Final = 50  # share of one side's files that one run of sync --both may delete
SYNC_UNMOUNTED_PERCENTS_MAX: Final = 10  # of the target's files: an unrelated source this small looks unmounted

NO_LIMIT_PERCENT: Final = 100
OVERRIDE_HINT: Final = (
    "run it once with --max-delete 100 (Python: max_delete=100); add --dry-run to list the files first"
)

_OS_CLUTTER: Final = re.compile(
    r"(^|/)(\.DS_Store|\._[^/]*|\.localized|\.directory|\.fseventsd|\.Spotlight-V100|\.TemporaryItems|\.Trash[^/]*"
    r"|Thumbs\.db|desktop\.ini|lost\+found|\$RECYCLE\.BIN|System Volume Information|@eaDir)(/|$)",
    re.IGNORECASE,
)


def without_junk_files(names: Iterable[str]) -> set[str]:
    """Return the paths, omitting unfinished downloads and files created by operating systems and file managers."""
    return {name for name in names if not _OS_CLUTTER.search(name) and not is_partial_download(name)}


def are_all_dotfiles(names: Iterable[str]) -> bool:
    return all(name.startswith(".") for name in names)


def validate_max_delete(max_delete: float | None) -> None:
    if max_delete is not None and (isinstance(max_delete, bool) or not 0 <= max_delete <= NO_LIMIT_PERCENT):
        raise InvalidRequest(
            f"max_delete must be a percentage from 0 to 100, not {max_delete!r}", outcome="not_applied"
        )


def describe_excess_deletions(deleted: int, total: int, max_delete: float | None, location: str) -> str | None:
    """Return an error message if deleting ``deleted`` of ``total`` files exceeds the limit, otherwise None."""
    if max_delete is None and deleted <= SYNC_EXEMPT_DELETIONS_MAX and not 1 < deleted == total:
        return None
    limit = SYNC_DELETED_PERCENTS_DEFAULT if max_delete is None else max_delete
    if deleted * 100 <= limit * total:
        return None
    return f"this would delete {deleted} of {total} files in {location}, more than the limit of {limit:g} %"


def looks_unmounted(source: Collection[str], target: Collection[str]) -> bool:
    """Return True if the source directory looks like an unmounted mount point: none of its files exist in the target,
    and they are either all hidden or far fewer than the target's files."""
    ours, theirs = without_junk_files(source), without_junk_files(target)
    are_few = 100 * len(ours) <= SYNC_UNMOUNTED_PERCENTS_MAX * len(theirs)
    return bool(theirs) and ours.isdisjoint(theirs) and (are_all_dotfiles(ours) or are_few)
