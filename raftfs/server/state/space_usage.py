"""Finds out what keeps the stored bytes alive: current files, the history, snapshots, locks or unfinished uploads.

Many versions can share a content, and many contents a chunk, so the sizes of files cannot simply be added up. This
module marks each stored *piece* (a chunk, or the inline bytes of a content) with all of its holders instead.

No index leads from a piece to its holders, so whole tables are scanned; never call this on the event loop. Two things
keep that affordable. Beyond a fixed number of pieces, only a uniform sample is followed, which bounds the memory. And
each batch of rows has its own transaction, because a long one makes the WAL grow on a disk that may be full. Changes
between the batches can make the result slightly wrong, so it must never decide whether a version may be deleted.
"""

import sqlite3
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from enum import Enum, IntFlag, auto
from typing import Any, Final, NamedTuple

from raftfs.compatibility.formats import Since
from raftfs.server.state.bucket_history import (
    Candidate,
    find_freeing_candidates,
    iter_old_versions,
    list_bucket_spans,
    list_expendable_spans,
)
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.history.expendable import is_expendable_bucket
from raftfs.server.state.reader import Reader
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.packs import LENGTH_SQL
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.table_scan import scan_table
from raftfs.server.state.version_tables.forgotten import has_forgotten_rows
from raftfs.server.state.version_tables.retained_versions import retaining_tables

USAGE_SAMPLE_PIECES: Final = 50_000  # with more chunks or small files, the disk usage is estimated from a sample


class Holder(IntFlag):
    """The reasons for which a piece is stored. A piece without any is garbage."""

    FILE = auto()
    LOCK = auto()  # object lock, or a locked snapshot
    POLICY = auto()  # a history policy
    WITHHELD = auto()
    SNAPSHOT = auto()
    READER = auto()  # the read hold of a file
    HISTORY = auto()  # an old version or a deleted file
    UPLOAD = auto()


class DiskContent(Enum):
    """The pieces that a disk stores. A member has one disk with all, or one for each kind."""

    ALL = auto()
    CHUNKS = auto()
    INLINE = auto()

    def select(self, *, chunk_bytes: int, inline_bytes: int) -> int:
        """Return how many of these bytes are on such a disk."""
        if self is DiskContent.ALL:
            return chunk_bytes + inline_bytes
        return chunk_bytes if self is DiskContent.CHUNKS else inline_bytes


@dataclass
class HistoryBytes:
    """The data that only the ordinary history of one bucket holds."""

    total: int = 0  # one replica of each chunk, wherever it is
    stored: int = 0  # on this member
    inline: int = 0  # the part of both that is not in chunks
    stored_deleted: int = 0  # the part of ``stored`` in deleted files, which no limit on versions bounds
    first_deletion_ms: int = INTEGER_MAX
    is_expendable: bool = True  # in all directories that had the bucket's name and have some of this data


class HeldBytes(NamedTuple):
    """The bytes of chunks and of inline data, for each exact combination of holders. Every byte is counted once.
    ``chunk_stride``, ``inline_stride``: one of this many pieces was followed; 1 means all. ``histories`` is keyed by
    the name of a bucket."""

    chunks: Counter[Holder]
    inline: Counter[Holder]
    chunk_stride: int
    inline_stride: int
    histories: dict[str, HistoryBytes]


_HOLDER_OF_TABLE: Final = {
    "locked_version": Holder.LOCK,
    "kept_version": Holder.POLICY,
    "withheld_version": Holder.WITHHELD,
    "read_hold": Holder.READER,
}
_IS_FORGOTTEN_SQL: Final = "EXISTS (SELECT 1 FROM forgotten WHERE inode = version_past.inode AND revision = rev_from)"
_RANKS: Final = 2**32  # a sample consists of the pieces whose pseudorandom rank is below a limit
_RANK_FACTOR: Final = 2654435761  # Knuth's multiplicative hash, which spreads consecutive ids evenly
_CONTENT_RANK_SQL: Final = f"{{}} % {_RANKS // 2} * {_RANK_FACTOR} % {_RANKS}"
_FILTER_BYTES: Final = 2**21
_MAY_BE_SAMPLED_SQL: Final = f"substr(:filter, {{}} % {_FILTER_BYTES} + 1, 1) = x'01'"


