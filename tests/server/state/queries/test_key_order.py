"""Listings in S3 key order, compared with sorting the keys directly."""

from collections.abc import Iterator
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftfs.errors import NotADirectory, NotFound
from raftfs.server.state.commands import MakeDirectory, Remove, Rename, SetMetadata
from raftfs.server.state.reads.history import list_key_history
from raftfs.server.state.reads.listings import list_entries, list_key_page
from tests.server.state.driver import CheckedDriver, Driver

NAMES = st.text("a-/0\u00e9", min_size=1, max_size=3).filter(lambda name: "/" not in name)
PATHS = st.lists(NAMES, min_size=1, max_size=4).map("/".join)
KEYS = st.text("a-/0\u00e9\U0001f600", max_size=8)


def list_all_keys(driver: Driver, limit: int = 100, top: str = "/top", **options: object) -> list[str]:
    """Return the keys of all pages, relative to ``top``."""
    found, after = list[str](), options.pop("after", None)
    while True:
        page = driver.reader.run_query(list_key_page, top, limit=limit, after=after, **options).with_stats()  # type: ignore[arg-type]
        found += [one.path[len(top) + 1 :] + ("/" if one.is_directory else "") for one in page.entries]
        if page.next is None:
            return found
        after = page.next


def sorted_keys(files: set[str], empty: set[str]) -> list[str]:
    return sorted(files | {f"{name}/" for name in empty}, key=str.encode)


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Driver]:
    with CheckedDriver(tmp_path_factory.mktemp("keys") / "state.db") as driver:
        yield driver


@settings(max_examples=60)
@given(st.lists(PATHS, max_size=12), st.sets(PATHS, max_size=3), KEYS, st.integers(1, 5))
def test_key_listing_of_a_random_tree_matches_sorted_keys(
    shared: Driver, names: list[str], folders: set[str], after: str, limit: int
) -> None:
    shared.do(Remove("/top", "any", recursive=True))
    shared.do(MakeDirectory("/top"))
    for name in names:
        shared.put(f"/top/{name}", parents=True)  # rejected if an ancestor is a file
    for name in folders:
        shared.do(MakeDirectory(f"/top/{name}", parents=True))
    entries = shared.reader.run_query(list_entries, "/top", limit=1000, recursive=True).entries
    files = {one.path[5:] for one in entries if not one.is_directory}
    directories = {one.path[5:] for one in entries if one.is_directory}
    empty = {name for name in directories if not any(one.path[5:].startswith(f"{name}/") for one in entries)}
    everything = sorted_keys(files, empty)
    if everything:
        assert list_all_keys(shared, limit, recursive=True) == everything
    assert list_all_keys(shared, limit, recursive=True, after=after) == [key for key in everything if key > after]
    prefix = after.partition("/")[0]
    assert list_all_keys(shared, limit, recursive=True, after="", prefix=prefix) == [
        key for key in everything if key.startswith(prefix)
    ]
    direct = sorted({key.partition("/")[0] + ("/" if "/" in key else "") for key in everything}, key=str.encode)
    assert list_all_keys(shared, limit, recursive=False, after="") == direct
    for before, key in pairwise(direct):
        assert list_all_keys(shared, limit, recursive=False, after=before)[0] == key


def test_directory_is_a_key_only_if_it_is_empty_or_has_metadata(driver: Driver) -> None:
    for path in ("/top/full/file", "/top/kept/file"):
        driver.put(path, parents=True)
    driver.do(MakeDirectory("/top/empty"))
    driver.do(SetMetadata("/top/kept", {"k": "v"}))
    assert list_all_keys(driver, recursive=True) == ["empty/", "full/file", "kept/", "kept/file"]
    assert [
        one.path
        for one in driver.reader.run_query(list_key_page, "/top/kept", limit=5, recursive=True).with_stats().entries
    ] == [
        "/top/kept",
        "/top/kept/file",
    ]
    assert [
        one.path
        for one in driver.reader.run_query(list_key_page, "/top/empty", limit=5, recursive=False).with_stats().entries
    ] == ["/top/empty"]
    with pytest.raises(NotFound):
        driver.reader.run_query(list_key_page, "/none", limit=5, recursive=True)
    with pytest.raises(NotADirectory):
        driver.reader.run_query(list_key_page, "/top/full/file", limit=5, recursive=True)


def test_keys_can_be_listed_at_an_old_revision(driver: Driver) -> None:
    driver.put("/top/a-b", parents=True)
    driver.put("/top/a/b", parents=True)
    before = driver.machine.revision
    driver.do(Remove("/top/a", "any", recursive=True))
    assert list_all_keys(driver, recursive=True, revision=before) == ["a-b", "a/b"]
    assert list_all_keys(driver, recursive=True) == ["a-b"]


def test_key_history_lists_deleted_replaced_and_renamed_files_at_any_page_size(driver: Driver) -> None:
    for path, data in (("a-b", b"1"), ("a/b", b"22"), ("a/b", b"333"), ("c", b"4")):
        driver.put(f"/top/{path}", data, parents=True)
    driver.do(Remove("/top/a", "any", recursive=True))
    driver.put("/top/a", b"a file now")
    driver.do(Remove("/top/c", "any"))
    driver.do(Rename("/top", "/moved"))
    driver.put("/top/c", b"of another directory", parents=True)
    expected = [("a", 10), ("a-b", 1), ("a/b", 3), ("a/b", 2), ("c", 20), ("c", 1)]
    for limit in range(1, 8):
        found, after, before = list[tuple[str, int]](), "", None
        while True:
            page = driver.reader.run_query(list_key_history, "/top", limit=limit, after=after, before=before)
            found += [(one.stat.path[5:], one.stat.size) for one in page.entries]
            if page.after is None:
                break
            assert len(page.entries) == limit
            after, before = page.after, page.before
        assert found == expected, limit
    removed = [one.removed for one in driver.reader.run_query(list_key_history, "/top", limit=10).entries]
    assert removed == [True, True, True, False, False, True]
    removals = driver.reader.run_query(list_key_history, "/top", limit=10).removals
    assert [one.path[5:] for one in removals] == ["a", "a-b", "a/b", "c"]
    only = driver.reader.run_query(list_key_history, "/top", limit=10, prefix="a-")
    assert [one.stat.path for one in only.entries] == ["/top/a-b"]


def test_key_history_lists_only_current_directory_keys(driver: Driver) -> None:
    for path in ("/top/full/file", "/top/kept/file"):
        driver.put(path, parents=True)
    for path in ("/top/empty", "/top/gone"):
        driver.do(MakeDirectory(path))
    driver.do(SetMetadata("/top/kept", {"k": "v"}))
    driver.do(Remove("/top/gone"))
    for limit in (1, 2, 9):
        found, after = list[str](), ""
        while True:
            page = driver.reader.run_query(list_key_history, "/top", limit=limit, after=after)
            found += [one.stat.path[5:] for one in page.entries]
            if page.after is None:
                break
            after = page.after
        assert found == ["empty", "full/file", "kept", "kept/file"]


def test_key_history_terminates_for_directories_that_once_contained_each_other(driver: Driver) -> None:
    driver.put("/top/a/b/f", b"1", parents=True)
    driver.do(Rename("/top/a/b", "/top/b"))
    driver.do(Rename("/top/a", "/top/b/a"))
    page = driver.reader.run_query(list_key_history, "/top", limit=10)
    assert [one.stat.path for one in page.entries] == ["/top/a/b/f", "/top/b/a", "/top/b/f"]
    assert page.after is None
