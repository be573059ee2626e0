"""Patches and their compaction, compared with ordinary byte strings under arbitrary other changes to the files."""

from __future__ import annotations

import random

import pytest
from blake3 import blake3

from raftfs.server.state import (
    Append,
    ChunkRef,
    Code,
    CommitFile,
    CompactAppends,
    Copy,
    FoldPatches,
    MakeDirectory,
    Patch,
    PatchFile,
    Prune,
    Remove,
    SetMetadata,
    SetQuota,
    SetSettings,
    Source,
    Transaction,
    UploadBegin,
    UploadChunk,
)
from raftfs.server.state.queries.export import Export
from raftfs.server.state.storage import namespace
from raftfs.server.state.storage.patches import overwritten
from tests.server.state.driver import Driver
from tests.server.state.reference_model.retention import check_references


class Files:
    """A state together with an in-memory store of the chunks that its files reference."""

    def __init__(self, driver: Driver) -> None:
        self.driver, self.reader, self.chunks = driver, driver.reader, dict[bytes, bytes]()

    def chunk(self, data: bytes) -> ChunkRef:
        self.chunks[digest := blake3(data).digest()] = data
        return ChunkRef(digest, len(data))

    def upload(self, data: bytes, chunk_bytes: int = 100) -> int:
        upload = self.driver.do(UploadBegin("/", 10**9)).upload.id
        for at in range(0, len(data), chunk_bytes):
            self.driver.do(UploadChunk(upload, at, self.chunk(data[at : at + chunk_bytes])))
        return upload

    def put(self, path: str, data: bytes) -> None:
        self.driver.do(CommitFile(path, len(data), upload=self.upload(data)))

    def patching(self, path: str, size: int, *patches: Patch, source: str | None = None) -> PatchFile:
        stat = self.driver.stat(source or path)
        return PatchFile(CommitFile(path, size, sources=[Source(stat.path, stat.revision)]), list(patches))

    def content(self, content: int, start: int, stop: int) -> bytes:
        found, at = b"", start
        for piece in self.reader.read_pieces(content, start, stop):
            assert piece.offset <= at < piece.end
            data = piece.data or overwritten(self.chunks[piece.digest], piece.offset, piece.patches)
            found += data[at - piece.offset : min(stop, piece.end) - piece.offset]
            at = piece.end
        return found

    def read(self, path: str, revision: int | None = None) -> bytes:
        version = self.reader.open(path, revision)
        return self.content(version.content, 0, version.stat.size) if version.data is None else version.data

    def fold(self, content: int) -> Code:
        data = self.content(content, 0, self.reader.patched(content).size)
        return self.driver.do(FoldPatches(content, self.upload(data, 130))).code

    def prune(self) -> None:
        self.driver.now_ms += 10**6
        while self.reader.prune_is_due(self.driver.now_ms):
            self.driver.do(Prune())

    def rows(self, table: str) -> int:
        return self.reader._db.execute(f"SELECT count(*) FROM {table}").fetchone()[0]


@pytest.fixture
def files(tmp_path):
    with Driver(tmp_path / "state.db") as driver:
        yield Files(driver)


def test_a_patch_adds_no_chunk_and_leaves_the_old_version(files):
    files.put("/f", bytes(1000))
    before, chunks = files.driver.stat("/f"), files.rows("content_chunk")
    assert (
        files.driver.do(files.patching("/f", 1002, Patch(95, b"0123456789"), Patch(999, b"end"))).code is Code.REPLACED
    )
    assert files.read("/f") == bytes(95) + b"0123456789" + bytes(894) + b"end"
    assert files.read("/f", before.revision) == bytes(1000)
    assert files.rows("content_chunk") == chunks
    assert [change.kind for change in files.reader.events(before.revision)[0].changes] == ["modified"]