class _Piece(NamedTuple):
    rank: int
    content: int
    length: int
    digest: bytes = b""  # empty for inline bytes


class _Sample:
    """The pieces whose rank is below ``rank_limit``. The limit is halved whenever there are too many."""

    def __init__(self, pieces_max: int) -> None:
        self._pieces_max = pieces_max
        self.pieces: list[_Piece] = []
        self.stride = 1

    @property
    def rank_limit(self) -> int:
        return _RANKS // self.stride

    def add(self, piece: _Piece) -> None:
        if piece.rank < self.rank_limit:
            self.pieces.append(piece)
        while len(self.pieces) > self._pieces_max:
            self.stride *= 2
            self.pieces = [one for one in self.pieces if one.rank < self.rank_limit]


def measure_held_bytes(
    reader: Reader, is_stored: Callable[[bytes], bool], pieces_max: int = USAGE_SAMPLE_PIECES
) -> HeldBytes:
    """Attribute the stored bytes to their holders. Count only the chunks for whose digest ``is_stored`` is true."""
    found, history = _attribute_pieces(reader, is_stored, pieces_max)
    return found._replace(histories=_sum_by_bucket(reader, history))


def measure_expendable_histories(
    reader: Reader, pieces_max: int = USAGE_SAMPLE_PIECES, *, disk: DiskContent = DiskContent.ALL
) -> dict[str, list[Candidate]]:
    """Return a sample of each bucket's prunable versions, oldest first. Pruning the bucket's history up to one of them
    frees the sum of the sizes up to there on such a ``disk``."""
    if not list_expendable_spans(reader):
        return {}
    _, history = _attribute_pieces(reader, lambda _: True, pieces_max)
    freed = {
        content: disk.select(chunk_bytes=one.total - one.inline, inline_bytes=one.inline)
        for content, one in history.items()
    }
    return find_freeing_candidates(reader, {content: size for content, size in freed.items() if size})


def _attribute_pieces(
    reader: Reader, is_stored: Callable[[bytes], bool], pieces_max: int
) -> tuple[HeldBytes, dict[int, HistoryBytes]]:
    """Also return what only the history holds, by the content of a version."""
    chunks = _sample_chunks(reader, pieces_max)
    inline = _sample_inline_bytes(reader, pieces_max)
    holders, patched_with = _find_holders(reader, {piece.content for piece in (*chunks.pieces, *inline.pieces)})
    found = HeldBytes(Counter(), Counter(), chunks.stride, inline.stride, {})
    history = defaultdict[int, HistoryBytes](HistoryBytes)

    def add_to_history(content: int, size: int, *, is_local: bool, is_inline: bool = False) -> None:
        sizes = history[patched_with.get(content, content)]
        sizes.total += size
        sizes.stored += size * is_local
        sizes.inline += size * is_inline

    for piece in inline.pieces:
        found.inline[holders[piece.content]] += piece.length * inline.stride
        if holders[piece.content] == Holder.HISTORY:
            add_to_history(piece.content, piece.length * inline.stride, is_local=True, is_inline=True)
    chunk_holders = defaultdict[tuple[bytes, int], Holder](lambda: Holder(0))
    for piece in chunks.pieces:
        chunk_holders[piece.digest, piece.length] |= holders[piece.content]
    content_of = {piece.digest: piece.content for piece in chunks.pieces if holders[piece.content]}
    for (digest, length), holder in chunk_holders.items():
        raise_if_read_cancelled()
        is_local = is_stored(digest)
        if is_local:
            found.chunks[holder] += length * chunks.stride
        if holder == Holder.HISTORY:
            add_to_history(content_of[digest], length * chunks.stride, is_local=is_local)
    return found, history


