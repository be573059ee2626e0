"""The ``setting`` table, which holds the cluster settings that differ from their defaults."""

import sqlite3

from raftfs.server.state.rules import Rules


def load_settings(db: sqlite3.Connection, rules: Rules) -> dict[str, int]:
    stored = dict(db.execute("SELECT name, value FROM setting").fetchall())
    return {name: stored.get(name, setting.default) for name, setting in rules.settings.items()}


def is_storage_declared_encrypted(db: sqlite3.Connection) -> bool:
    return db.execute("SELECT 1 FROM setting WHERE name = 'encrypted_storage' AND value").fetchone() is not None
