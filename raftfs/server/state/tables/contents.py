"""Reference counting for *contents*, the byte sequences that file versions share.

A new file gets a new content; copies, metadata changes and appends share it. When the last referencing version is
pruned, the content's initial inline bytes are deleted at once. Its chunks and appended bytes are deleted in bounded
steps, because a file may have millions. An unreferenced chunk is deleted from the table, after which the chunk store
may delete its bytes. A patch series references its base as a version does, and ends with its last content.
"""

from typing import Final

from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.pack_writer import PackWriter
from raftfs.server.state.storage.packs import LENGTH_SQL, StateConnection
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.patches import VERSION_CONTENTS_SQL, PatchedContent, find_patched, supports_patches

_REFERENCES_SQL: Final = f"SELECT content FROM ({VERSION_CONTENTS_SQL}) UNION ALL SELECT base FROM series"
"""One row for each reference to a content."""

INVARIANTS: Final = {
    "A content has one reference, or one plus `more` if it has a row in `content_share`.": f"""
        SELECT content FROM (
            SELECT content, 1 AS n FROM ({_REFERENCES_SQL}) UNION ALL SELECT content, -more FROM content_share)
        GROUP BY content HAVING sum(n) != 1 OR max(n) != 1 UNION ALL
        SELECT content FROM content_share WHERE more < 1""",
    "A version's content has at least as many bytes as the version.": f"""
        SELECT content, size FROM ({VERSION_CONTENTS_SQL}) v WHERE size > 0
        AND NOT EXISTS (SELECT 1 FROM content WHERE id = v.content AND {LENGTH_SQL} >= v.size)
        AND NOT EXISTS (SELECT 1 FROM patched WHERE content = v.content AND size >= v.size)
        AND NOT EXISTS (SELECT 1 FROM content_chunk WHERE content = v.content AND offset + length >= v.size)
        AND NOT EXISTS (SELECT 1 FROM content_appended WHERE content = v.content AND offset + length(data) >= v.size)
        """,
    "A row of `content` belongs to a referenced content or to a patch.": f"""
        SELECT id FROM content EXCEPT SELECT content FROM ({_REFERENCES_SQL}) EXCEPT SELECT content FROM patch""",
    "Chunks and appended bytes belong to a referenced content, to an upload, or to `content_freed`.": f"""
        SELECT content FROM content_chunk UNION SELECT content FROM content_appended
        EXCEPT SELECT content FROM ({_REFERENCES_SQL})
        EXCEPT SELECT id FROM upload EXCEPT SELECT content FROM content_freed""",
    "No id is more than one of these: referenced, an upload, a patch series, in `content_freed`.": f"""
        SELECT content FROM (SELECT DISTINCT content FROM ({_REFERENCES_SQL}) UNION ALL SELECT id FROM upload
            UNION ALL SELECT id FROM series UNION ALL SELECT content FROM content_freed)
        GROUP BY content HAVING count(*) > 1""",
    "A digest has a row in `chunk` exactly while `content_chunk` has it, and `holds` counts those rows.": """
        SELECT digest FROM (SELECT digest, holds AS n FROM chunk UNION ALL SELECT digest, -1 FROM content_chunk)
        GROUP BY digest HAVING sum(n) != 0 OR max(n) < 1""",
    "A piece is no longer than its chunk.": """
        SELECT content, offset FROM content_chunk p JOIN chunk USING (digest) WHERE p.length > chunk.length""",
}