def _sum_by_bucket(reader: Reader, by_content: dict[int, HistoryBytes]) -> dict[str, HistoryBytes]:
    """Add each content to the first bucket in which one of its versions has ended."""
    remaining = dict(by_content)
    sums = defaultdict[str, HistoryBytes](HistoryBytes)
    for bucket in list_bucket_spans(reader):
        if not remaining:
            break
        is_expendable = reader.run_query(is_expendable_bucket, bucket.inode)
        for version in iter_old_versions(reader, bucket):
            if not version.has_ended or version.content not in remaining:
                continue
            sizes = remaining.pop(version.content)
            history = sums[bucket.path[1:]]
            history.total += sizes.total
            history.stored += sizes.stored
            history.inline += sizes.inline
            history.is_expendable &= is_expendable
            if version.is_deleted:
                history.stored_deleted += sizes.stored
                history.first_deletion_ms = min(history.first_deletion_ms, version.ended_ms)
    return dict(sums)


def count_dead_pack_bytes(db: sqlite3.Connection) -> int:
    """Return the bytes in packs that no content refers to."""
    if active_format(db) < Since.PACKS:
        return 0
    return int(db.execute("SELECT coalesce(sum(max(0, size - live)), 0) FROM pack").fetchone()[0])


def _sample_chunks(reader: Reader, pieces_max: int) -> _Sample:
    """A sampled chunk appears once for each reference. Its rank omits the first byte, which decides its placement."""
    sample = _Sample(pieces_max)
    query = "SELECT content, length, digest FROM content_chunk WHERE {batch} AND substr(digest, 2, 4) <= :last_rank"

    def parameters() -> dict[str, Any]:
        return {"last_rank": max(0, sample.rank_limit - 1).to_bytes(4)}

    for content, length, digest in scan_table(reader, "content_chunk", "content, offset", query, parameters):
        sample.add(_Piece(int.from_bytes(digest[1:5]), content, length, digest))
    return sample


def _sample_inline_bytes(reader: Reader, pieces_max: int) -> _Sample:
    sample = _Sample(pieces_max)
    # Appended rows are ranked separately, or a sample would have all rows of a long log file, or none.
    for table, key, content, ranked in (
        ("content", "id", "id", "id"),
        ("content_appended", "content, offset", "content", "(content + offset)"),
    ):
        rank = _CONTENT_RANK_SQL.format(ranked)
        query = f"SELECT {rank}, {content}, {LENGTH_SQL} FROM {table} WHERE {{batch}} AND {rank} < :limit"
        for row in scan_table(reader, table, key, query, lambda: {"limit": sample.rank_limit}):
            sample.add(_Piece(*row))
    return sample


def _find_holders(reader: Reader, contents: set[int]) -> tuple[dict[int, Holder], dict[int, int]]:
    """Return the holders of each of these contents. A patch series holds its base and its patches, for as long as any
    of its patched contents is held. Also return one such content for each base and patch."""
    if reader.applied_position().format < Since.PATCHES:
        return _find_direct_holders(reader, contents), {}
    series_parts = [
        *_scan_for(reader, "series", "id", "id, base", "base", contents),
        *_scan_for(reader, "patch", "series, offset, length, content", "series, content", "content", contents),
    ]
    sampled_series = {series for series, _ in series_parts}
    patched = list(_scan_for(reader, "patched", "content", "content, series", "series", sampled_series))
    holders = _find_direct_holders(reader, contents | {content for content, _ in patched})
    series_holders = dict.fromkeys(sampled_series, Holder(0))
    for content, series in patched:
        series_holders[series] |= holders[content]
    for series, content in series_parts:
        holders[content] |= series_holders[series]
    content_of = {series: content for content, series in patched}
    return holders, {part: content_of[series] for series, part in series_parts if series in content_of}


