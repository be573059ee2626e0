"""Compares the history that a path should have with the one that a cluster has, and decides what to change next."""

from collections import defaultdict, deque
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, Literal, NamedTuple

from raftfs.common.buckets import NULL_ID
from raftfs.common.disk.file_attributes import CHANGEABLE_WHILE_LOCKED
from raftfs.copying.portable.versions import KeyHistory, StoredVersion, VersionObjectLock, VersionRecord
from raftfs.errors import Conflict, RaftfsError

CurrentFiles = Literal["keep", "add", "advance", "replace"]

_FIRST_POSITION: Final = 10_000
"""Even in a new cluster, a file that is written here has this many positions beneath it for older versions."""


class WriteCurrent(NamedTuple):
    """Write the record with this index as the current file, in place of ``replaced``."""

    number: int
    replaced: StoredVersion | None


class RemoveCurrent(NamedTuple):
    """Delete the current file, leaving the marker with this index; None for no marker."""

    number: int | None
    removed: StoredVersion


class UpdateCurrent(NamedTuple):
    """Give the current file the attributes of its record."""

    number: int
    copy: StoredVersion


class Insert(NamedTuple):
    """Add a noncurrent version or a marker."""

    number: int
    position: int
    ended_ms: int
    is_removed: bool


class Amend(NamedTuple):
    """Change those properties of a copy that are not None. With ``metadata``, it gets all attributes of its record."""

    number: int
    copy: StoredVersion
    position: int | None = None
    ended_ms: int | None = None
    metadata: dict[str, str] | None = None
    lock: VersionObjectLock | None = None


Step = WriteCurrent | RemoveCurrent | UpdateCurrent | Insert | Amend


class PlanOptions(NamedTuple):
    """See ``VersionWriter``. ``revision``: one that the cluster has reached."""

    current: CurrentFiles
    deletes_others: bool
    locks: bool
    revision: int


@dataclass(slots=True)
class Plan:
    """The next changes of one path. Unless ``is_final``, look the path up again afterwards."""

    steps: list[Step] = field(default_factory=list)
    deletions: list[StoredVersion] = field(default_factory=list)
    failures: list[tuple[int | None, RaftfsError]] = field(default_factory=list)
    """By the index of the record; None for the whole path."""
    revision_floor: int = 0
    """The revision that the cluster needs first, so that the noncurrent entries have room beneath the current file."""
    is_final: bool = True


def match_versions(records: Sequence[VersionRecord], present: Sequence[StoredVersion]) -> list[StoredVersion | None]:
    """Return the copy in ``present`` of each record, as the writer identifies it: by its ID or, if it has none or
    "null", by its time, size and ETag. Both are oldest first."""
    matches: list[StoredVersion | None] = [None] * len(records)
    by_id = {one.record.version_id: one for one in present if _has_own_id(one.record)}
    for number, record in enumerate(records):
        if _has_own_id(record):
            matches[number] = by_id.pop(record.version_id, None)
    unmatched = {one.position for one in present} - {one.position for one in matches if one is not None}

    by_time = defaultdict[tuple[bool, int, int], deque[StoredVersion]](deque)
    for one in present:
        if one.position in unmatched:
            by_time[one.record.is_marker, one.record.modified_ms, one.record.size].appendleft(one)
    for number, record in reversed(list(enumerate(records))):
        if matches[number] is None:
            candidates = by_time.get((record.is_marker, record.modified_ms, record.size), deque())
            found = next((one for one in candidates if _may_be_copy(record, one.record)), None)
            if found is not None:
                matches[number] = found
                candidates.remove(found)
                unmatched.remove(found.position)

    # A deletion that was repeated in this cluster has another time, but follows the same version.
    following = {one.position: newer for one, newer in pairwise(present)}
    for number, record in enumerate(records):
        older = matches[number - 1] if number else None
        if matches[number] is None and record.is_marker and older is not None:
            newer = following.get(older.position)
            if newer is not None and newer.position in unmatched and _may_be_copy(record, newer.record):
                matches[number] = newer
                unmatched.remove(newer.position)
    return matches


def _has_own_id(record: VersionRecord) -> bool:
    return record.version_id not in (None, NULL_ID)


def _may_be_copy(record: VersionRecord, other: VersionRecord) -> bool:
    """A bucket without versioning shows no IDs, and gives new ones to the versions that it keeps."""
    are_ids_compatible = None in (record.version_id, other.version_id) or record.version_id == other.version_id
    return are_ids_compatible and not _has_other_data(record, other)


def _has_other_data(record: VersionRecord, copy: VersionRecord) -> bool:
    if (record.is_marker, record.size) != (copy.is_marker, copy.size):
        return True
    etag = record.stored_etag or record.etag
    if etag and copy.stored_etag:
        return etag != copy.stored_etag
    lengths = [length for _, length in record.chunks]
    return lengths == [length for _, length in copy.chunks] and record.chunks != copy.chunks


