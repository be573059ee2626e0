"""The upload commands, and the reference count of each chunk.

An upload has a row with its current size, and its chunks belong to a content with the upload's id. Finishing deletes
the row and hands the content to a file version, in O(1) and without changing any count. Abort and expiry drop the chunk
references. An unreferenced chunk loses its row, and the chunk store may delete its data after a grace period.
"""

import json
import posixpath
import sqlite3
from collections.abc import Sequence
from typing import NamedTuple, NoReturn

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.chunks.placement import PlacementCommandHandler
from raftfs.server.state.commands import (
    ChunkRef,
    Code,
    ContentRange,
    Result,
    UploadAbort,
    UploadBegin,
    UploadChunk,
    UploadCopy,
    UploadExpire,
    UploadPlan,
    UploadState,
    decode_upload_plan,
    encode,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import Rejected, check_content_type, check_metadata, check_path, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta
from raftfs.server.state.tables.contents import drop_content_chunk_refs
from raftfs.server.state.tables.pieces import find_whole_chunks

_SELECT_UPLOAD = "SELECT id, path, offset, expires_at_ms, name, plan FROM upload"


def load_upload(db: sqlite3.Connection, upload_id: int) -> UploadState | None:
    """Return an unfinished upload, or None if it was committed or aborted, has expired or never existed."""
    if not 0 < upload_id <= INTEGER_MAX:
        return None
    return _upload_from_row(db.execute(f"{_SELECT_UPLOAD} WHERE id = ?", (upload_id,)).fetchone())


def find_upload(db: sqlite3.Connection, name: str) -> UploadState | None:
    return _upload_from_row(db.execute(f"{_SELECT_UPLOAD} WHERE name = ?", (name,)).fetchone())


def list_uploads(db: sqlite3.Connection, path: str, prefix: str, after: str, limit: int) -> list[UploadState]:
    """Return a page of the uploads at or below ``path`` whose names start with ``prefix``, sorted by name."""
    above = "" if path == paths.ROOT else path
    found = db.execute(
        f"{_SELECT_UPLOAD} WHERE name > ? AND name >= ? AND name < ? AND (path = ? OR substr(path, 1, ?) = ?)"
        " ORDER BY name LIMIT ?",
        (after, prefix, prefix + "\x7f", path, len(above) + 1, f"{above}/", limit),
    )
    return [state for row in found.fetchall() if (state := _upload_from_row(row)) is not None]


class UploadSummary(NamedTuple):
    id: int
    name: str | None
    expires_at_ms: int
    size: int
    path: str


def summarize_uploads(db: sqlite3.Connection, path: str = paths.ROOT) -> list[UploadSummary]:
    """Return the uploads at or below ``path``. This scans all uploads."""
    prefix = paths.join(path, "")
    query = "SELECT id, name, expires_at_ms, offset, path FROM upload WHERE path = ? OR substr(path, 1, ?) = ?"
    return [UploadSummary(*row) for row in db.execute(query, (path, len(prefix), prefix))]


def sum_upload_bytes(db: sqlite3.Connection, directories: Sequence[str]) -> dict[str, int]:
    """Return the size of the uploads at or below each directory. This scans all uploads once."""
    sums = dict.fromkeys(directories, 0)
    if not sums:
        return sums
    for upload in summarize_uploads(db, posixpath.commonpath(directories)):
        for directory in sums.keys() & {upload.path, *paths.ancestors(upload.path)}:
            sums[directory] += upload.size
    return sums


def load_last_activity_ms(db: sqlite3.Connection, upload_ids: Sequence[int]) -> dict[int, int]:
    """Return when each of these uploads was started or last received data."""
    query = "SELECT id, expires_at_ms - expires_ms FROM upload WHERE id IN (SELECT value FROM json_each(?))"
    return dict(db.execute(query, (json.dumps(upload_ids),)))


def _upload_from_row(row: tuple[int, str, int, int, str | None, bytes | None] | None) -> UploadState | None:
    return None if row is None else UploadState(*row[:-1], None if row[-1] is None else decode_upload_plan(row[-1]))


def load_upload_chunks(
    db: sqlite3.Connection, upload_id: int, offset: int, stop: int | None = None
) -> list[tuple[int, ChunkRef]]:
    """Return (offset, chunk) for the chunks of an upload that start in [``offset``, ``stop``)."""
    rows = db.execute(
        "SELECT offset, digest, length FROM content_chunk WHERE content = ? AND offset >= ? AND offset < ?"
        " ORDER BY offset",
        (upload_id, offset, INTEGER_MAX if stop is None else stop),
    )
    return [(at, ChunkRef(digest, length)) for at, digest, length in rows]


def load_last_upload_chunks(
    db: sqlite3.Connection, upload_id: int, offset: int, stop: int, limit: int
) -> list[tuple[int, ChunkRef]]:
    """Return the last ``limit`` items of ``load_upload_chunks``."""
    rows = db.execute(
        "SELECT offset, digest, length FROM content_chunk WHERE content = ? AND offset >= ? AND offset < ?"
        " ORDER BY offset DESC LIMIT ?",
        (upload_id, offset, stop, limit),
    ).fetchall()
    return [(at, ChunkRef(digest, length)) for at, digest, length in reversed(rows)]


def require_upload(db: sqlite3.Connection, upload_id: int) -> UploadState:
    upload = load_upload(db, upload_id)
    if upload is None:
        raise Rejected(
            Code.UPLOAD_NOT_FOUND, f"there is no upload {upload_id}: it was committed, aborted or has expired"
        )
    return upload


class Uploads:
    """Applies the upload commands, which do not change the tree's revision."""

    def __init__(self, db: StateConnection, meta: StateMeta, placement: PlacementCommandHandler) -> None:
        self._db = db
        self._meta = meta
        self.placement = placement

    def start(self, _context: CommandContext, command: UploadBegin) -> Result:
        rules = self._meta.rules
        check_path(command.path, rules)
        check_range("expires_ms", command.expires_ms, 1, rules.clock_ms_max)
        name, plan = command.name, command.plan
        if name is not None:
            check_range("length of an upload's name", len(name.encode()), 1, rules.upload_name_bytes_max)
            if (existing := find_upload(self._db, name)) is not None:
                return Result(Code.OK, self._meta.revision, upload=existing)
        if plan is not None:
            _validate_upload_plan(plan, rules)
        expires_at_ms = self._meta.clock_ms + command.expires_ms
        upload = UploadState(self._meta.allocate_content_id(), command.path, 0, expires_at_ms, name, plan)
        encoded = None if plan is None else encode(plan)
        self._db.execute(
            "INSERT INTO upload VALUES (?, ?, ?, ?, ?, ?, ?)",
            (upload.id, upload.path, 0, command.expires_ms, expires_at_ms, name, encoded),
        )
        return Result(Code.CREATED, self._meta.revision, upload=upload)

    def add_chunk(self, _context: CommandContext, command: UploadChunk) -> Result:
        upload = require_upload(self._db, command.upload)
        chunk, offset = command.chunk, command.offset
        self.validate_chunk_ref(chunk)
        # Checked in log order, because the placement may have changed since the leader stored the chunk.
        self.placement.require_enough_replicas(command.held_by)
        end = offset + chunk.length
        grows = 0 <= offset < upload.offset < end and self._has_chunk_at(upload, offset)
        if offset != upload.offset and not grows:
            self._require_chunk_already_added(upload, offset, chunk)
            return Result(Code.OK, self._meta.revision, upload=upload)
        maximum = self._meta.rules.file_bytes_max
        if end > maximum:
            raise Rejected(Code.INVALID, f"a file can have at most {maximum} bytes", upload)
        if grows:
            self._require_few_chunks_from(upload, offset)
            drop_content_chunk_refs(self._db, upload.id, start=offset)
        self._db.execute(
            "INSERT INTO content_chunk VALUES (?, ?, ?, ?)", (upload.id, offset, chunk.digest, chunk.length)
        )
        self.add_chunk_reference(chunk)
        return self._set_size_and_extend_expiry(upload, end)

    def _require_few_chunks_from(self, upload: UploadState, offset: int) -> None:
        """The leader never merges more chunks than this allows."""
        if self._meta.format < Since.BOUNDED_STEPS:
            return
        maximum = self._meta.rules.merged_chunks_max
        if len(load_last_upload_chunks(self._db, upload.id, offset, upload.offset, maximum + 1)) > maximum:
            raise Rejected(Code.INVALID, f"a chunk can replace at most {maximum} others: merge fewer at once", upload)

    def _set_size_and_extend_expiry(self, upload: UploadState, end: int) -> Result:
        self._db.execute(
            "UPDATE upload SET offset = ?, expires_at_ms = ? + expires_ms WHERE id = ?",
            (end, self._meta.clock_ms, upload.id),
        )
        return Result(Code.OK, self._meta.revision, upload=load_upload(self._db, upload.id))

    def copy_ranges(self, _context: CommandContext, command: UploadCopy) -> Result:
        upload, rules = require_upload(self._db, command.upload), self._meta.rules
        if command.offset != upload.offset:
            self._reject_offset_mismatch(upload, command.offset)
        rows, end = [], upload.offset
        for part in command.ranges:
            check_range("length of the copied range", part.length, 1, rules.file_bytes_max - end)
            for offset, chunk in self._require_whole_chunks(part):
                rows.append((upload.id, end + offset - part.start, chunk.digest, chunk.length))
            if len(rows) > rules.copy_entries_max:
                raise Rejected(Code.INVALID, f"at most {rules.copy_entries_max} chunks can be copied at once", upload)
            end += part.length
        self._db.executemany("INSERT INTO content_chunk VALUES (?, ?, ?, ?)", rows)
        # The source still references these chunks, so their rows exist and garbage collection has spared them.
        self._db.executemany("UPDATE chunk SET holds = holds + 1 WHERE digest = ?", [(row[2],) for row in rows])
        return self._set_size_and_extend_expiry(upload, end)

    def _require_whole_chunks(self, part: ContentRange) -> list[tuple[int, ChunkRef]]:
        """Return the chunks of a range. Reject a range that does not consist of whole chunks."""
        check_range("start of the copied range", part.start, 0, self._meta.rules.file_bytes_max)
        check_range("content", part.content, 1, self._meta.last_content)
        limit = self._meta.rules.copy_entries_max + 1 if self._meta.format >= Since.BOUNDED_STEPS else -1
        found = find_whole_chunks(self._db, part.content, part.start, part.start + part.length, limit)
        if len(found) == limit:  # the caller rejects so many
            return found
        if sum(chunk.length for _, chunk in found) != part.length:
            raise Rejected(
                Code.SOURCE_CHANGED,
                f"the bytes of content {part.content} from {part.start} to {part.start + part.length} are not, or are "
                "no longer, stored as whole chunks",
            )
        return found

    def abort(self, _context: CommandContext, command: UploadAbort) -> Result:
        upload = require_upload(self._db, command.upload)
        self._delete_upload(upload.id, self._rows_per_command())
        return Result(Code.OK, self._meta.revision)

    def abort_with_parts(self, upload: UploadState, prefixes: Sequence[str]) -> None:
        """Delete an upload, and a bounded number of those to the same path whose names have one of the prefixes."""
        budget = self._rows_per_command()
        budget -= self._delete_upload(upload.id, budget)
        query = "SELECT id, path FROM upload WHERE name >= ? AND name < ? ORDER BY name LIMIT ?"
        for prefix in prefixes:
            for part, path in self._db.execute(query, (prefix, prefix + "\x7f", max(budget, 0))).fetchall():
                if budget > 0 and path == upload.path:
                    budget -= 1 + self._delete_upload(part, budget)

    def delete_expired_uploads(self, _context: CommandContext, command: UploadExpire) -> Result:
        budget = self._rows_per_command()
        query = "SELECT id FROM upload WHERE expires_at_ms <= ? ORDER BY expires_at_ms, id LIMIT ?"
        for (upload_id,) in self._db.execute(query, (self._meta.clock_ms, budget)).fetchall():
            if budget <= 0:
                break
            budget -= 1 + self._delete_upload(upload_id, budget)
        return Result(Code.OK, self._meta.revision)

    def _rows_per_command(self) -> int:
        return self._meta.rules.prune_rows_max if self._meta.format >= Since.BOUNDED_STEPS else INTEGER_MAX

    def require_upload_size(self, upload_id: int, size: int) -> None:
        """Reject the command unless the upload has exactly ``size`` bytes."""
        upload = require_upload(self._db, upload_id)
        if upload.offset != size:
            detail = f"upload {upload_id} has {upload.offset} bytes, but the file size is {size}"
            raise Rejected(Code.OFFSET_MISMATCH, detail, upload)

    def finish_into_content(self, upload_id: int) -> int:
        """End an upload that passed ``require_upload_size``. Return its content id for the caller to attach to a
        file."""
        self._db.execute("DELETE FROM upload WHERE id = ?", (upload_id,))
        return upload_id

    def validate_chunk_ref(self, chunk: ChunkRef) -> None:
        rules = self._meta.rules
        if len(chunk.digest) != rules.digest_bytes:
            raise Rejected(Code.INVALID, f"a chunk's digest has {rules.digest_bytes} bytes, not {len(chunk.digest)}")
        check_range("chunk length", chunk.length, 1, rules.chunk_bytes)
        row = self._db.execute("SELECT length FROM chunk WHERE digest = ?", (chunk.digest,)).fetchone()
        if row and row[0] != chunk.length:
            raise Rejected(Code.INVALID, f"chunk {chunk.digest.hex()} has {row[0]} bytes, not {chunk.length}")

    def _require_chunk_already_added(self, upload: UploadState, offset: int, chunk: ChunkRef) -> None:
        """Reject a chunk that does not start at the upload's end, unless the upload already has it at this offset."""
        row = None
        if 0 <= offset < upload.offset:
            row = self._db.execute(
                "SELECT digest, length FROM content_chunk WHERE content = ? AND offset = ?", (upload.id, offset)
            ).fetchone()
        if row != (chunk.digest, chunk.length):
            self._reject_offset_mismatch(upload, offset)

    def _reject_offset_mismatch(self, upload: UploadState, offset: int) -> NoReturn:
        raise Rejected(Code.OFFSET_MISMATCH, f"upload {upload.id} is at offset {upload.offset}, not {offset}", upload)

    def _has_chunk_at(self, upload: UploadState, offset: int) -> bool:
        found = self._db.execute("SELECT 1 FROM content_chunk WHERE content = ? AND offset = ?", (upload.id, offset))
        return found.fetchone() is not None

    def add_chunk_reference(self, chunk: ChunkRef) -> None:
        held = self._db.execute("UPDATE chunk SET holds = holds + 1 WHERE digest = ?", (chunk.digest,))
        if held.rowcount == 0:
            self._meta.last_chunk += 1
            self._db.added_chunk_bytes += chunk.length
            self._db.execute(
                "INSERT INTO chunk VALUES (?, ?, 1, ?)", (chunk.digest, chunk.length, self._meta.last_chunk)
            )

    def _delete_upload(self, upload_id: int, limit: int) -> int:
        """Delete an upload with up to ``limit`` of its chunks, and return their number. Pruning drops the others."""
        dropped = drop_content_chunk_refs(self._db, upload_id, limit=limit)
        # Some chunks may remain. Without an owner in ``content_freed``, they would be referenced forever.
        if dropped == limit:
            self._db.execute("INSERT INTO content_freed VALUES (?)", (upload_id,))
        self._db.execute("DELETE FROM upload WHERE id = ?", (upload_id,))
        return dropped


def _validate_upload_plan(plan: UploadPlan, rules: Rules) -> None:
    check_range("size", plan.size, 0, rules.file_bytes_max)
    check_content_type(plan.content_type, rules)
    check_metadata(plan.metadata, rules)
    check_range("length of an upload's note", len(plan.note.encode()), 0, rules.upload_note_bytes_max)
