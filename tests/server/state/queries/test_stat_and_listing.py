"""Stat and open at current and old revisions, and listings: pagination, order, cursors and globs."""

import pytest

from raftfs import limits
from raftfs.common.patterns import GlobMatcher
from raftfs.errors import InvalidRequest, IsADirectory, NotADirectory, NotFound
from raftfs.server.state.commands import CommitFile, Copy, Envelope, MakeDirectory, Remove, Rename, SetMetadata, encode
from raftfs.server.state.queries.listing import ListingQuery, encode_listing_cursor
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.reads.listings import list_entries
from tests.server.state.driver import Driver, without_directory_times


@pytest.fixture
def tree(driver: Driver) -> Driver:
    for path in ("/a/b/one.py", "/a/b/two.txt", "/a/zero.py", "/a-b/x.py", "/c"):
        driver.put(path, path.encode(), parents=True)
    return driver


def test_stat_and_open_return_none_for_a_missing_path(tree: Driver) -> None:
    for path in ("/none", "/none/none", "/c/below-a-file", "/a/b/none"):
        assert tree.reader.run_query(stat_path, path) is None
        assert tree.reader.run_query(open_version, path) is None
        assert tree.reader.run_query(stat_path, path, 1) is None


def test_root_is_a_directory_at_revision_0(driver: Driver) -> None:
    stat = driver.stat("/")
    assert (stat.is_directory, stat.revision, stat.path) == (True, 0, "/")
    with pytest.raises(IsADirectory):
        driver.reader.run_query(open_version, "/")


def test_path_can_be_read_at_each_old_revision(driver: Driver) -> None:
    driver.put("/f", b"1")
    driver.put("/f", b"2")
    driver.do(Rename("/f", "/g"))
    driver.put("/f", b"4")
    driver.do(SetMetadata("/f", {"k": "v"}))
    driver.do(Remove("/f"))
    assert [driver.reader.run_query(stat_path, "/f", revision) is not None for revision in range(7)] == [
        False,
        True,
        True,
        False,
        True,
        True,
        False,
    ]
    assert [driver.read("/f", revision) for revision in (1, 2, 4, 5)] == [b"1", b"2", b"4", b"4"]
    assert driver.stat("/f", 4).metadata == {}
    assert driver.stat("/f", 5).metadata == {"k": "v"}
    assert driver.read("/g", 6) == b"2"


def test_old_revisions_are_readable_below_renamed_and_replaced_directories(tree: Driver) -> None:
    before = tree.machine.revision
    tree.do(Rename("/a", "/moved"))
    moved = tree.machine.revision
    tree.put("/moved/b/one.py", b"new")
    tree.do(MakeDirectory("/other"))
    tree.do(Rename("/other", "/moved", replace=True))
    assert tree.read("/a/b/one.py", before) == b"/a/b/one.py"
    assert tree.read("/moved/b/one.py", moved) == b"/a/b/one.py"
    assert tree.read("/moved/b/one.py", moved + 1) == b"new"
    assert tree.list_paths("/moved") == []
    assert tree.list_paths("/", revision=before) == [
        "/a",
        "/a/b",
        "/a/b/one.py",
        "/a/b/two.txt",
        "/a/zero.py",
        "/a-b",
        "/a-b/x.py",
        "/c",
    ]


@pytest.mark.parametrize("revision", [-1, 6, 2**70])
def test_nonexistent_revision_is_rejected(tree: Driver, revision: int) -> None:
    assert tree.machine.revision == 5
    for read in (stat_path, open_version):
        with pytest.raises(InvalidRequest):
            tree.reader.run_query(read, "/c", revision)
    with pytest.raises(InvalidRequest):
        tree.reader.run_query(list_entries, "/", limit=1, revision=revision)


def test_listing_is_depth_first_with_names_in_byte_order(tree: Driver) -> None:
    assert tree.list_paths("/", recursive=False) == ["/a", "/a-b", "/c"]
    assert tree.list_paths("/a") == ["/a/b", "/a/b/one.py", "/a/b/two.txt", "/a/zero.py"]


