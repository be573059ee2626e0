"""Reduces a part of the configuration to a short text, which differs exactly if that part does.

The texts are stored in ``tables.lasting_changes``, so they belong to the data format. Small settings are readable, so
that an undo can say what they were. All others are digests, which also keeps secrets out of that table.
"""

import sqlite3
from typing import Final

import msgspec
from blake3 import blake3

from raftfs.server.state.access.shares import find_share, is_share_active
from raftfs.server.state.commands import Share
from raftfs.server.state.lifecycle.table import load_lifecycle
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.lasting_changes import UNDO_SNAPSHOT_PREFIX, Kind, Subject
from raftfs.server.state.version_tables.read_holds import READ_HOLD_PREFIX

_UNEXPIRED: Final = "coalesce(expires_at_ms > :now, 1)"
_TEMPORARY_SNAPSHOT: Final = (
    "expires_at_ms IS NOT NULL AND steady_end_ms IS NULL AND (name GLOB 'before-restore-*'"
    f" OR name GLOB '{UNDO_SNAPSHOT_PREFIX}*' OR name GLOB 'backup-*' OR name GLOB '{READ_HOLD_PREFIX}*')"
)
"""The snapshots that restores, undos, backups and readers take for themselves."""
_HASHED_ROWS: Final = {
    Kind.TOKEN: "SELECT grants, digest, expires_at_ms, requests_per_s, is_issuer, restriction, policies, is_disabled,"
    f" details FROM token WHERE name = :name AND coalesce(kind, 'key') = 'key' AND {_UNEXPIRED}",
    Kind.BINDING: "SELECT provider, claim, value, grants, conditions FROM binding WHERE name = :name",
    Kind.ACCESS_POLICY: "SELECT grants, denials FROM access_policy WHERE name = :name",
    Kind.SNAPSHOT: "SELECT revision, expires_at_ms, steady_end_ms IS NULL FROM snapshot"
    f" WHERE name = :name AND {_UNEXPIRED} AND NOT ({_TEMPORARY_SNAPSHOT})",
    Kind.CORS_ORIGINS: "SELECT origin FROM cors_origin ORDER BY position",
}
_READABLE_ROWS: Final = {
    Kind.QUOTA: "SELECT files, bytes FROM quota WHERE inode = :inode",
    Kind.HISTORY_POLICY: "SELECT age_s, versions FROM history_policy WHERE path = :path",
    Kind.OBJECT_LOCK: "SELECT mode, days, years FROM lock_configuration WHERE path = :path",
    Kind.SETTING: "SELECT value FROM setting WHERE name = :name",
}
READABLE_KINDS: Final = frozenset(_READABLE_ROWS)
KINDS_WITH_STATE: Final = frozenset({*_HASHED_ROWS, *_READABLE_ROWS, Kind.SHARE, Kind.RULE, Kind.ALL_RULES})


def load_state(db: sqlite3.Connection, subject: Subject, now_ms: int) -> str | None:
    """Return the state of a subject of one of the ``KINDS_WITH_STATE``; None if it does not exist or has expired."""
    values: dict[str, object] = {"name": subject.name, "path": subject.path, "now": now_ms}
    match subject.kind:
        case Kind.SHARE:
            share = find_share(db, name=subject.name)
            return state_of_share(share) if share is not None and is_share_active(db, share, now_ms) else None
        case Kind.RULE:
            return load_rule_states(db, subject.path).get(subject.name)
        case Kind.ALL_RULES:
            states = load_rule_states(db, subject.path)
            return _digest(sorted(states.values())) if states else None
        case Kind.QUOTA:
            found = namespace.find(db, subject.path)
            values["inode"] = None if found is None else found.inode
    if subject.kind in _HASHED_ROWS:
        rows = db.execute(_HASHED_ROWS[subject.kind], values).fetchall()
        return _digest(rows) if rows else None
    cursor = db.execute(_READABLE_ROWS[subject.kind], values)
    columns = [column[0] for column in cursor.description]
    rows = cursor.fetchall()
    if not rows:
        return None
    return " ".join(
        f"{name}={'none' if value is None else value}" for name, value in zip(columns, rows[0], strict=True)
    )


def state_of_share(share: Share) -> str:
    """The first word says what kind of share it is."""
    document = None if share.policy is None else share.policy.document
    fields = (share.path, share.digest, share.password, share.expires_at_ms, share.revision, share.lists, document)
    if share.digest is not None:
        return f"link {_digest(fields)}"
    return f"{'public' if share.policy is None else 'policy'} {_digest(fields)}"


def load_rule_states(db: sqlite3.Connection, path: str) -> dict[str, str]:
    """Return the state of each lifecycle rule of a directory, by its id."""
    found = load_lifecycle(db, path)
    return {} if found is None else {rule.id: _digest((rule, found.is_paused)) for rule in found.rules}


def _digest(value: object) -> str:
    return blake3(msgspec.msgpack.encode(value, order="deterministic")).hexdigest(16)
