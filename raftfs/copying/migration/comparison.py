"""Compares the versions of one key at the source with those in the cluster."""

from typing import NamedTuple

from raftfs.client.checksums import PART_CHECKSUMS_KEY, PARTS_KEY
from raftfs.common.buckets import NULL_ID
from raftfs.copying.migration.objects import ObjectReader
from raftfs.copying.migration.pairing import KeyPair
from raftfs.copying.portable.version_writer import match_versions
from raftfs.copying.portable.versions import StoredVersion, VersionRecord


class KeyMatch(NamedTuple):
    """``records`` and ``copies`` correspond to the listed versions; a copy is None if the cluster lacks the version.
    Of the cluster's other versions, ``replaced`` were overwritten at the source, and ``surplus`` are the rest."""

    records: list[VersionRecord]
    copies: list[StoredVersion | None]
    replaced: list[StoredVersion]
    surplus: list[StoredVersion]

    @property
    def stored(self) -> list[StoredVersion]:
        return [*filter(None, self.copies), *self.replaced, *self.surplus]

    @property
    def is_in_order(self) -> bool:
        """Whether the copies have the source's order, and the same current version."""
        positions = [copy.position for copy in self.copies if copy is not None]
        last = self.copies[-1] if self.copies else None
        is_last_same = last is None or last.record.is_current == self.records[-1].is_current
        return is_last_same and positions == sorted(positions)

    @property
    def has_same_times(self) -> bool:
        """Whether the markers and the ends of the versions have the source's times. The writer corrects them in a
        second step, which an interrupted run may have missed."""
        for index, copy in enumerate(self.copies):
            if copy is None:
                continue
            if copy.record.is_marker:
                is_same = copy.record.modified_ms == self.records[index].modified_ms
            else:
                is_same = all(copy.record.ended_ms == one.modified_ms for one in self.records[index + 1 : index + 2])
            if not is_same:
                return False
        return True


def match_key(pair: KeyPair, reader: ObjectReader, *, is_versioned: bool) -> KeyMatch:
    records = [reader.partial_record(version, is_last=version is pair.listed[-1]) for version in pair.listed]
    # What a history policy keeps in a bucket without versioning is not part of the bucket.
    present = [one for one in pair.present.versions if is_versioned or one.record.is_current]
    if not present:
        return KeyMatch(records, [None] * len(records), [], [])
    copies = match_versions(records, present)
    matched = {copy.position for copy in copies if copy is not None}
    has_new_null = any(copy is None and _is_null(record) for record, copy in zip(records, copies, strict=True))
    match = KeyMatch(records, copies, [], [])
    for one in present:
        if one.position in matched:
            continue
        if has_new_null and (_is_null(one.record) or not is_versioned):
            match.replaced.append(one)
        else:
            match.surplus.append(one)
    return match


def _is_null(record: VersionRecord) -> bool:
    return record.version_id in (None, NULL_ID)


def different_attributes(wanted: VersionRecord, stored: VersionRecord, *, with_locks: bool) -> list[str]:
    """Return the names of the attributes in which a copy differs from the complete record of a version."""
    pairs: dict[str, tuple[object, object]] = {
        "type": (wanted.is_marker, stored.is_marker),
        "time": (wanted.modified_ms, stored.modified_ms),
    }
    if not wanted.is_marker:
        pairs["size"] = (wanted.size, stored.size)
        pairs["content type"] = (wanted.content_type, stored.content_type)
        if wanted.etag:
            parts = dict.fromkeys([PARTS_KEY, PART_CHECKSUMS_KEY])  # an equal ETag implies equal parts
            pairs["ETag, metadata or tags"] = (wanted.stored_metadata | parts, stored.stored_metadata | parts)
    if wanted.is_current:
        pairs["ACL"] = (wanted.public, stored.public)
    if with_locks:
        pairs["lock"] = (wanted.active_lock, stored.active_lock)
    return [name for name, (one, other) in pairs.items() if one != other]


def is_lock_stronger(stored: VersionRecord, wanted: VersionRecord) -> bool:
    """Return True if a copy has some protection that the source's version lacks."""
    old = stored.active_lock
    new = wanted.active_lock
    return (
        (old.legal_hold and not new.legal_hold)
        or (old.retain_until_ms or 0) > (new.retain_until_ms or 0)
        or (old.mode == "compliance" and new.mode != "compliance")
    )


def version_name(record: VersionRecord) -> str:
    """Return the name of a version in reports."""
    key = record.path[1:]
    return key if record.version_id is None else f"{key}?versionId={record.version_id}"
