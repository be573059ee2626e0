"""Patches and their compaction, compared with ordinary byte strings under arbitrary other changes to the files."""

import random

import pytest
from blake3 import blake3

from raftfs.server.state.commands import (
    Append,
    ChunkRef,
    Code,
    CommitFile,
    CompactAppends,
    CompactPatches,
    Copy,
    MakeDirectory,
    Patch,
    PatchFile,
    Prune,
    Remove,
    SetMetadata,
    SetQuota,
    SetSettings,
    SourceFile,
    Transaction,
    UploadBegin,
    UploadChunk,
)
from raftfs.server.state.queries.chunk_usage import find_chunk_uses
from raftfs.server.state.queries.export import SubtreeExport
from raftfs.server.state.reads.contents import find_compactable_inline_bytes
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.reads.exports import export_subtree
from raftfs.server.state.reads.history import list_events
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.patches import apply_patches, find_patched, read_content
from tests.server.state.driver import CheckedDriver, Driver
from tests.support.stages import quick_first


class FileStore:
    """A state together with an in-memory store of the chunks that its files reference."""

    def __init__(self, driver: Driver) -> None:
        self.driver, self.reader, self.chunks = driver, driver.reader, dict[bytes, bytes]()

    def store_chunk(self, data: bytes) -> ChunkRef:
        self.chunks[digest := blake3(data).digest()] = data
        return ChunkRef(digest, len(data))

    def upload(self, data: bytes, chunk_bytes: int = 100) -> int:
        upload = self.driver.do(UploadBegin("/", 10**9)).upload.id
        for at in range(0, len(data), chunk_bytes):
            self.driver.do(UploadChunk(upload, at, self.store_chunk(data[at : at + chunk_bytes])))
        return upload

    def put(self, path: str, data: bytes) -> None:
        self.driver.do(CommitFile(path, len(data), upload=self.upload(data)))

    def patch_command(self, path: str, size: int, *patches: Patch, source: str | None = None) -> PatchFile:
        stat = self.driver.stat(source or path)
        return PatchFile(CommitFile(path, size, sources=[SourceFile(stat.path, stat.revision)]), list(patches))

    def read_content(self, content: int, start: int, stop: int) -> bytes:
        found, at = b"", start
        for piece in self.reader.run_query(read_content, content, start, stop):
            assert piece.offset <= at < piece.end
            data = piece.data or apply_patches(self.chunks[piece.digest], piece.offset, piece.patches)
            found += data[at - piece.offset : min(stop, piece.end) - piece.offset]
            at = piece.end
        return found

    def read(self, path: str, revision: int | None = None) -> bytes:
        version = self.reader.run_query(open_version, path, revision)
        return self.read_content(version.content, 0, version.stat.size) if version.data is None else version.data

    def compact(self, content: int) -> Code:
        data = self.read_content(content, 0, self.reader.run_query(find_patched, content).size)
        return self.driver.do(CompactPatches(content, self.upload(data, 130))).code

    def prune(self) -> None:
        self.driver.now_ms += 10**6
        while self.reader.run_query(needs_pruning, self.driver.now_ms):
            self.driver.do(Prune())

    def count_rows(self, table: str) -> int:
        return self.reader._db.execute(f"SELECT count(*) FROM {table}").fetchone()[0]


@pytest.fixture
def files(tmp_path):
    with CheckedDriver(tmp_path / "state.db") as driver:
        yield FileStore(driver)


def test_patch_adds_no_chunk_and_preserves_the_old_version(files):
    files.put("/f", bytes(1000))
    before, chunks = files.driver.stat("/f"), files.count_rows("content_chunk")
    assert (
        files.driver.do(files.patch_command("/f", 1002, Patch(95, b"0123456789"), Patch(999, b"end"))).code
        is Code.REPLACED
    )
    assert files.read("/f") == bytes(95) + b"0123456789" + bytes(894) + b"end"
    assert files.read("/f", before.revision) == bytes(1000)
    assert files.count_rows("content_chunk") == chunks
    assert [change.kind for change in files.reader.run_query(list_events, before.revision)[0].changes] == ["modified"]