@pytest.mark.parametrize("limit", [1, 2, 3, 7, 8, 9])
@pytest.mark.parametrize("recursive", [False, True])
def test_pages_concatenate_to_the_full_listing(tree: Driver, limit: int, recursive: bool) -> None:
    pages = tree.pages("/", limit=limit, recursive=recursive)
    assert all(len(page.entries) == limit for page in pages[:-1])
    assert [stat for page in pages for stat in page.entries] == tree.all_entries("/", recursive=recursive)
    assert {page.revision for page in pages} == {tree.machine.revision}


def test_full_last_page_has_no_next_cursor(tree: Driver) -> None:
    assert tree.reader.run_query(list_entries, "/", limit=3).next is None


@pytest.mark.parametrize("recursive", [False, True])
def test_later_pages_show_the_revision_of_the_first(tree: Driver, recursive: bool) -> None:
    whole = tree.all_entries("/", recursive=recursive)
    page = tree.reader.run_query(list_entries, "/", limit=1, recursive=recursive)
    seen = page.entries
    changes = [
        Remove("/c"),
        Rename("/a", "/z"),
        CommitFile("/a-b/x.py", 1, data=b"2"),
        CommitFile("/b", 0, data=b""),
        Remove("/z", recursive=True),
        Copy("/a-b", "/a"),
        Remove("/a-b", recursive=True),
    ]
    while page.next is not None:
        if changes:
            tree.do(changes.pop(0))
        page = tree.reader.run_query(list_entries, "/", limit=1, recursive=recursive, cursor=page.next)
        seen += page.entries
    assert without_directory_times(seen) == without_directory_times(whole)


def test_cursor_stays_valid_after_the_directory_is_deleted(tree: Driver) -> None:
    page = tree.reader.run_query(list_entries, "/a", limit=1)
    tree.do(Remove("/a", recursive=True))
    assert [stat.path for stat in tree.reader.run_query(list_entries, "/a", limit=9, cursor=page.next).entries] == [
        "/a/zero.py"
    ]
    with pytest.raises(NotFound):
        tree.reader.run_query(list_entries, "/a", limit=9)


def test_cursor_of_another_listing_is_rejected(tree: Driver) -> None:
    cursor = tree.reader.run_query(list_entries, "/a", limit=1, recursive=True).next
    assert cursor is not None
    for path, query in (
        ("/", {"recursive": True}),
        ("/a", {"recursive": False}),
        ("/a", {"recursive": True, "glob": "*"}),
        ("/a", {"recursive": True, "revision": 1}),
    ):
        with pytest.raises(InvalidRequest):
            tree.reader.run_query(list_entries, path, limit=1, cursor=cursor, **query)
    assert tree.reader.run_query(
        list_entries, "/a", limit=1, recursive=True, cursor=cursor, revision=tree.machine.revision
    ).entries


@pytest.mark.parametrize("cursor", ["", "x", "!!!!", "\u00e9", "kA==", "AAAA" * 50, "gA", "a+b/"])
def test_malformed_cursor_is_rejected(tree: Driver, cursor: str) -> None:
    with pytest.raises(InvalidRequest):
        tree.reader.run_query(list_entries, "/a", limit=1, cursor=cursor)


@pytest.mark.parametrize(("revision", "last"), [(5, []), (99, ["b"]), (-1, ["b"])])
def test_forged_cursor_is_rejected(tree: Driver, revision: int, last: list[str]) -> None:
    query = ListingQuery("/a", True, None)
    with pytest.raises(InvalidRequest):
        tree.reader.run_query(
            list_entries, "/a", limit=1, recursive=True, cursor=encode_listing_cursor(query, revision, last)
        )