def _find_direct_holders(reader: Reader, contents: set[int]) -> dict[int, Holder]:
    """The tables are scanned in the order in which a reference moves through them, so that none is missed."""
    holders = dict.fromkeys(contents, Holder(0))
    snapshots = _SnapshotRevisions(reader)
    for (content,) in _scan_for(reader, "upload", "id", "id", "id", contents):
        holders[content] |= Holder.UPLOAD
    deleted_at = _find_deleted_files(reader, contents)
    current = _scan_for(reader, "version", "inode", "inode, rev_from, content", "content", contents)
    for inode, rev_from, content in current:
        holders[content] |= Holder.HISTORY if inode in deleted_at else Holder.FILE
        holders[content] |= snapshots.holders_of(rev_from, deleted_at.get(inode, INTEGER_MAX))
    is_forgotten_sql = _IS_FORGOTTEN_SQL if reader.run_query(has_forgotten_rows) else "FALSE"
    columns = f"{is_forgotten_sql}, rev_from, rev_to, content"
    past = _scan_for(reader, "version_past", "inode, rev_from", columns, "content", contents)
    for is_forgotten, rev_from, rev_to, content in past:
        holders[content] |= snapshots.holders_of(rev_from, rev_to)
        if not is_forgotten:  # pruning deletes a forgotten version within minutes, whatever the retention
            holders[content] |= Holder.HISTORY
    for table in reader.run_query(retaining_tables):
        for (content,) in _scan_for(reader, table, "id", "content", "content", contents):
            holders[content] |= _HOLDER_OF_TABLE[table]
    return holders


class _SnapshotRevisions:
    def __init__(self, reader: Reader) -> None:
        snapshots = reader.run_query(load_snapshots)
        self._revisions = {
            Holder.LOCK: sorted(one.revision for one in snapshots if one.is_locked),
            Holder.SNAPSHOT: sorted(one.revision for one in snapshots if not one.is_locked),
        }

    def holders_of(self, rev_from: int, rev_to: int) -> Holder:
        """Return the kinds of snapshots that include a version of the revisions [``rev_from``, ``rev_to``)."""
        found = Holder(0)
        for holder, revisions in self._revisions.items():
            if bisect_left(revisions, rev_from) < bisect_left(revisions, rev_to):
                found |= holder
        return found


def _find_deleted_files(reader: Reader, contents: Collection[int]) -> dict[int, int]:
    """Return the revision of the deletion, by inode, of the deleted files that have one of these contents. Their last
    versions stay among the live rows until they are pruned, as does everything below a deleted directory."""
    deleted_at: dict[int, int] = {}

    def visit(inode: int, content: int | None, revision: int) -> None:
        query = "SELECT inode, content FROM dirent JOIN version USING (inode) WHERE {batch}"
        pending: list[Iterator[Any]] = [iter([(inode, content)])]  # the unvisited entries of each level
        while pending:
            entry = next(pending[-1], None)
            if entry is None:
                pending.pop()
                continue
            inode, content = entry
            if content is None:
                pending.append(scan_table(reader, "dirent", "name", query, scope=f"parent = {inode}"))
            elif content in contents:
                deleted_at[inode] = revision

    removed = (
        "SELECT inode, content, rev_to FROM dirent_past JOIN (SELECT inode, content FROM version) USING (inode)"
        f" WHERE {{batch}} AND gone AND (content IS NULL OR {_MAY_BE_SAMPLED_SQL.format('content')})"
    )
    content_filter = _build_filter(contents)
    for row in scan_table(reader, "dirent_past", "parent, name, rev_from", removed, lambda: content_filter):
        visit(*row)
    for row in scan_table(
        reader, "directory_gone", "inode", "SELECT inode, NULL, rev_to FROM directory_gone WHERE {batch}"
    ):
        visit(*row)
    return deleted_at


def _build_filter(ids: Collection[int]) -> dict[str, Any]:
    """Return the parameter of ``_MAY_BE_SAMPLED_SQL``, with which SQLite skips nearly all rows that have other ids."""
    flags = bytearray(_FILTER_BYTES)
    for one in ids:
        flags[one % _FILTER_BYTES] = 1
    return {"filter": bytes(flags)}


def _scan_for(reader: Reader, table: str, key: str, columns: str, column: str, ids: Collection[int]) -> Iterator[Any]:
    """Yield the ``columns`` of the rows whose ``column``, which must be the last of them, has one of these ids."""
    if not ids:
        return
    query = f"SELECT {columns} FROM {table} WHERE {{batch}} AND {_MAY_BE_SAMPLED_SQL.format(column)}"
    id_filter = _build_filter(ids)
    for row in scan_table(reader, table, key, query, lambda: id_filter):
        if row[-1] in ids:
            yield row