def test_compaction_changes_no_file_and_keeps_later_patches(files):
    files.put("/f", bytes(1000))
    files.driver.do(files.patch_command("/f", 1000, Patch(0, b"early")))
    early = files.reader.run_query(open_version, "/f").content
    files.driver.do(files.patch_command("/f", 1000, Patch(3, b"later")))
    before = files.driver.stat("/f")
    assert files.compact(early) is Code.OK
    assert (files.driver.stat("/f"), files.read("/f")[:8]) == (before, b"earlater")
    left = files.reader.run_query(find_patched, files.reader.run_query(open_version, "/f").content)
    assert (left.base, left.patches, left.bytes, left.chunks) == (early, 1, 5, 1)
    assert left.accepts_more_patches(1000)


@pytest.mark.parametrize(
    ("size", "patches"),
    [
        (1000, []),
        (1000, [Patch(0, b"")]),
        (1000, [Patch(-1, b"x")]),
        (1000, [Patch(1000, b"x")]),
        (1002, [Patch(1001, b"x")]),
        (1002, [Patch(1000, b"x")]),
        (1000, [Patch(5, b"xx"), Patch(6, b"x")]),
        (1000, [Patch(2**64 - 1, b"x")]),
    ],
)
def test_empty_overlapping_or_out_of_range_patches_are_rejected(files, size, patches):
    files.put("/f", bytes(1000))
    files.driver.assert_rejected(files.patch_command("/f", size, *patches), Code.INVALID)


def test_patch_is_subject_to_the_same_checks_as_other_writes(files):
    driver = files.driver
    driver.do(MakeDirectory("/d"))
    files.put("/d/f", bytes(1000))
    driver.do(SetQuota("/d", bytes=1000))
    driver.assert_rejected(files.patch_command("/d/f", 1001, Patch(1000, b"x")), Code.QUOTA_EXCEEDED)
    driver.assert_rejected(files.patch_command("/d/f", 1, Patch(0, b"x"), source="/d"), Code.IS_A_DIRECTORY)
    driver.assert_rejected(files.patch_command("/", 1, Patch(0, b"x"), source="/d/f"), Code.IS_A_DIRECTORY)
    driver.assert_rejected(PatchFile(CommitFile("/d/f", 1), [Patch(0, b"x")]), Code.INVALID)
    late = files.patch_command("/d/f", 1000, Patch(0, b"x"))
    driver.assert_rejected(Transaction([], [late, Remove("/missing")]), Code.NOT_FOUND)
    assert files.count_rows("patch") == files.count_rows("series") == 0
    driver.do(SetMetadata("/d/f", {"a": "b"}))
    driver.assert_rejected(late, Code.SOURCE_CHANGED)
    driver.assert_rejected(CompactPatches(files.reader.run_query(open_version, "/d/f").content, 1), Code.NOT_FOUND)


def test_compaction_with_a_short_upload_is_rejected(files):
    files.put("/f", bytes(1000))
    files.driver.do(files.patch_command("/f", 1000, Patch(0, b"x")))
    files.driver.assert_rejected(
        CompactPatches(files.reader.run_query(open_version, "/f").content, files.upload(bytes(999))),
        Code.OFFSET_MISMATCH,
    )