def test_listing_resumes_after_an_entry_that_does_not_exist(tree: Driver) -> None:
    cursor = encode_listing_cursor(ListingQuery("/a", True, None), tree.machine.revision, ["", "x"])
    continued = tree.reader.run_query(list_entries, "/a", limit=100, recursive=True, cursor=cursor)
    assert continued.entries == tree.reader.run_query(list_entries, "/a", limit=100, recursive=True).entries != []


def test_listing_rejects_a_file_a_missing_path_and_an_invalid_limit(tree: Driver) -> None:
    with pytest.raises(NotADirectory):
        tree.reader.run_query(list_entries, "/c", limit=1)
    for path in ("/none", "/c/x"):
        with pytest.raises(NotFound):
            tree.reader.run_query(list_entries, path, limit=1)
    for limit in (0, -1, limits.PAGE_ENTRIES_MAX + 1):
        with pytest.raises(InvalidRequest):
            tree.reader.run_query(list_entries, "/", limit=limit)


def test_large_directory_is_paginated(driver: Driver) -> None:
    names = [f"/d/{number:04}" for number in range(3_000)]
    driver.do(MakeDirectory("/d"))
    driver.apply_entry(*(encode(Envelope(CommitFile(name, 0, data=b""), 1)) for name in names))
    assert driver.list_paths("/d", limit=700, recursive=False) == names
    assert driver.list_paths("/", limit=999) == ["/d", *names]


def test_recursive_listing_is_complete_when_read_ahead_is_dropped(driver: Driver) -> None:
    """Each nested directory has more entries than one query returns, so dropped entries must be reread."""
    paths, parent = [], ""
    for _ in range(12):
        driver.do(MakeDirectory(f"{parent}/0-dir"))
        driver.apply_entry(*(encode(Envelope(CommitFile(f"{parent}/{n:04}", 0, data=b""), 1)) for n in range(600)))
        paths += [f"{parent}/0-dir", *(f"{parent}/{n:04}" for n in range(600))]
        parent += "/0-dir"
    expected = sorted(paths, key=lambda path: [name.encode() for name in path.split("/")])
    assert driver.list_paths("/", limit=10_000) == expected
    assert driver.list_paths("/", limit=500) == expected


@pytest.mark.parametrize(
    ("glob", "recursive", "expected"),
    [
        ("*", False, ["/a", "/a-b", "/c"]),
        ("a*", False, ["/a", "/a-b"]),
        ("c", False, ["/c"]),
        ("C", False, []),
        ("[ac]", False, ["/a", "/c"]),
        ("[!a]", False, ["/c"]),
        ("[^a]", False, ["/c"]),
        ("*[[:punct:]]*", False, ["/a-b"]),
        ("a/zero.py/**", True, []),
        ("?", False, ["/a", "/c"]),
        ("*", True, ["/a", "/a-b", "/c"]),
        ("*/*.py", True, ["/a/zero.py", "/a-b/x.py"]),
        ("**/*.py", True, ["/a/b/one.py", "/a/zero.py", "/a-b/x.py"]),
        ("a/**", True, ["/a", "/a/b", "/a/b/one.py", "/a/b/two.txt", "/a/zero.py"]),
        ("a/**/*.py", True, ["/a/b/one.py", "/a/zero.py"]),
        ("**/b/**", True, ["/a/b", "/a/b/one.py", "/a/b/two.txt"]),
        ("a/b/one.py", True, ["/a/b/one.py"]),
        ("nothing/**", True, []),
    ],
)
@pytest.mark.parametrize("limit", [1, 100])
def test_glob_selects_the_matching_paths(
    tree: Driver, glob: str, recursive: bool, expected: list[str], limit: int
) -> None:
    assert tree.list_paths("/", glob=glob, recursive=recursive, limit=limit) == expected


@pytest.mark.parametrize("glob", ["", "x" * 1025])
def test_empty_or_overlong_glob_is_rejected(tree: Driver, glob: str) -> None:
    with pytest.raises(InvalidRequest):
        tree.reader.run_query(list_entries, "/", limit=1, glob=glob)


