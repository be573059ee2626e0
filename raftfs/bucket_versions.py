"""Decides which entries of a key's history are versions of its bucket, and with which IDs (docs/design/buckets.md).

S3 listings and reads by ID, backups, standbys and imports all pass a key's history through ``VersionSelector``.
"""

from __future__ import annotations

from collections.abc import Iterable

from raftfs.buckets import NULL_ID


class VersionSelector:
    """Takes the entries of one key, newest first. Only the newest entry with the same data or ID is a version.

    To continue a listing, pass what its earlier pages had: ``had_null`` and the ``origins``.
    """

    def __init__(self, *, had_null: bool = False, origins: Iterable[int] = ()) -> None:
        self._ids = {NULL_ID} if had_null else set[str]()
        self._origins = set(origins)

    @property
    def had_null(self) -> bool:
        return NULL_ID in self._ids

    def has_seen(self, origin: int) -> bool:
        return origin in self._origins

    def select(self, version_id: str, origin: int, *, is_hidden: bool, is_locked: bool) -> str:
        """Return the ID of the next entry if it is a version or a delete marker, and otherwise "".

        ``version_id``: the entry's own; "" for a deletion that predates versioning, which ends the null version.
        ``origin``: the revision that wrote its data, or that of the deletion. ``is_hidden``: the node reports that it
        is a replaced null entry, or belongs to a former bucket.
        """
        is_null = version_id in ("", NULL_ID)
        if is_hidden:
            if is_null:
                self._ids.add(NULL_ID)
            return ""
        if is_null and is_locked and self.had_null:  # no newer null entry may hide a locked version
            version_id = str(origin)
        is_repeated = origin in self._origins or version_id in self._ids
        self._origins.add(origin)
        self._ids.add(version_id or NULL_ID)
        return "" if is_repeated else version_id