def test_chunk_uses_include_files_patched_over_the_chunk(files):
    files.put("/f", b"a" * 100 + b"b" * 100)
    files.driver.do(files.patch_command("/f", 200, Patch(0, b"x")))
    uses = files.reader.run_query(find_chunk_uses, {blake3(b"b" * 100).digest()})
    assert [(use.kind, use.path) for use in uses] == [("file", "/f"), ("version", "/f")]


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", quick_first(4, range(40)))
def test_random_changes_match_a_byte_string_model(files, seed):
    rng, driver, reader = random.Random(seed), files.driver, files.reader
    now, history, patched = {}, [], set()
    driver.do(SetSettings({"history_versions": rng.choice((0, 2, 20))}))
    for _ in range(120):
        path, roll = rng.choice(("/a", "/b", "/c")), rng.random()
        source = rng.choice([*now]) if now and rng.random() < 0.2 else path
        if source not in now or roll < 0.03:
            now[path] = rng.randbytes(rng.randint(1, 900))
            files.put(path, now[path]) if rng.random() < 0.7 else driver.put(path, now[path])
        elif roll < 0.55:
            data, patches, end = bytearray(now[source]), [], 0
            while not patches or (end < len(data) and rng.random() < 0.4):
                at = rng.choice((end, len(data), rng.randint(end, len(data))))
                patches.append(Patch(at, rng.randbytes(40_000 if rng.random() < 0.01 else rng.randint(1, 150))))
                data[at : (end := at + len(patches[-1].data))] = patches[-1].data
            if rng.random() < 0.2:
                del data[rng.randint(end, len(data)) :]
            content = reader.run_query(open_version, source).content
            if driver.do(files.patch_command(path, len(data), *patches, source=source)).code is Code.SOURCE_CHANGED:
                assert files.compact(content) is Code.OK
                assert driver.do(files.patch_command(path, len(data), *patches, source=source)).code < Code.NOT_FOUND
            now[path] = bytes(data)
            patched.add(reader.run_query(open_version, path).content)
        elif roll < 0.65 and source != path:
            driver.do(Copy(source, path, replace=True))
            now[path] = now[source]
        elif roll < 0.75:
            more = rng.randbytes(rng.randint(1, 200))
            is_inline = rng.random() < 0.6
            driver.do(Append(source, len(more), *((more, None) if is_inline else (None, files.upload(more)))))
            now[source] += more
        elif roll < 0.8:
            if (
                run := reader.run_query(find_compactable_inline_bytes, driver.stat(source).inode, len(now[source]))
            ) is not None:
                assert driver.do(CompactAppends(run.content, run.offset, files.store_chunk(run.data))).code is Code.OK
        elif roll < 0.9:
            if left := sorted(content for content in patched if reader.run_query(find_patched, content)):
                assert files.compact(rng.choice(left)) is Code.OK
        elif roll < 0.95:
            files.prune()
            history.clear()
        else:
            driver.do(SetMetadata(source, {"n": str(roll)}))
        history += [(path, driver.machine.revision, data) for path, data in now.items()]
        for path, revision, data in [*history[-len(now) :], rng.choice(history)]:
            assert files.read(path, revision) == data
            start, stop = sorted(rng.sample(range(len(data) + 1), 2))
            assert (
                files.read_content(reader.run_query(open_version, path, revision).content, start, stop)
                == data[start:stop]
            )
    pages = [reader.run_query(export_subtree, "/", limit=10)]
    while pages[-1].next is not None:
        pages.append(reader.run_query(export_subtree, "/", limit=10, cursor=pages[-1].next))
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
    assert {table: files.count_rows(table) for table in tables} == dict.fromkeys(tables, 0)


def test_export_in_small_pages_covers_every_byte_once(files):
    files.put("/f", data := random.Random(1).randbytes(2000))
    files.driver.do(files.patch_command("/f", 2050, Patch(150, b"x"), Patch(1990, bytes(60))))
    files.driver.do(Append("/f", 300, upload=files.upload(b"a" * 300)))
    data = data[:150] + b"x" + data[151:1990] + bytes(60) + b"a" * 300
    db, export = files.reader._db, SubtreeExport("/f", None, files.driver.machine.revision, None, page_bytes=200)
    at, cursor, pages = 0, None, 0
    while not pages or cursor:
        page = export.read(db, namespace.find(db, "/f"), cursor, 10)
        cursor, pages = page.next, pages + 1
        for chunk in page.entries[0].chunks:
            assert chunk.digest == (b"" if at in (100, 1900) else blake3(data[at : at + chunk.length]).digest())
            at += chunk.length
    assert (at, pages > 2) == (len(data), True)