def test_a_fold_changes_no_file_and_keeps_later_patches(files):
    files.put("/f", bytes(1000))
    files.driver.do(files.patching("/f", 1000, Patch(0, b"early")))
    early = files.reader.open("/f").content
    files.driver.do(files.patching("/f", 1000, Patch(3, b"later")))
    before = files.driver.stat("/f")
    assert files.fold(early) is Code.OK
    assert (files.driver.stat("/f"), files.read("/f")[:8]) == (before, b"earlater")
    left = files.reader.patched(files.reader.open("/f").content)
    assert (left.base, left.patches, left.bytes, left.chunks) == (early, 1, 5, 1)
    assert left.goes_on(1000)


@pytest.mark.parametrize(
    ("size", "patches"),
    [
        (1000, []), (1000, [Patch(0, b"")]), (1000, [Patch(-1, b"x")]), (1000, [Patch(1000, b"x")]),
        (1002, [Patch(1001, b"x")]), (1002, [Patch(1000, b"x")]), (1000, [Patch(5, b"xx"), Patch(6, b"x")]),
        (1000, [Patch(2**64 - 1, b"x")]),
    ],
)  # fmt: skip
def test_patches_that_do_not_fit_are_refused(files, size, patches):
    files.put("/f", bytes(1000))
    files.driver.refused(files.patching("/f", size, *patches), Code.INVALID)


def test_a_patch_is_refused_as_every_write_is(files):
    driver = files.driver
    driver.do(MakeDirectory("/d"))
    files.put("/d/f", bytes(1000))
    driver.do(SetQuota("/d", bytes=1000))
    driver.refused(files.patching("/d/f", 1001, Patch(1000, b"x")), Code.QUOTA_EXCEEDED)
    driver.refused(files.patching("/d/f", 1, Patch(0, b"x"), source="/d"), Code.IS_A_DIRECTORY)
    driver.refused(files.patching("/", 1, Patch(0, b"x"), source="/d/f"), Code.IS_A_DIRECTORY)
    driver.refused(PatchFile(CommitFile("/d/f", 1), [Patch(0, b"x")]), Code.INVALID)
    late = files.patching("/d/f", 1000, Patch(0, b"x"))
    driver.refused(Transaction([], [late, Remove("/missing")]), Code.NOT_FOUND)
    assert files.rows("patch") == files.rows("series") == 0
    driver.do(SetMetadata("/d/f", {"a": "b"}))
    driver.refused(late, Code.SOURCE_CHANGED)
    driver.refused(FoldPatches(files.reader.open("/d/f").content, 1), Code.NOT_FOUND)


def test_a_fold_needs_all_bytes(files):
    files.put("/f", bytes(1000))
    files.driver.do(files.patching("/f", 1000, Patch(0, b"x")))
    files.driver.refused(FoldPatches(files.reader.open("/f").content, files.upload(bytes(999))), Code.OFFSET_MISMATCH)


def test_a_lost_chunk_names_the_patched_file(files):
    files.put("/f", b"a" * 100 + b"b" * 100)
    files.driver.do(files.patching("/f", 200, Patch(0, b"x")))
    uses = files.reader.chunk_uses({blake3(b"b" * 100).digest()})
    assert [(use.kind, use.path) for use in uses] == [("file", "/f"), ("version", "/f")]