class KeyPlanner:
    """``failed``: the records that must not be tried again; None stands for the removal of the current file.
    ``undeletable``: likewise, the revisions of entries."""

    def __init__(
        self,
        records: Sequence[VersionRecord],
        present: KeyHistory,
        options: PlanOptions,
        failed: Collection[int | None],
        undeletable: Collection[int],
    ) -> None:
        self._path = present.path
        self._records = records
        self._present = present
        self._options = options
        self._failed = failed
        self._undeletable = undeletable
        self._matches = match_versions(records, present.versions)
        matched = {one.position for one in self._matches if one is not None}
        self._others = [one for one in present.versions if one.position not in matched]
        self._newest = present.versions[-1] if present.versions else None
        self._current = self._newest if self._newest and self._newest.record.is_current else None
        self._plan = Plan()

    def plan(self) -> Plan:
        plan = self._plan
        if len(self._records) > 1 or (self._records and not self._records[-1].is_current):
            positions = [one.position for one in self._present.versions[-1:]]
            highest = max(_FIRST_POSITION, self._options.revision, *positions, *self._present.hidden)
            plan.revision_floor = highest + len(self._records)
        elif self._options.current != "keep":
            plan.revision_floor = _FIRST_POSITION
        if self._options.current != "keep" and not self._plan_current():
            return plan
        if self._options.deletes_others and self._plan_deletions(self._deletable_others()):
            return plan
        if self._options.current == "replace" and self._plan_deletions(self._replaced_nulls()):
            return plan
        self._plan_history()
        return plan

    # The current file

    def _plan_current(self) -> bool:
        """Plan the change of the current file, if any. Return False if nothing else can be planned yet."""
        last = len(self._records) - 1
        wanted = self._records[last] if self._records else None
        copy = self._matches[last] if self._records else None
        wants_file = wanted is not None and wanted.is_current
        if last in self._failed or None in self._failed:
            return True
        if (copy is not None and copy is self._current) if wants_file else self._current is None:
            return True
        if wanted is None and self._options.current == "advance":
            return True
        if self._is_overtaken(wanted, copy):
            return self._plan_for_newer_entries(copy)

        if wants_file and copy is not None:  # it is current again
            return not self._plan_deletions([copy])
        if wants_file:
            self._plan.steps.append(WriteCurrent(last, self._current))
        else:
            assert self._current is not None
            leaves_marker = wanted is not None and wanted.is_marker and copy is None
            self._plan.steps.append(RemoveCurrent(last if leaves_marker else None, self._current))
        if self._current is None and not (self._options.deletes_others and self._others):
            return True
        # The position of the new entry is not known yet.
        self._plan.is_final = len(self._records) == wants_file and not self._options.deletes_others
        return False

    def _is_overtaken(self, wanted: VersionRecord | None, copy: StoredVersion | None) -> bool:
        """Return True if the cluster has entries that are newer than the last record, and that "replace" does not
        simply write over."""
        if wanted is None or self._newest is None:
            return False
        if self._options.current == "add":
            return self._current is not None
        if copy is not None:
            is_hidden_by_others = copy is not self._newest and all(
                one in self._others for one in self._present.versions if one.position > copy.position
            )
            if is_hidden_by_others and self._options.deletes_others:
                return True
            return copy is not self._newest and self._options.current == "advance"
        is_unknown = bool(self._others) and self._others[-1] is self._newest
        is_newer = is_unknown and self._newest.record.modified_ms > wanted.modified_ms
        return is_newer and self._options.current == "advance" and not self._options.deletes_others

    def _plan_for_newer_entries(self, copy: StoredVersion | None) -> bool:
        if copy is not None and self._options.deletes_others:
            newer = [one for one in self._others if one.position > copy.position]
            if self._plan_deletions(newer):
                return False
        self._fail(None, f"{self._path} has a newer version or delete marker in this cluster, so it was left unchanged")
        return False

    # Deletions

    def _deletable_others(self) -> list[StoredVersion]:
        """The current file stays if it must be kept, or if its replacement has failed."""
        keeps_current = self._options.current == "keep" or bool(self._records)
        return [one for one in self._others if not (keeps_current and one is self._current)]

    def _replaced_nulls(self) -> list[StoredVersion]:
        """A path has only one entry with the ID null. Writing the current file replaces it, but an insertion cannot."""
        is_null_missing = any(
            copy is None and record.version_id == NULL_ID and not record.is_current
            for record, copy in zip(self._records, self._matches, strict=True)
        )
        return [one for one in self._deletable_others() if is_null_missing and one.record.version_id == NULL_ID]

    def _plan_deletions(self, versions: list[StoredVersion]) -> bool:
        self._plan.deletions = [one for one in versions if one.revision not in self._undeletable]
        if self._plan.deletions:
            self._plan.is_final = False
        return bool(self._plan.deletions)

    # The other entries

    def _plan_history(self) -> None:
        """Go from the newest record to the oldest. A copy keeps its position unless a newer entry needs the room."""
        taken = {one.position for one in self._others} | self._present.hidden
        ceiling = self._plan.revision_floor + 1 if self._current is None else self._current.position
        is_above_current = self._current is not None and self._current in self._matches
        steps = list[Step]()
        for number in reversed(range(len(self._records))):
            record = self._records[number]
            copy = self._matches[number]
            if copy is not None and copy is self._current:
                is_above_current = False
                steps += self._plan_current_copy(number, copy)
                continue
            if record.is_current and copy is None:
                continue
            if is_above_current:
                if copy is None:
                    self._fail(number, f"a version of {self._path} is newer than the file that this cluster has")
                continue
            if copy is not None and copy.position < ceiling:
                position = copy.position
            else:
                position = next(each for each in range(ceiling - 1, -1, -1) if each not in taken)
            if not position:
                self._fail(number, f"{self._path} has no room for older versions: delete it and write it again")
                continue
            ceiling = position
            steps += self._plan_entry(number, copy, position)
        # From the oldest on, so that an entry has moved before another takes its position.
        self._plan.steps += [step for step in reversed(steps) if step.number not in self._failed]

    def _plan_entry(self, number: int, copy: StoredVersion | None, position: int) -> list[Step]:
        record = self._records[number]
        following = self._records[number + 1] if number + 1 < len(self._records) else None
        if record.is_marker:
            ended_ms = record.modified_ms
        elif record.ended_ms is not None:
            ended_ms = record.ended_ms
        elif following is not None:
            ended_ms = following.modified_ms
        else:
            ended_ms = record.modified_ms if copy is None else copy.record.ended_ms or record.modified_ms
        if copy is None:
            return [Insert(number, position, ended_ms, following is None or following.is_marker)]

        step = Amend(number, copy, position=None if position == copy.position else position)
        if self._check_data(number, copy):
            present_ms = copy.record.modified_ms if record.is_marker else copy.record.ended_ms
            step = step._replace(
                ended_ms=None if ended_ms == present_ms else ended_ms,
                metadata=self._changed_metadata(record, copy.record),
                lock=self._missing_lock(record, copy.record),
            )
        return [] if step == Amend(number, copy) else [step]

    def _plan_current_copy(self, number: int, copy: StoredVersion) -> list[Step]:
        record = self._records[number]
        if not self._check_data(number, copy):
            return []
        lock = self._missing_lock(record, copy.record)
        may_update = self._options.current != "keep" and number not in self._failed
        if may_update and self._changed_metadata(record, copy.record) is not None:
            self._plan.is_final &= lock is None  # the update gives the file another revision
            return [UpdateCurrent(number, copy)]
        return [] if lock is None else [Amend(number, copy, lock=lock)]

    def _check_data(self, number: int, copy: StoredVersion) -> bool:
        record = self._records[number]
        if not _has_other_data(record, copy.record):
            return True
        self._fail(number, f"version {record.version_id} of {self._path} exists in this cluster with other data")
        return False

    def _changed_metadata(self, record: VersionRecord, copy: VersionRecord) -> dict[str, str] | None:
        """Return the metadata for a copy whose attributes differ, or None."""
        if record.is_marker or record.is_partial:
            return None
        metadata = metadata_for_copy(record, copy)
        has_same_type = record.content_type in (None, copy.content_type) or copy.lock is not None
        return None if metadata == copy.metadata and has_same_type and record.public == copy.public else metadata

    def _missing_lock(self, record: VersionRecord, copy: VersionRecord) -> VersionObjectLock | None:
        """Return what the copy lacks of the record's lock, if anything."""
        if not self._options.locks or record.is_partial:
            return None
        wanted = record.active_lock
        present = copy.active_lock
        is_shorter = (wanted.retain_until_ms or 0) < (present.retain_until_ms or 0)
        is_weaker = is_shorter or (present.mode == "compliance" and wanted.mode != "compliance")
        legal_hold = wanted.legal_hold > present.legal_hold
        if is_weaker or (wanted.mode, wanted.retain_until_ms) == (present.mode, present.retain_until_ms):
            return VersionObjectLock(legal_hold=True) if legal_hold else None
        return VersionObjectLock(wanted.mode, wanted.retain_until_ms, legal_hold)

    def _fail(self, number: int | None, detail: str) -> None:
        if number not in self._failed:
            self._plan.failures.append((number, Conflict(detail, outcome="not_applied")))


def metadata_for_copy(record: VersionRecord, copy: VersionRecord) -> dict[str, str]:
    """Return the record's metadata, as far as the lock of its existing copy allows that."""
    if copy.lock is None:
        return record.stored_metadata
    fixed = {key: value for key, value in copy.metadata.items() if key not in CHANGEABLE_WHILE_LOCKED}
    return fixed | {key: value for key, value in record.metadata.items() if key in CHANGEABLE_WHILE_LOCKED}
