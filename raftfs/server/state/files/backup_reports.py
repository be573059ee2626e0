"""The latest backup that was reported for each destination. The reports are only displayed; nothing depends on them."""

import sqlite3
from typing import NamedTuple

from raftfs.server.state.commands import Code, ReportBackup, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import check_range
from raftfs.server.state.storage.schema import StateMeta


class StoredBackupReport(NamedTuple):
    destination: str
    revision: int
    files: int
    size: int
    started_ms: int


def load_backup_reports(db: sqlite3.Connection) -> list[StoredBackupReport]:
    rows = db.execute("SELECT destination, revision, files, size, started_ms FROM backup ORDER BY 5 DESC, 1")
    return list(map(StoredBackupReport._make, rows))


def record_backup(db: sqlite3.Connection, meta: StateMeta, _context: CommandContext, command: ReportBackup) -> Result:
    check_range("length of the destination", len(command.destination.encode()), 1, meta.rules.site_name_bytes_max)
    for number in (command.revision, command.files, command.size, command.duration_ms):
        check_range("a number in a backup report", number, 0, meta.rules.followed_revision_max)
    started_ms = max(0, meta.clock_ms - command.duration_ms)
    row = (command.destination, command.revision, command.files, command.size, started_ms)
    db.execute("REPLACE INTO backup VALUES (?, ?, ?, ?, ?)", row)
    db.execute(
        "DELETE FROM backup WHERE destination NOT IN"
        " (SELECT destination FROM backup ORDER BY started_ms DESC, destination LIMIT ?)",
        (meta.rules.backup_reports_max,),
    )
    return Result(Code.OK, meta.revision)
