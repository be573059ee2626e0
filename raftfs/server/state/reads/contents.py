"""The bytes of files that the database and its packs store, and their verification."""

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from raftfs import limits
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.storage.packs import (
    PACK_NUMBER_SQL,
    CorruptContent,
    PackLocation,
    load_pack_rows,
)
from raftfs.server.state.tables.patches import find_patched, read_content
from raftfs.server.state.tables.pieces import InlineByteRun, find_compactable_inline_run, read_pieces

SCRUB_CONTENTS: Final = 2000  # rows of small contents that are examined at once


def read_chunk_digests(db: ReadConnection, content: int, start: int, stop: int) -> list[bytes]:
    """Return the digests of the chunks in the range, even if inline bytes between them are corrupt."""
    with db.packs.tolerating_corruption():
        return [piece.digest for piece in read_content(db, content, start, stop) if piece.digest is not None]


def find_compactable_inline_bytes(db: ReadConnection, inode: int, stop: int) -> InlineByteRun | None:
    """Return up to CHUNK_BYTES of the inline bytes that follow a file's last chunk before ``stop``, if any."""
    row = db.execute("SELECT content FROM version WHERE inode = ?", (inode,)).fetchone()
    if row is None or row[0] is None:
        return None
    patched = find_patched(db, row[0])
    return find_compactable_inline_run(db, row[0], 0 if patched is None else patched.size, stop)


def read_inline_prefix(db: ReadConnection, content: int, length: int, *, only_packed: bool) -> bytes | None:
    """Return the first ``length`` bytes of a content, or None if they are not stored inline on this node (with
    ``only_packed``: not in a pack). Raises CorruptContent."""
    if only_packed:
        row = db.execute("SELECT data FROM content WHERE id = ?", (content,)).fetchone()
        data = db.packs.read(content, row[0]) if row is not None and isinstance(row[0], int) else None
    else:
        pieces = read_pieces(db, content, 0, length)
        data = pieces[0].data if pieces and pieces[0].offset == 0 else None
    return None if data is None or len(data) < length else data[:length]


def verify_packed_contents(
    db: ReadConnection, after: int, packs: Collection[int] | None = None
) -> tuple[int | None, int, list[CorruptContent]]:
    """Verify the checksums of the next batch of packed contents (in ``packs``, if given) after the id ``after`` (0
    to start). Return the last id verified (None at the end), the number of bytes read, and the corrupt contents."""
    found: dict[int, int] = {}
    size = 0
    query = "SELECT id FROM content WHERE id > ? ORDER BY id LIMIT 1 OFFSET ?"
    (last,) = db.execute(query, (after, SCRUB_CONTENTS)).fetchone() or (None,)
    rows = db.execute(
        "SELECT id, data FROM content WHERE id > :after AND id <= :last AND typeof(data) = 'integer'"
        f" AND (:packs IS NULL OR {PACK_NUMBER_SQL} IN (SELECT value FROM json_each(:packs))) ORDER BY id",
        {"after": after, "last": last or 2**63 - 1, "packs": None if packs is None else json.dumps([*packs])},
    )
    for content, location in rows:
        found[content] = location
        size += PackLocation.decode(location).length
        if size >= limits.REPAIR_BATCH_BYTES:
            last = content
            break
    rows.close()
    return last, size, _find_corrupt_on_disk(db, found)


def find_still_corrupt_contents(db: ReadConnection, contents: Iterable[int]) -> list[CorruptContent]:
    """Return an error for each of these contents that still exists and is still corrupt."""
    query = "SELECT id, data FROM content WHERE id IN (SELECT value FROM json_each(?)) AND typeof(data) = 'integer'"
    return _find_corrupt_on_disk(db, dict(db.execute(query, (json.dumps([*contents]),)).fetchall()))


def find_missing_or_truncated_packs(db: ReadConnection) -> set[int]:
    return {number for number, size, _, _ in load_pack_rows(db) if db.packs.is_missing_or_truncated(number, size)}


def _find_corrupt_on_disk(db: ReadConnection, locations: Mapping[int, int]) -> list[CorruptContent]:
    errors = []
    db.packs.close_files()  # a deleted pack can still be read through an open file
    db.packs.evict_from_page_cache(locations.values())
    for content, location in locations.items():
        try:
            db.packs.read_record(content, location)
        except CorruptContent as corruption:
            errors.append(corruption.without_traceback())
    return errors
