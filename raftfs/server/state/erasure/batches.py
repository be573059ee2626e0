"""The replicated part of erasure: once a version is forgotten, no row may keep its data or metadata.

``Forget`` adds each version to the table ``erasure_queue``. After pruning has deleted the version's row, the leader
searches other rows for its remnants (see ``remnants``), removes them with this module's commands, and *seals* the batch
with ``Erase``. From that entry on, the data can remain only in unused space and in the log, where each member wipes it.
"""

import sqlite3
from typing import Final, NamedTuple

import msgspec

from raftfs.compatibility.formats import Since
from raftfs.server.state.chunks.uploads import Uploads
from raftfs.server.state.commands import Code, Erase, ReplaceChunk, Result, TruncateContent, decode_result, encode
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta
from raftfs.server.state.tables.contents import ContentRefCounts, drop_content_chunk_refs
from raftfs.server.state.tables.namespace import VersionRow, decode_record
from raftfs.server.state.tables.patches import find_patched
from raftfs.server.state.version_tables.retained_versions import retained_size_of_content

_IN_SNAPSHOT: Final = (
    "EXISTS (SELECT 1 FROM snapshot s WHERE s.revision >= q.revision AND s.revision < q.until AND s.name NOT LIKE '/%')"
)


class ErasureLogIndexes(NamedTuple):
    """The log indexes of the last ``Forget`` that queued a version and of the last sealing ``Erase``; 0 if none."""

    requested: int = 0
    sealed: int = 0


class ErasureProgress(NamedTuple):
    """The progress of erasure at log index ``applied``: versions forgotten up to index ``covered`` were removed from
    all rows by index ``sealed``. ``in_snapshots`` counts the exceptions, which snapshots still retain."""

    applied: int
    sealed: int
    covered: int
    in_snapshots: int


def load_erasure_log_indexes(db: sqlite3.Connection) -> ErasureLogIndexes:
    if active_format(db) < Since.ERASURE:
        return ErasureLogIndexes()
    return ErasureLogIndexes(*db.execute("SELECT requested, sealed FROM erasure").fetchone())


def load_erasure_progress(db: sqlite3.Connection) -> ErasureProgress:
    """Compute the progress of erasure by scanning the whole table ``erasure_queue``, which must exist."""
    applied, sealed = db.execute("SELECT applied_index, sealed FROM meta, erasure").fetchone()
    first, in_snapshots = db.execute(
        "SELECT min(CASE WHEN NOT is_shown THEN log_index END), count(CASE WHEN is_shown THEN 1 END)"
        f" FROM (SELECT log_index, {_IN_SNAPSHOT} AS is_shown FROM erasure_queue q)"
    ).fetchone()
    return ErasureProgress(applied, sealed, applied if first is None else first - 1, in_snapshots)


def enqueue_version_for_erasure(db: sqlite3.Connection, meta: StateMeta, version: VersionRow, until: int) -> None:
    """Queue a forgotten version that is readable up to revision ``until``. Its content must still exist."""
    if meta.format < Since.ERASURE or version.content is None:
        return
    patched = find_patched(db, version.content)
    # A compacted content no longer belongs to a series. If it had patches, the last one has the preceding id.
    last_patch = version.content - 1 if patched is None else patched.last
    has_metadata = bool(decode_record(version.metadata).metadata)
    _insert_queue_row(db, meta, (version.inode, version.rev_from, until, version.content, last_patch, has_metadata))


def enqueue_unless_in_history(db: sqlite3.Connection, meta: StateMeta, version: VersionRow) -> None:
    """Queue a forgotten version that only a locked or kept row still has."""
    is_in_history = db.execute(
        "SELECT 1 FROM version WHERE inode = :inode AND rev_from = :revision UNION ALL"
        " SELECT 1 FROM version_past WHERE inode = :inode AND rev_from = :revision",
        {"inode": version.inode, "revision": version.rev_from},
    ).fetchone()
    if not is_in_history:
        enqueue_version_for_erasure(db, meta, version, version.rev_from)


def backfill_erasure_queue(db: sqlite3.Connection, meta: StateMeta) -> None:
    """Queue for erasure the versions forgotten before the data format Since.ERASURE. Already deleted versions cannot be
    identified, so if there were any, a placeholder row makes each member wipe its files once."""
    rows = db.execute(
        "SELECT p.* FROM forgotten f JOIN version_past p ON p.inode = f.inode AND p.rev_from = f.revision"
        " ORDER BY p.inode, p.rev_from"
    ).fetchall()
    for *columns, until, _ in rows:
        enqueue_version_for_erasure(db, meta, VersionRow(*columns), until)
    if db.execute("SELECT whole FROM pruning").fetchone()[0]:
        _insert_queue_row(db, meta, (0, 0, 0, 0, 0, False))


def _insert_queue_row(db: sqlite3.Connection, meta: StateMeta, row: tuple[int, ...]) -> None:
    index = meta.applied_index + 1
    db.execute("INSERT INTO erasure_queue VALUES (NULL, ?, ?, ?, ?, ?, ?, ?)", (index, *row))
    db.execute("UPDATE erasure SET requested = ?", (index,))


