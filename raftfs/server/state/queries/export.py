"""The export for backups: a paginated listing of the tree at one revision, with the chunks of each file.

The order and the cursor are those of a recursive listing (see ``listing``), but the exported directory comes first. A
file whose chunks do not fit on a page continues on the next. A page also ends when it would need too much hashing. A
patched chunk has no stored digest, so the node hashes it and caches the digest for copies and later exports.
"""

from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched, islice
from typing import Final

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.common import paths
from raftfs.common.buckets import MalformedSetting, Versioning, bucket_of
from raftfs.errors import InvalidRequest, Pruned
from raftfs.server.state.commands import ChunkRef, Stat
from raftfs.server.state.queries.listing import ListingQuery, PathOrderWalk, TreeView, parse_cursor, serialize_cursor
from raftfs.server.state.queries.version_lookup import with_version_id
from raftfs.server.state.storage.packs import CorruptContent, StateConnection
from raftfs.server.state.storage.schema import ROOT_INODE
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.directory_times import with_names_changed_until
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.tables.patches import find_patched, read_content
from raftfs.server.state.tables.pieces import ContentPiece
from raftfs.server.state.tables.public_flags import PublicFlags
from raftfs.server.state.version_tables.version_ids import load_versioning, supports_version_ids

EXPORT_HASHED_BYTES_MAX: Final = 64 * 1024 * 1024  # a page ends when this many bytes have to be hashed for it

_PATCHED_CHUNKS_MAX = 256  # per patched file and page, because the bytes of the patches are read too
_ENTRY_BYTES = 300  # estimated size of an entry in the response, without path, metadata, chunks and data
_CHUNK_REF_BYTES = 80  # estimated size of a chunk reference in the response
_FILES_PER_QUERY = 100  # small files whose contents are read with one query


class _ExportCursor(msgspec.Struct, frozen=True, array_like=True):
    """The next page starts after the entry ``last`` (its path components below the exported directory), or at byte
    ``offset`` of that file. The fields before ``offset`` match those of a listing's cursor."""

    query: bytes
    revision: int
    last: list[str]
    offset: int


_cursor_decoder = msgspec.msgpack.Decoder(_ExportCursor)


class ExportedEntry(msgspec.Struct, frozen=True):
    """A directory, or a file's ``chunks`` from byte ``offset`` on. With ``more``, the file continues on the next page.

    Inline bytes are listed as chunks too. ``data``: the bytes of a small file, if requested. A partially used or
    patched chunk has an empty digest; a client that needs the digest must read the bytes. ``recipes`` has a cache key
    for each such chunk; chunks with the same key have the same bytes.
    """

    stat: Stat
    offset: int = 0
    chunks: tuple[ChunkRef, ...] = ()
    more: bool = False
    data: bytes | None = None
    recipes: tuple[bytes, ...] = ()


class ExportPage(msgspec.Struct, frozen=True):
    """A page of an export. The fields are as in ``Page``."""

    entries: list[ExportedEntry]
    next: str | None
    revision: int


class PageBudget:
    """The estimated size of a response so far, and the bytes that need hashing for it."""

    def __init__(self) -> None:
        self.size = 0
        self.hashed = 0

    @property
    def is_spent(self) -> bool:
        return self.size >= limits.PAGE_BYTES_MAX or self.hashed >= EXPORT_HASHED_BYTES_MAX

    def add_entry(self, path: str, other_bytes: int) -> None:
        self.size += _ENTRY_BYTES + len(path) + other_bytes

    def add_exported(self, entry: ExportedEntry, version: VersionRow) -> None:
        content_bytes = len(entry.chunks) * _CHUNK_REF_BYTES + len(entry.data or b"") * 4 // 3
        self.add_entry(entry.stat.path, len(version.metadata or b"") + content_bytes)


