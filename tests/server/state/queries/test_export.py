"""The export lists the tree at one revision with each file's chunks, in pages that neither skip nor repeat anything."""

import random
from pathlib import Path

import msgspec
import pytest
from blake3 import blake3

from raftfs.errors import InvalidRequest, NotFound
from raftfs.server.state import ExportedEntry
from raftfs.server.state.commands import (
    Append,
    ChunkRef,
    CommitFile,
    CompactAppends,
    MakeDirectory,
    Remove,
    Rename,
    SetMetadata,
    UploadBegin,
    UploadChunk,
)
from raftfs.server.state.queries.export import SubtreeExport
from raftfs.server.state.reads.contents import find_compactable_inline_bytes
from raftfs.server.state.reads.exports import export_subtree
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.storage import schema
from raftfs.server.state.tables import namespace
from tests.server.state.driver import CheckedDriver, Driver, chunk, without_directory_times
from tests.support.seeds import choose_seed

SMALL_PAGE_BYTES = 1_000


def upload(tree: Driver, path: str, chunks: list[ChunkRef]) -> None:
    started = tree.do(UploadBegin(path, 3_600_000)).upload
    assert started is not None
    offset = 0
    for one in chunks:
        assert tree.do(UploadChunk(started.id, offset, one)).upload is not None
        offset += one.length
    tree.do(CommitFile(path, offset, upload=started.id))


@pytest.fixture
def tree(driver: Driver) -> Driver:
    driver.do(MakeDirectory("/a"))
    driver.do(SetMetadata("/a", metadata={"owner": "me"}, content_type=None))
    driver.do(MakeDirectory("/a/empty"))
    driver.put("/a/small", b"some bytes", metadata={"k": "v"}, content_type="text/plain")
    driver.put("/a/nothing", b"")
    driver.put("/a-first", b"sorts before what is in /a if paths are compared as text")
    upload(driver, "/large", [chunk(number) for number in range(60)])
    return driver


def without_times(entries: list[ExportedEntry]) -> list[ExportedEntry]:
    """An export has a directory's last change of names only until the next one."""
    stats = without_directory_times(one.stat for one in entries)
    return [msgspec.structs.replace(one, stat=stat) for one, stat in zip(entries, stats, strict=True)]


def export_all(tree: Driver, path: str = "/", *, limit: int = 1000, **query: object) -> list[ExportedEntry]:
    found: list[ExportedEntry] = []
    cursor = None
    while True:
        page = tree.reader.run_query(export_subtree, path, limit=limit, cursor=cursor, **query)  # type: ignore[arg-type]
        assert len(page.entries) <= limit
        found += without_times(page.entries)
        cursor = page.next
        if cursor is None:
            return found


def test_export_lists_entries_in_path_order_with_their_chunks(tree: Driver) -> None:
    found = export_all(tree)
    order = ["/", "/a", "/a/empty", "/a/nothing", "/a/small", "/a-first", "/large"]
    assert [one.stat.path for one in found] == order
    by_path = {one.stat.path: one for one in found}
    assert by_path["/a/small"].chunks == (ChunkRef(blake3(b"some bytes").digest(), 10),)
    assert by_path["/a/nothing"].chunks == ()
    assert by_path["/large"].chunks == tuple(chunk(number) for number in range(60))
    assert by_path["/a"].stat.metadata == {"owner": "me"}
    assert [one.stat for one in found[1:]] == without_directory_times(tree.all_entries("/"))


def test_export_includes_small_file_data_only_if_changed_after_since(tree: Driver) -> None:
    assert all(one.data is None for one in export_all(tree))
    assert {one.stat.path: one.data for one in export_all(tree, since=0) if one.data is not None} == {
        "/a/small": b"some bytes",
        "/a/nothing": b"",
        "/a-first": b"sorts before what is in /a if paths are compared as text",
    }
    since = tree.machine.revision
    tree.put("/a/small", b"changed")
    newer = {one.stat.path for one in export_all(tree, since=since) if one.data is not None}
    assert newer == {"/a/small"}


@pytest.mark.parametrize("limit", [1, 2, 3, 1000])
def test_all_pages_show_the_revision_of_the_first(tree: Driver, limit: int) -> None:
    before, revision = export_all(tree), tree.machine.revision
    page = tree.reader.run_query(export_subtree, "/", limit=limit)
    found = list(page.entries)
    while page.next is not None:
        tree.do(Rename("/a", "/b"))
        tree.put("/b/small", b"other bytes")
        tree.do(Remove("/large"))
        tree.do(Rename("/b", "/a"))
        page = tree.reader.run_query(export_subtree, "/", limit=limit, cursor=page.next)
        assert page.revision == revision
        found += page.entries
    assert without_times(found) == before == export_all(tree, revision=revision)