def is_truncated_by_erasure(db: sqlite3.Connection, meta: StateMeta, content: int) -> bool:
    """Return True if erasure has truncated the content. It must not grow again, or a slow read of the forgotten version
    would return the new bytes."""
    if meta.format < Since.ERASURE:
        return False
    return db.execute("SELECT 1 FROM content_truncated WHERE content = ?", (content,)).fetchone() is not None


def result_without_metadata(result: Result) -> Result:
    replace, stat, upload = msgspec.structs.replace, result.stat, result.upload
    if upload is not None and upload.plan is not None:
        upload = replace(upload, plan=replace(upload.plan, metadata={}, note=""))
    return replace(result, stat=stat and replace(stat, metadata={}), upload=upload)


class ErasureCommandHandler:
    def __init__(self, db: StateConnection, meta: StateMeta, contents: ContentRefCounts, uploads: Uploads) -> None:
        self._db, self._meta, self._contents, self._uploads = db, meta, contents, uploads

    def truncate(self, _context: CommandContext, command: TruncateContent) -> Result:
        content = command.content
        check_range("content", content, 1, self._meta.last_content)
        check_range("size", command.size, 1, self._meta.rules.file_bytes_max)
        check_range("row number", command.queued, 0, INTEGER_MAX)
        query = "SELECT 1 FROM erasure_queue WHERE id BETWEEN ? AND ? AND content = ?"
        if not self._db.execute(query, (command.queued, command.queued or INTEGER_MAX, content)).fetchone():
            raise Rejected(Code.NOT_FOUND, f"content {content} does not belong to a permanently deleted version")
        # The leader's search chose the size, but may be outdated, and must not be able to cut a locked version.
        if retained_size_of_content(self._db, content) > command.size:
            raise Rejected(Code.OBJECT_LOCKED, f"a retained version needs more than {command.size} bytes of {content}")
        # A long content is cut from its end in bounded steps, so it never has a hole.
        beyond = self._db.execute(
            "SELECT offset FROM content_chunk WHERE content = :id AND offset >= :size UNION ALL"
            " SELECT offset FROM content_appended WHERE content = :id AND offset >= :size"
            " ORDER BY 1 DESC LIMIT 1 OFFSET :most",
            {"id": content, "size": command.size, "most": self._meta.rules.prune_rows_max},
        ).fetchone()
        end = {"id": content, "size": command.size if beyond is None else beyond[0]}
        drop_content_chunk_refs(self._db, content, start=end["size"])
        for statement in (
            "DELETE FROM content_appended WHERE content = :id AND offset >= :size",
            "UPDATE content_appended SET data = substr(data, 1, :size - offset) WHERE content = :id"
            " AND offset = (SELECT max(offset) FROM content_appended WHERE content = :id)"
            " AND offset + length(data) > :size",
            "UPDATE content_chunk SET length = :size - offset WHERE content = :id"
            " AND offset = (SELECT max(offset) FROM content_chunk WHERE content = :id) AND offset + length > :size",
            "INSERT OR IGNORE INTO content_truncated VALUES (:id)",
        ):
            self._db.execute(statement, end)
        self._db.chunk_cuts += 1
        return Result(Code.OK, self._meta.revision, pruned=int(beyond is not None))

    def replace_chunk(self, _context: CommandContext, command: ReplaceChunk) -> Result:
        check_range("content", command.content, 1, self._meta.last_content)
        check_range("offset", command.offset, 0, self._meta.rules.file_bytes_max)
        found = self._db.execute(
            "SELECT length FROM content_chunk WHERE content = ? AND offset = ?", (command.content, command.offset)
        ).fetchone()
        if found is None:
            raise Rejected(Code.NOT_FOUND, f"content {command.content} has no chunk at offset {command.offset}")
        self._uploads.require_upload_size(command.upload, found[0])
        drop_content_chunk_refs(self._db, command.content, start=command.offset, limit=1)
        self._db.execute(
            "UPDATE content_chunk SET content = ?, offset = offset + ? WHERE content = ?",
            (command.content, command.offset, self._uploads.finish_into_content(command.upload)),
        )
        return Result(Code.OK, self._meta.revision)

    def erase_batch(self, _context: CommandContext, command: Erase) -> Result:
        maximum = self._meta.rules.prune_rows_max
        check_range("number of rows", len(command.outcomes) + len(command.versions), 0, maximum)
        for number in (*command.outcomes, *command.versions):
            check_range("row number", number, 1, INTEGER_MAX)
        for seq in command.outcomes:
            if (row := self._db.execute("SELECT result FROM outcome WHERE seq = ?", (seq,)).fetchone()) is not None:
                stored = encode(result_without_metadata(decode_result(row[0])))
                self._db.execute("UPDATE outcome SET result = ? WHERE seq = ?", (stored, seq))
        freed = self._contents.delete_unreferenced(maximum)
        if command.seal:
            self._db.executemany("DELETE FROM erasure_queue WHERE id = ?", [(one,) for one in command.versions])
            self._db.execute("UPDATE erasure SET sealed = ?", (self._meta.applied_index + 1,))
        return Result(Code.OK, self._meta.revision, pruned=freed)
