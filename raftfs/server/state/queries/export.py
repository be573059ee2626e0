"""The export for backups: a paginated listing of the tree at one revision, with the chunks of each file.

The order and the cursor are those of a recursive listing (see ``listing``), but the exported directory comes first. A
file whose chunks do not fit on a page continues on the next. A page also ends when it would need too much hashing. A
patched chunk has no stored digest, so the node hashes it and caches the digest for copies and later exports.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice

import msgspec
from blake3 import blake3

from raftfs import limits, paths
from raftfs.errors import InvalidRequest
from raftfs.server.state.commands import ChunkRef, Stat
from raftfs.server.state.queries.listing import Query, Tree, Walk, decode_place, encode_place
from raftfs.server.state.storage import namespace
from raftfs.server.state.storage.namespace import Version
from raftfs.server.state.storage.packs import ContentDamaged, Database
from raftfs.server.state.storage.patches import find_patched, read_content
from raftfs.server.state.storage.pieces import Piece

_PATCHED_CHUNKS_MAX = 256  # per patched file and page, because the bytes of the patches are read too
_ENTRY_BYTES = 300  # estimated size of an entry in the response, without path, metadata, chunks and data
_CHUNK_REF_BYTES = 80  # estimated size of a chunk reference in the response
_GROUP = 100  # small files whose contents are read with one query


class _Place(msgspec.Struct, frozen=True, array_like=True):
    """The next page starts after the entry ``last`` (its path components below the exported directory), or at byte
    ``offset`` of that file. The fields before ``offset`` match those of a listing's cursor."""

    query: bytes
    revision: int
    last: list[str]
    offset: int


_decoder = msgspec.msgpack.Decoder(_Place)


class Exported(msgspec.Struct, frozen=True):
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

    entries: list[Exported]
    next: str | None
    revision: int