class ContentRefCounts:
    def __init__(self, db: StateConnection, meta: StateMeta, packs: PackWriter) -> None:
        self._db = db
        self._meta = meta
        self.packs = packs

    def add_reference(self, content: int | None) -> None:
        """Add a reference to a content. Does nothing for None, which stands for a directory."""
        if content is not None:
            self._db.execute(
                "INSERT INTO content_share VALUES (?, 1) ON CONFLICT (content) DO UPDATE SET more = more + 1",
                (content,),
            )

    def release(self, content: int | None) -> None:
        """Drop a reference to a content, and delete the content if it was the last. Does nothing for None."""
        if content is None:
            return
        shared = self._db.execute("SELECT more FROM content_share WHERE content = ?", (content,)).fetchone()
        if shared is not None:
            self._db.execute("UPDATE content_share SET more = more - 1 WHERE content = ?", (content,))
            if shared[0] == 1:
                self._db.execute("DELETE FROM content_share WHERE content = ?", (content,))
            return
        # No row means one reference. A release too many thus raises no error, but frees the bytes of another version.
        self.drop_initial_inline_bytes(content)
        if self._meta.format >= Since.TRUNCATION_ENDS_WITH_CONTENT:
            self._db.execute("DELETE FROM content_truncated WHERE content = ?", (content,))
        if (patched := find_patched(self._db, content)) is not None:
            self.remove_from_patch_series(patched)
        self._db.execute(
            "INSERT INTO content_freed SELECT :id WHERE EXISTS (SELECT 1 FROM content_chunk WHERE content = :id)"
            " OR EXISTS (SELECT 1 FROM content_appended WHERE content = :id)",
            {"id": content},
        )

    def remove_from_patch_series(self, patched: PatchedContent) -> None:
        """Remove a content from its patch series, because it is being compacted or deleted."""
        self._db.execute("DELETE FROM patched WHERE content = ?", (patched.content,))
        self._db.execute(
            "UPDATE series SET newest = NULL WHERE id = ? AND newest = ?", (patched.series, patched.content)
        )
        if not self._db.execute("SELECT 1 FROM patched WHERE series = ?", (patched.series,)).fetchone():
            self._db.execute("DELETE FROM series WHERE id = ?", (patched.series,))
            self._db.execute("INSERT INTO content_freed VALUES (?)", (patched.series,))
            self.release(patched.base)

    def drop_initial_inline_bytes(self, content: int) -> None:
        """Delete the inline bytes with which a content was created."""
        rows = self._db.execute("SELECT data FROM content WHERE id = ? AND typeof(data) = 'integer'", (content,))
        if (found := rows.fetchone()) is not None:
            self.packs.mark_record_dead(found[0])
        self._db.execute("DELETE FROM content WHERE id = ?", (content,))

    def delete_unreferenced(self, limit: int) -> int:
        """Delete up to ``limit`` pieces of unreferenced contents and patches of ended series. Return the row count."""
        done = 0
        while done < limit:
            freed = self._db.execute("SELECT content FROM content_freed ORDER BY content LIMIT 1").fetchone()
            if freed is None:
                break
            done += drop_content_chunk_refs(self._db, freed[0], limit=limit - done)
            done += self._drop_appended_rows(freed[0], limit - done)
            done += self._drop_patches(freed[0], limit - done)
            # With budget left, all three tables are exhausted. Otherwise the next call continues with this content.
            if done < limit:
                self._db.execute("DELETE FROM content_freed WHERE content = ?", freed)
            done += 1
        return done

    def _drop_appended_rows(self, content: int, limit: int) -> int:
        return self._db.execute(
            "DELETE FROM content_appended WHERE content = :id AND offset IN ("
            "SELECT offset FROM content_appended WHERE content = :id ORDER BY offset LIMIT :limit)",
            {"id": content, "limit": limit},
        ).rowcount

    def _drop_patches(self, series: int, limit: int) -> int:
        if not supports_patches(self._db):
            return 0
        query = "SELECT * FROM patch WHERE series = ? ORDER BY offset, length, content LIMIT ?"
        rows = self._db.execute(query, (series, limit)).fetchall()
        self._db.executemany("DELETE FROM patch WHERE series = ? AND offset = ? AND length = ? AND content = ?", rows)
        for *_, content in rows:
            self.drop_initial_inline_bytes(content)
        return len(rows)


def has_unreferenced_contents(db: StateConnection) -> bool:
    """Return True if ``ContentRefCounts.delete_unreferenced`` has work to do."""
    return db.execute("SELECT 1 FROM content_freed LIMIT 1").fetchone() is not None


def drop_content_chunk_refs(db: StateConnection, content: int, *, start: int = 0, limit: int = -1) -> int:
    """Remove up to ``limit`` chunks (-1: all) of a content from byte ``start`` on, and return the number removed."""
    rows = db.execute(
        "SELECT content, offset, digest FROM content_chunk WHERE content = ? AND offset >= ? ORDER BY offset LIMIT ?",
        (content, start, limit),
    ).fetchall()
    digests = [(row[2],) for row in rows]
    db.executemany("UPDATE chunk SET holds = holds - 1 WHERE digest = ?", digests)
    for key in set(digests):
        unreferenced = db.execute("SELECT length FROM chunk WHERE digest = ? AND holds = 0", key).fetchone()
        if unreferenced is not None:
            db.released_chunk_bytes += unreferenced[0]
    db.executemany("DELETE FROM chunk WHERE digest = ? AND holds = 0", digests)
    # Only a hint: a digest may be referenced elsewhere or again, so the collector checks the state before it deletes.
    db.released_chunks.add(digest for (digest,) in digests)
    db.executemany("DELETE FROM content_chunk WHERE content = ? AND offset = ?", [row[:2] for row in rows])
    return len(rows)
