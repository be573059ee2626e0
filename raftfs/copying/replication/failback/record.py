"""The record of a failback on the old source, so that any replicator or later command can continue it."""

from collections.abc import Iterable
from typing import Final

import msgspec

from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication.batch import is_replicated, overlap
from raftfs.errors import Conflict
from raftfs.models.replication import FollowStatus, Progress

PATH_CHARACTERS_MAX: Final = 32 * 1024  # for each list, because the record is part of a transaction
_KEY: Final = "failback"  # in ``Progress.copies``


class Choice(msgspec.Struct, frozen=True, tag="choice"):
    """The paths to merge: the ``named`` paths and, with ``auto_merge``, everything outside buckets."""

    named: list[str] = []
    auto_merge: bool = True


class Remainder(msgspec.Struct, frozen=True, tag="remainder"):
    """The changes that a failback has not merged: those at and below ``preserved``, except at and below ``merged``.
    ``returned`` and ``common`` are the revisions of ``Trees.old`` and ``Trees.common``."""

    returned: StoreRevision
    common: StoreRevision | None
    preserved: list[str]
    merged: list[str]

    def may_have_changes_in(self, path: str) -> bool:
        return not all(is_replicated(part, self.merged) for part in overlap(path, self.preserved))


def read_choice(old_source: FollowStatus) -> Choice:
    """Return the choice for a failback that has begun, or else the default."""
    record = _read(old_source)
    if isinstance(record, Choice) and old_source.marker is not None and old_source.marker.is_returning:
        return record
    return Choice()


def read_remainder(old_source: FollowStatus) -> Remainder | None:
    record = _read(old_source)
    return record if isinstance(record, Remainder) else None


def require_merged(old_source: FollowStatus, named: Iterable[str]) -> None:
    """Raise Conflict if a finished failback has left changes at or below one of these paths."""
    remainder = read_remainder(old_source)
    if remainder is None:
        return
    for path in map(paths.normalize, named):
        if remainder.may_have_changes_in(path):
            raise Conflict(f"a part of {path} could not be merged: fix the cause in the log, and repeat this command")


def _read(status: FollowStatus) -> object:
    if status.progress is None or _KEY not in status.progress.copies:
        return None
    (text,) = status.progress.copies[_KEY]
    return msgspec.json.decode(text, type=Choice | Remainder)


def with_record(progress: Progress, record: Choice | Remainder | None) -> Progress:
    copies = {key: names for key, names in progress.copies.items() if key != _KEY}
    if record not in (None, Choice()):
        copies[_KEY] = [msgspec.json.encode(record).decode()]
    return progress.model_copy(update={"copies": copies})