def test_file_with_many_chunks_spans_several_pages(tree: Driver) -> None:
    revision = tree.machine.revision
    export = SubtreeExport("/", None, revision, None, page_bytes=SMALL_PAGE_BYTES)
    db = schema.open_reader(tree.path)
    top = namespace.find(db, "/")
    assert top is not None
    cursor, pages, parts = None, 0, []
    while True:
        page = export.read(db, top, cursor, 1000)
        pages += 1
        parts += [one for one in page.entries if one.stat.path == "/large"]
        cursor = page.next
        if cursor is None:
            break
    db.close()
    assert pages > 5
    assert [one.more for one in parts] == [True] * (len(parts) - 1) + [False]
    assert [ref for one in parts for ref in one.chunks] == [chunk(number) for number in range(60)]
    assert [one.offset for one in parts] == [
        sum(ref.length for earlier in parts[:number] for ref in earlier.chunks) for number in range(len(parts))
    ]


def test_export_can_be_limited_to_a_file_or_a_subtree(tree: Driver) -> None:
    assert [one.stat.path for one in export_all(tree, "/a/small")] == ["/a/small"]
    assert [one.stat.path for one in export_all(tree, "/a", limit=1)] == ["/a", "/a/empty", "/a/nothing", "/a/small"]


def test_export_is_complete_when_small_files_need_several_queries(driver: Driver) -> None:
    for number in range(230):
        driver.do(CommitFile(f"/{number % 7}/{number}", 3, data=b"%03d" % number, parents=True))
    driver.put("/3/3", b"changed")
    driver.do(Remove("/3/10"))
    assert [one.stat for one in export_all(driver, limit=150)[1:]] == without_directory_times(driver.all_entries("/"))
    before = export_all(driver, limit=150, revision=driver.machine.revision - 2, since=0)
    assert {one.data for one in before if not one.stat.is_directory} == {b"%03d" % number for number in range(230)}


def test_invalid_path_limit_revision_or_cursor_is_rejected(tree: Driver) -> None:
    with pytest.raises(NotFound):
        tree.reader.run_query(export_subtree, "/gone", limit=1)
    for limit in (0, 10_001):
        with pytest.raises(InvalidRequest):
            tree.reader.run_query(export_subtree, "/", limit=limit)
    with pytest.raises(InvalidRequest):
        tree.reader.run_query(export_subtree, "/", limit=1, revision=tree.machine.revision + 1)
    of_a_list = tree.reader.run_query(list_entries, "/", limit=1, recursive=True).next
    of_another = tree.reader.run_query(export_subtree, "/a", limit=1).next
    for cursor in (of_a_list, of_another, "nonsense", ""):
        with pytest.raises(InvalidRequest):
            tree.reader.run_query(export_subtree, "/", limit=1, cursor=cursor)
    ours = tree.reader.run_query(export_subtree, "/", limit=1).next
    with pytest.raises(InvalidRequest):
        tree.reader.run_query(list_entries, "/", limit=1, recursive=True, cursor=ours)
    with pytest.raises(InvalidRequest):
        tree.reader.run_query(export_subtree, "/", limit=1, cursor=ours, revision=0)


def test_export_at_an_old_revision_matches_the_export_taken_then(tmp_path: Path) -> None:
    rng = random.Random(choose_seed())
    with CheckedDriver(tmp_path / "random.db") as driver:
        seen = {}
        for step in range(120):
            names = [f"/{rng.choice('abc')}", f"/{rng.choice('abc')}/{rng.choice('xyz')}"]
            commands = [
                MakeDirectory(names[0], exist_ok=True),
                CommitFile(names[1], 4, data=b"%04d" % step, parents=True),
                Rename(rng.choice(names), f"/{rng.choice('abcd')}", replace=True),
                Remove(rng.choice(names), recursive=True),
            ]
            driver.do(rng.choice(commands))
            seen[driver.machine.revision] = export_all(driver, since=0)
        for revision, was in seen.items():
            assert export_all(driver, revision=revision, since=0, limit=rng.choice([1, 2, 1000])) == was


def test_appends_compacted_between_two_pages_are_exported_once(driver: Driver) -> None:
    """The next page then starts in the middle of the new chunk."""
    pieces = [bytes([number]) * 700 for number in range(60)]
    for piece in pieces:
        driver.do(Append("/log", len(piece), data=piece))
    size, revision = 60 * 700, driver.machine.revision
    db = driver.reader._db
    root = namespace.find(db, "/", revision)
    assert root is not None
    found, cursor = list[ExportedEntry](), None
    while cursor is not None or not found:
        page = SubtreeExport("/", revision, revision, None, SMALL_PAGE_BYTES).read(db, root, cursor, 100)
        if not found:
            found, cursor = list(page.entries), page.next
            tail = driver.reader.run_query(find_compactable_inline_bytes, driver.stat("/log").inode, size)
            assert tail is not None
            driver.do(CompactAppends(tail.content, tail.offset, ChunkRef(blake3(tail.data).digest(), len(tail.data))))
            continue
        found, cursor = found + list(page.entries), page.next
    log = [entry for entry in found if entry.stat.path == "/log"]
    assert len(log) > 1
    ends = [entry.offset + sum(chunk.length for chunk in entry.chunks) for entry in log]
    assert [0, *ends] == [*(entry.offset for entry in log), size]
