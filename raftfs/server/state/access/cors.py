"""The cluster's CORS origins, which apply to the HTTP API, and to S3 buckets that have no CORS rules."""

import sqlite3

from raftfs.server.state.commands import Code, Result, SetCorsOrigins
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import check_range
from raftfs.server.state.storage.schema import StateMeta


def load_cors_origins(db: sqlite3.Connection) -> list[str]:
    return [origin for (origin,) in db.execute("SELECT origin FROM cors_origin ORDER BY position")]


def set_cors_origins(
    db: sqlite3.Connection, meta: StateMeta, _context: CommandContext, command: SetCorsOrigins
) -> Result:
    check_range("number of origins", len(command.origins), 0, meta.rules.cors_origins_max)
    for origin in command.origins:
        check_range("length of an origin", len(origin.encode()), 1, meta.rules.cors_origin_bytes_max)
    db.execute("DELETE FROM cors_origin")
    db.executemany("INSERT INTO cors_origin VALUES (?, ?)", enumerate(command.origins))
    return Result(Code.OK, meta.revision)