@pytest.mark.parametrize("seed", range(40))
def test_random_changes_read_as_plain_bytes(files, seed):
    chance, driver, reader = random.Random(seed), files.driver, files.reader
    now, history, patched = {}, [], set()
    driver.do(SetSettings({"history_versions": chance.choice((0, 2, 20))}))
    for _ in range(120):
        path, dice = chance.choice(("/a", "/b", "/c")), chance.random()
        source = chance.choice([*now]) if now and chance.random() < 0.2 else path
        if source not in now or dice < 0.03:
            now[path] = chance.randbytes(chance.randint(1, 900))
            files.put(path, now[path]) if chance.random() < 0.7 else driver.put(path, now[path])
        elif dice < 0.55:
            data, patches, end = bytearray(now[source]), [], 0
            while not patches or (end < len(data) and chance.random() < 0.4):
                at = chance.choice((end, len(data), chance.randint(end, len(data))))
                patches.append(
                    Patch(at, chance.randbytes(40_000 if chance.random() < 0.01 else chance.randint(1, 150)))
                )
                data[at : (end := at + len(patches[-1].data))] = patches[-1].data
            if chance.random() < 0.2:
                del data[chance.randint(end, len(data)) :]
            content = reader.open(source).content
            if driver.do(files.patching(path, len(data), *patches, source=source)).code is Code.SOURCE_CHANGED:
                assert files.fold(content) is Code.OK
                assert driver.do(files.patching(path, len(data), *patches, source=source)).code < Code.NOT_FOUND
            now[path] = bytes(data)
            patched.add(reader.open(path).content)
        elif dice < 0.65 and source != path:
            driver.do(Copy(source, path, replace=True))
            now[path] = now[source]
        elif dice < 0.75:
            more = chance.randbytes(chance.randint(1, 200))
            is_inline = chance.random() < 0.6
            driver.do(Append(source, len(more), *((more, None) if is_inline else (None, files.upload(more)))))
            now[source] += more
        elif dice < 0.8:
            if (run := reader.inline_run(driver.stat(source).inode, len(now[source]))) is not None:
                assert driver.do(CompactAppends(run.content, run.offset, files.chunk(run.data))).code is Code.OK
        elif dice < 0.9:
            if left := sorted(content for content in patched if reader.patched(content)):
                assert files.fold(chance.choice(left)) is Code.OK
        elif dice < 0.95:
            files.prune()
            history.clear()
        else:
            driver.do(SetMetadata(source, {"n": str(dice)}))
        history += [(path, driver.machine.revision, data) for path, data in now.items()]
        for path, revision, data in [*history[-len(now) :], chance.choice(history)]:
            assert files.read(path, revision) == data
            start, stop = sorted(chance.sample(range(len(data) + 1), 2))
            assert files.content(reader.open(path, revision).content, start, stop) == data[start:stop]
        check_references(reader)
    pages = [reader.export("/", limit=10)]
    while pages[-1].next is not None:
        pages.append(reader.export("/", limit=10, cursor=pages[-1].next))
    exported = dict.fromkeys(now, 0)
    for entry in [entry for page in pages for entry in page.entries][1:]:
        at, data = exported[entry.stat.path], now[entry.stat.path]
        for chunk in entry.chunks:
            assert chunk.digest in (b"", blake3(data[at : at + chunk.length]).digest())
            at += chunk.length
        exported[entry.stat.path] = at
    assert exported == {path: len(data) for path, data in now.items()}
    driver.do(SetSettings({"history_age_s": 0}))
    for path in now:
        driver.do(Remove(path))
    files.prune()
    tables = ("series", "patch", "patched", "content", "content_share", "content_chunk", "content_freed", "chunk")
    assert {table: files.rows(table) for table in tables} == dict.fromkeys(tables, 0)


def test_an_export_in_small_pages_has_every_byte_once(files):
    files.put("/f", data := random.Random(1).randbytes(2000))
    files.driver.do(files.patching("/f", 2050, Patch(150, b"x"), Patch(1990, bytes(60))))
    files.driver.do(Append("/f", 300, upload=files.upload(b"a" * 300)))
    data = data[:150] + b"x" + data[151:1990] + bytes(60) + b"a" * 300
    db, export = files.reader._db, Export("/f", None, files.driver.machine.revision, None, page_bytes=200)
    at, cursor, pages = 0, None, 0
    while not pages or cursor:
        page = export.read(db, namespace.find(db, "/f"), cursor, 10)
        cursor, pages = page.next, pages + 1
        for chunk in page.entries[0].chunks:
            assert chunk.digest == (b"" if at in (100, 1900) else blake3(data[at : at + chunk.length]).digest())
            at += chunk.length
    assert (at, pages > 2) == (len(data), True)