def test_glob_with_a_slash_requires_a_recursive_listing(tree: Driver) -> None:
    with pytest.raises(InvalidRequest):
        tree.reader.run_query(list_entries, "/", limit=1, glob="a/*")


def test_pathological_glob_does_not_backtrack_exponentially() -> None:
    glob = GlobMatcher("*a" * 400 + "/" + "**/" * 50 + "b")
    positions = glob.start()
    for name in ["a" * 255] * 200:
        positions = glob.step(positions, name)
    assert not glob.is_match(positions)


def test_consecutive_double_stars_are_collapsed() -> None:
    glob = GlobMatcher("**/" * 300 + "b")
    assert len(glob.start()) == 2
    assert glob.is_match(glob.step(glob.step(glob.start(), "a"), "b"))


def test_page_with_few_matches_ends_early(driver: Driver) -> None:
    count = limits.PAGE_SCAN_ENTRIES_MAX + 1
    directory, file = driver.do(MakeDirectory("/d")).stat, driver.put("/f").stat
    assert directory is not None
    assert file is not None
    driver.machine._db.execute(
        "WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i + 1 < ?)"
        " INSERT INTO dirent SELECT ?, printf('%06d', i), ?, 1 FROM n",
        (count, directory.inode, file.inode),
    )
    first = driver.reader.run_query(list_entries, "/d", limit=10, glob=f"*{count - 1}")
    assert first.entries == []
    assert first.next is not None
    second = driver.reader.run_query(list_entries, "/d", limit=10, glob=f"*{count - 1}", cursor=first.next)
    assert [stat.path for stat in second.entries] == [f"/d/{count - 1:06}"]
    assert second.next is None


def test_page_with_large_metadata_ends_early(driver: Driver) -> None:
    metadata = {"k": "v" * 8_000}
    count = limits.PAGE_BYTES_MAX // 8_000 + 50
    driver.apply_entry(
        *(encode(Envelope(CommitFile(f"/{n:04}", 0, data=b"", metadata=metadata), 1)) for n in range(count))
    )
    pages = driver.pages("/", limit=limits.PAGE_ENTRIES_MAX)
    assert len(pages) == 2
    assert sum(len(page.entries) for page in pages) == count


def test_read_transaction_does_not_see_concurrent_writes(driver: Driver) -> None:
    driver.put("/f", b"1")
    with driver.reader.transaction():
        before = driver.reader.applied_position()
        driver.put("/f", b"2")
        assert driver.read("/f") == b"1"
        assert driver.reader.applied_position() == before
        with driver.reader.transaction():
            assert driver.stat("/f").revision == 1
        assert driver.stat("/f").revision == 1
    assert driver.read("/f") == b"2"


def test_read_transaction_ends_after_an_error(driver: Driver) -> None:
    with pytest.raises(NotFound), driver.reader.transaction():
        driver.reader.run_query(list_entries, "/none", limit=1)
    driver.put("/f", b"2")
    assert driver.read("/f") == b"2"


def test_lookup_and_listing_queries_neither_sort_nor_scan(driver: Driver) -> None:
    """Every query uses an index, so its cost does not grow with the directory."""
    queries = [
        "SELECT inode FROM dirent WHERE parent = 1 AND name = 'x'",
        "SELECT d.name, v.size FROM dirent d CROSS JOIN version v ON v.inode = d.inode"
        " WHERE d.parent = 1 AND d.name > 'x' ORDER BY d.name LIMIT 5",
        "SELECT name, inode FROM dirent WHERE parent = 1 AND name > 'x' AND rev_from <= 3 UNION ALL"
        " SELECT name, inode FROM dirent_past WHERE parent = 1 AND name > 'x' AND rev_from <= 3 AND rev_to > 3"
        " ORDER BY name LIMIT 5",
    ]
    for query in queries:
        plan = [row[3] for row in driver.machine._db.execute(f"EXPLAIN QUERY PLAN {query}")]
        assert not any("TEMP B-TREE" in step or step.startswith("SCAN") for step in plan), plan