class SubtreeExport(msgspec.Struct, frozen=True):
    """The parameters of an export of the subtree at ``path``.

    ``at``: the revision to read, or None for the current one. ``shown``: the revision number to report. ``since``:
    include the bytes of small files changed after this revision (None: of no files). ``page_bytes``: the approximate
    size limit of a response. ``lost``: contents without an intact replica; their files are listed with digests that
    match no data, so that only the transfer of these files fails. ``placeholders``: as for ``TreeView``.
    """

    path: str
    at: int | None
    shown: int
    since: int | None
    page_bytes: int = limits.PAGE_BYTES_MAX
    lost: Container[int] = ()
    placeholders: bool = False

    def read(self, db: StateConnection, top: VersionRow, cursor: str | None, limit: int) -> ExportPage:
        """Return up to ``limit`` entries after ``cursor`` (None: the first page). ``top``: the entry at ``path``.
        Raises InvalidRequest if the cursor belongs to another export."""
        page = self._read_page(db, top, cursor, limit)
        return msgspec.structs.replace(page, entries=list(self._complete(db, page.entries)))

    def read_entries(self, db: StateConnection, selected: Sequence[str]) -> ExportPage:
        """Export those of the ``selected`` paths that exist, but not their descendants. If the page is full, its
        ``next`` is the first path that it does not cover."""
        assert self.path == paths.ROOT
        entries = []
        following = None
        budget = PageBudget()
        for path, version, data in self._find_each(db, selected):
            if budget.is_spent:
                following = path
                break
            if data is not None and len(data) >= version.size:
                entry = self._export_small_file(list(paths.components(path)), version, data[: version.size])
                budget.hashed += version.size
                budget.add_exported(entry, version)
            else:
                entry = msgspec.structs.replace(self, path=path).read_file(db, version, 0, budget)
            entries.append(entry)
        return ExportPage(list(self._complete(db, entries)), following, self.shown)

    def _find_each(
        self, db: StateConnection, selected: Sequence[str]
    ) -> Iterator[tuple[str, VersionRow, bytes | None]]:
        """Yield the paths that exist, with their versions and small contents. Each directory is looked up only once."""
        tree = TreeView(db, self.at)
        inodes: dict[str, int | None] = {paths.ROOT: ROOT_INODE}

        def find_inode(path: str) -> int | None:
            inode = inodes[paths.ROOT]
            above = ""
            for name in paths.components(path):
                above += "/" + name
                if above not in inodes:
                    inodes[above] = None if inode is None else tree.lookup(inode, name)
                inode = inodes[above]
            return inode

        for group in batched(selected, _FILES_PER_QUERY, strict=False):
            found = [(path, tree.version(inode)) for path in group if (inode := find_inode(path)) is not None]
            small = _read_small_contents(db, [version for _, version in found])
            for path, version in found:
                yield path, version, small.get(version.content)

    def read_file(self, db: StateConnection, version: VersionRow, offset: int, budget: PageBudget) -> ExportedEntry:
        """Export a version of the file at ``path`` from byte ``offset`` on, as far as the ``budget`` allows."""
        chunks_max = max(1, (self.page_bytes - budget.size) // _CHUNK_REF_BYTES)
        hashed_max = EXPORT_HASHED_BYTES_MAX - budget.hashed
        entry, hashed = self._export_entry(db, [], version, offset, chunks_max, hashed_max)
        budget.hashed += hashed
        budget.add_exported(entry, version)
        return entry

    def _complete(self, db: StateConnection, entries: list[ExportedEntry]) -> Iterator[ExportedEntry]:
        """Add what a copy cannot derive: the version IDs that S3 shows, and the directories' last changes of names."""
        has_directory_times = supports_version_ids(db)
        by_bucket = dict[str | None, Versioning | None]()
        flags = PublicFlags(db, self.at)
        for entry in entries:
            stat = flags.apply(entry.stat)
            if not stat.is_directory:
                bucket = bucket_of(stat.path)
                if bucket not in by_bucket:
                    by_bucket[bucket] = self._find_versioning(db, stat.path)
                if (versioning := by_bucket[bucket]) is not None:
                    stat = with_version_id(stat, versioning)
            elif has_directory_times:
                stat = with_names_changed_until(db, stat, self.shown)
            yield entry if stat is entry.stat else msgspec.structs.replace(entry, stat=stat)

    def _find_versioning(self, db: StateConnection, path: str) -> Versioning | None:
        """Return None if it is unknown, which leaves the files with their stored IDs."""
        try:
            return load_versioning(db, path, self.at)
        except MalformedSetting, Pruned:
            return None

    def _read_page(self, db: StateConnection, top: VersionRow, cursor: str | None, limit: int) -> ExportPage:
        entries: list[ExportedEntry] = []
        size, hashed, last = 0, 0, list[str]()
        found = self._walk_from(db, top, None if cursor is None else self._decode_cursor(cursor))
        while group := list(islice(found, min(_FILES_PER_QUERY, limit + 1 - len(entries)))):
            small = _read_small_contents(db, [version for _, version, _ in group])
            for names, version, offset in group:
                if len(entries) >= limit or size >= self.page_bytes or hashed >= EXPORT_HASHED_BYTES_MAX:
                    return ExportPage(entries, self._encode_cursor(last, 0), self.shown)
                data = small.get(version.content)
                if version.is_placeholder:
                    entry = ExportedEntry(namespace.to_stat(self._full_path(names), version))
                elif data is not None and len(data) >= version.size and not offset:
                    entry = self._export_small_file(names, version, data[: version.size])
                    hashed += version.size
                else:
                    chunks_max = max(1, (self.page_bytes - size) // _CHUNK_REF_BYTES)
                    entry, cost = self._export_entry(
                        db, names, version, offset, chunks_max, EXPORT_HASHED_BYTES_MAX - hashed
                    )
                    hashed += cost
                entries.append(entry)
                size += _ENTRY_BYTES + len(entry.stat.path) + len(version.metadata or b"")
                size += len(entry.chunks) * _CHUNK_REF_BYTES + len(entry.data or b"") * 4 // 3
                if entry.more:
                    reached = offset + sum(chunk.length for chunk in entry.chunks)
                    return ExportPage(entries, self._encode_cursor(names, reached), self.shown)
                last = names
        return ExportPage(entries, None, self.shown)

    def find(self, tree: TreeView, path: str) -> VersionRow | None:
        """Return the entry that this export shows at a path, if any. Raises Pruned."""
        try:
            return tree.find(path)
        except Pruned:
            if (retained := tree.retained_version(path)) is None:
                raise
            return retained

    def _walk_from(
        self, db: StateConnection, top: VersionRow, cursor: _ExportCursor | None
    ) -> Iterator[tuple[list[str], VersionRow, int]]:
        """Yield (path components below ``top``, version, start offset) for each entry from ``cursor`` on."""
        tree = TreeView(db, self.at, placeholders=self.placeholders)
        if cursor is None:
            yield [], top, 0
        elif cursor.offset:
            version = self.find(tree, self._full_path(cursor.last)) if cursor.last else top
            if version is None or version.is_directory:
                raise InvalidRequest("the cursor refers to a file that does not exist")
            yield cursor.last, version, cursor.offset
        if top.is_directory:
            walk = PathOrderWalk(tree, ListingQuery(self.path, True, None))
            for names, version, _ in walk.entries(top.inode, [] if cursor is None else cursor.last):
                yield names, version, 0

    def _export_small_file(self, names: list[str], version: VersionRow, data: bytes) -> ExportedEntry:
        """Export a file whose bytes are in a single row, which is the common case."""
        chunks = (ChunkRef(blake3(data).digest(), len(data)),) if data else ()
        is_new = self.since is not None and version.rev_from > self.since
        include_data = is_new and version.size <= limits.INLINE_BYTES_MAX  # a standby in any format can take that much
        return ExportedEntry(
            namespace.to_stat(self._full_path(names), version), 0, chunks, False, data if include_data else None
        )

    def _export_entry(
        self, db: StateConnection, names: list[str], version: VersionRow, offset: int, chunks_max: int, budget: int
    ) -> tuple[ExportedEntry, int]:
        """Export a directory, or up to about ``chunks_max`` chunks of a file from byte ``offset`` on. Also return the
        number of bytes that need hashing, which is at most about ``budget``."""
        stat = namespace.to_stat(self._full_path(names), version)
        if version.content is None:
            return ExportedEntry(stat), 0
        if find_patched(db, version.content) is not None:
            chunks_max = min(chunks_max, _PATCHED_CHUNKS_MAX)
        try:
            pieces = read_content(db, version.content, offset, version.size, chunks_max + 1)
        except CorruptContent as corruption:
            if corruption.content not in self.lost:
                raise
            return _export_lost_file(stat, version.content, offset, chunks_max), 0
        chunks, recipes, hashed = list[ChunkRef](), list[bytes](), 0
        for piece in pieces[:chunks_max]:
            if hashed >= budget:
                break
            described = list(_chunk_refs_of_piece(db, piece, offset, version.size))
            chunks += described
            recipes += [
                _chunk_cache_key(piece, max(offset, piece.offset), one.length) for one in described if not one.digest
            ]
            hashed += sum(one.length for one in described if one.digest != piece.digest)
        more = offset + sum(chunk.length for chunk in chunks) < version.size
        is_new = self.since is not None and version.rev_from > self.since
        include_data = is_new and version.size <= limits.INLINE_BYTES_MAX
        whole = not more and offset == 0 and all(piece.data is not None for piece in pieces)
        data = b"".join(piece.data or b"" for piece in pieces)[: version.size] if include_data and whole else None
        return ExportedEntry(stat, offset, tuple(chunks), more, data, tuple(recipes)), hashed

    def _full_path(self, names: list[str]) -> str:
        return paths.join(self.path, "/".join(names)) if names else self.path

    def _query_digest(self) -> bytes:
        return blake3(msgspec.msgpack.encode(["export", self.path])).digest(8)

    def _encode_cursor(self, last: list[str], offset: int) -> str:
        return serialize_cursor(_ExportCursor(self._query_digest(), self.shown, last, offset))

    def _decode_cursor(self, text: str) -> _ExportCursor:
        cursor = parse_cursor(text, _cursor_decoder)
        matches = cursor.query == self._query_digest() and cursor.revision == self.shown
        if not matches or not 0 <= cursor.offset <= limits.FILE_BYTES_MAX:
            raise InvalidRequest("the cursor belongs to a different export: path and revision must stay the same")
        return cursor


def _read_small_contents(db: StateConnection, group: list[VersionRow]) -> dict[int | None, bytes]:
    """Return the initial inline bytes of these files by content id, omitting large files and corrupt contents. One
    query for the whole group is four times as fast as one per file."""
    ids = msgspec.json.encode([version.content for version in group if version.content is not None])
    rows = db.execute(
        "SELECT id, data FROM content WHERE id IN (SELECT value FROM json_each(?))",
        (ids.decode(),),
    )
    found: dict[int | None, bytes] = {}
    for content, stored in rows:
        with suppress(CorruptContent):
            found[content] = db.packs.read(content, stored)
    return found


def _export_lost_file(stat: Stat, content: int, offset: int, count: int) -> ExportedEntry:
    """Export an unreadable file as up to ``count`` chunks with fake digests, from byte ``offset`` on."""
    starts = range(offset, stat.size, limits.CHUNK_BYTES)
    digest = partial(blake3, derive_key_context="raftfs unreadable content")
    chunks = tuple(
        ChunkRef(digest(f"{content} {start}".encode()).digest(), min(limits.CHUNK_BYTES, stat.size - start))
        for start in starts[:count]
    )
    return ExportedEntry(stat, offset, chunks, len(starts) > count)


def _chunk_refs_of_piece(db: StateConnection, piece: ContentPiece, start: int, size: int) -> Iterator[ChunkRef]:
    """Yield the chunk references for one piece of a ``size``-byte file, from byte ``start`` on. ``start`` can be inside
    the piece if appended inline bytes were compacted into a chunk since the previous page."""
    length = min(piece.length, size - piece.offset)
    if piece.offset < start:
        yield ChunkRef(b"", piece.offset + length - start)
    elif piece.digest is not None:
        whole = db.execute("SELECT length FROM chunk WHERE digest = ?", (piece.digest,)).fetchone()[0]
        yield ChunkRef(piece.digest if length == whole and not piece.patches else b"", length)
    else:
        for at in range(0, length, limits.CHUNK_BYTES):
            part = (piece.data or b"")[at : min(at + limits.CHUNK_BYTES, length)]
            yield ChunkRef(blake3(part).digest(), len(part))


def _chunk_cache_key(piece: ContentPiece, start: int, length: int) -> bytes:
    """Return a cache key that identifies the data of a piece's ``length`` bytes at the file offset ``start``."""
    patches = [(patch.offset - piece.offset, patch.data) for patch in piece.patches]
    return blake3(msgspec.msgpack.encode((piece.digest, piece.data, start - piece.offset, length, patches))).digest()