class Export(msgspec.Struct, frozen=True):
    """The parameters of an export of the subtree at ``path``.

    ``at``: the revision to read, or None for the current one. ``shown``: the revision number to report. ``since``:
    include the bytes of small files changed after this revision (None: of no files). ``page_bytes``: the approximate
    size limit of a response. ``lost``: contents without an intact replica; their files are listed with digests that
    match no data, so that only the transfer of these files fails.
    """

    path: str
    at: int | None
    shown: int
    since: int | None
    page_bytes: int = limits.PAGE_BYTES_MAX
    lost: Container[int] = ()

    def read(self, db: Database, top: Version, cursor: str | None, limit: int) -> ExportPage:
        """Return up to ``limit`` entries after ``cursor`` (None: the first page). ``top``: the entry at ``path``.
        Raises InvalidRequest if the cursor belongs to another export."""
        entries: list[Exported] = []
        size, hashed, last = 0, 0, list[str]()
        found = self._from(db, top, None if cursor is None else self._place(cursor))
        while group := list(islice(found, min(_GROUP, limit + 1 - len(entries)))):
            small = _small_contents(db, group)
            for names, version, offset in group:
                if len(entries) >= limit or size >= self.page_bytes or hashed >= limits.EXPORT_HASHED_BYTES_MAX:
                    return ExportPage(entries, self._cursor(last, 0), self.shown)
                data = small.get(version.content)
                if data is not None and len(data) >= version.size and not offset:
                    entry = self._small_file(names, version, data[: version.size])
                    hashed += version.size
                else:
                    room = max(1, (self.page_bytes - size) // _CHUNK_REF_BYTES)
                    entry, cost = self._entry(db, names, version, offset, room, limits.EXPORT_HASHED_BYTES_MAX - hashed)
                    hashed += cost
                entries.append(entry)
                size += _ENTRY_BYTES + len(entry.stat.path) + len(version.metadata or b"")
                size += len(entry.chunks) * _CHUNK_REF_BYTES + len(entry.data or b"") * 4 // 3
                if entry.more:
                    reached = offset + sum(chunk.length for chunk in entry.chunks)
                    return ExportPage(entries, self._cursor(names, reached), self.shown)
                last = names
        return ExportPage(entries, None, self.shown)

    def _from(self, db: Database, top: Version, place: _Place | None) -> Iterator[tuple[list[str], Version, int]]:
        """Yield (path components below ``top``, version, start offset) for each entry from ``cursor`` on."""
        if place is None:
            yield [], top, 0
        elif place.offset:
            version = namespace.find(db, self._path(place.last), self.at)
            if version is None or version.is_directory:
                raise InvalidRequest("the cursor refers to a file that does not exist")
            yield place.last, version, place.offset
        if top.is_directory:
            walk = Walk(Tree(db, self.at), Query(self.path, True, None))
            for names, version, _ in walk.entries(top.inode, [] if place is None else place.last):
                yield names, version, 0

    def _small_file(self, names: list[str], version: Version, data: bytes) -> Exported:
        """Export a file whose bytes are in a single row, which is the common case."""
        chunks = (ChunkRef(blake3(data).digest(), len(data)),) if data else ()
        wanted = self.since is not None and version.rev_from > self.since
        return Exported(namespace.to_stat(self._path(names), version), 0, chunks, False, data if wanted else None)

    def _entry(
        self, db: Database, names: list[str], version: Version, offset: int, room: int, budget: int
    ) -> tuple[Exported, int]:
        """Export a directory, or up to about ``chunks_max`` chunks of a file from byte ``offset`` on. Also return the
        number of bytes that need hashing, which is at most about ``budget``."""
        stat = namespace.to_stat(self._path(names), version)
        if version.content is None:
            return Exported(stat), 0
        if find_patched(db, version.content) is not None:
            room = min(room, _PATCHED_CHUNKS_MAX)
        try:
            pieces = read_content(db, version.content, offset, version.size, room + 1)
        except ContentDamaged as damage:
            if damage.content not in self.lost:
                raise
            return _unreadable(stat, version.content, offset, room), 0
        chunks, recipes, hashed = list[ChunkRef](), list[bytes](), 0
        for piece in pieces[:room]:
            if hashed >= budget:
                break
            described = list(_described(db, piece, offset, version.size))
            chunks += described
            recipes += [_recipe(piece, max(offset, piece.offset), one.length) for one in described if not one.digest]
            hashed += sum(one.length for one in described if one.digest != piece.digest)
        more = offset + sum(chunk.length for chunk in chunks) < version.size
        wanted = self.since is not None and version.rev_from > self.since and version.size <= limits.INLINE_BYTES_MAX
        whole = not more and offset == 0 and all(piece.data is not None for piece in pieces)
        data = b"".join(piece.data or b"" for piece in pieces)[: version.size] if wanted and whole else None
        return Exported(stat, offset, tuple(chunks), more, data, tuple(recipes)), hashed

    def _path(self, names: list[str]) -> str:
        return paths.join(self.path, "/".join(names)) if names else self.path

    def _digest(self) -> bytes:
        return blake3(msgspec.msgpack.encode(["export", self.path])).digest(8)

    def _cursor(self, last: list[str], offset: int) -> str:
        return encode_place(_Place(self._digest(), self.shown, last, offset))

    def _place(self, text: str) -> _Place:
        place = decode_place(text, _decoder)
        ours = place.query == self._digest() and place.revision == self.shown
        if not ours or not 0 <= place.offset <= limits.FILE_BYTES_MAX:
            raise InvalidRequest("the cursor belongs to a different export: path and revision must stay the same")
        return place


def _small_contents(db: Database, group: list[tuple[list[str], Version, int]]) -> dict[int | None, bytes]:
    """Return the initial inline bytes of these files by content id, omitting large files and corrupt contents. One
    query for the whole group is four times as fast as one per file."""
    wanted = msgspec.json.encode([version.content for _, version, _ in group if version.content is not None])
    rows = db.execute(
        "SELECT id, data FROM content WHERE id IN (SELECT value FROM json_each(?))",
        (wanted.decode(),),
    )
    found: dict[int | None, bytes] = {}
    for content, stored in rows:
        with suppress(ContentDamaged):
            found[content] = db.packs.read(content, stored)
    return found


def _unreadable(stat: Stat, content: int, offset: int, count: int) -> Exported:
    """Export an unreadable file as up to ``count`` chunks with fake digests, from byte ``offset`` on."""
    starts = range(offset, stat.size, limits.CHUNK_BYTES)
    digest = partial(blake3, derive_key_context="raftfs unreadable content")
    chunks = tuple(
        ChunkRef(digest(f"{content} {start}".encode()).digest(), min(limits.CHUNK_BYTES, stat.size - start))
        for start in starts[:count]
    )
    return Exported(stat, offset, chunks, len(starts) > count)


def _described(db: Database, piece: Piece, begin: int, size: int) -> Iterator[ChunkRef]:
    """Yield the chunk references for one piece of a ``size``-byte file, from byte ``start`` on. ``start`` can be inside
    the piece if appended inline bytes were compacted into a chunk since the previous page."""
    length = min(piece.length, size - piece.offset)
    if piece.offset < begin:
        yield ChunkRef(b"", piece.offset + length - begin)
    elif piece.digest is not None:
        whole = db.execute("SELECT length FROM chunk WHERE digest = ?", (piece.digest,)).fetchone()[0]
        yield ChunkRef(piece.digest if length == whole and not piece.patches else b"", length)
    else:
        for at in range(0, length, limits.CHUNK_BYTES):
            part = (piece.data or b"")[at : min(at + limits.CHUNK_BYTES, length)]
            yield ChunkRef(blake3(part).digest(), len(part))


def _recipe(piece: Piece, start: int, length: int) -> bytes:
    """Return a digest of everything that determines ``length`` bytes of a piece, from byte ``start`` of the file on."""
    patches = [(patch.offset - piece.offset, patch.data) for patch in piece.patches]
    return blake3(msgspec.msgpack.encode((piece.digest, piece.data, start - piece.offset, length, patches))).digest()
