"""Listings and exports of a revision from which some entries were pruned."""

import pytest

from raftfs.errors import Pruned
from raftfs.server.state.commands import Prune, Remove, SetMetadata, SetSettings, Stat
from raftfs.server.state.reads.exports import export_subtree
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.tables.namespace import PRUNED_REVISION
from tests.server.state.driver import Driver

KNOWN = {"/d": False, "/d/a": True, "/d/busy": False, "/d/recreated": False, "/d/z": True, "/e": True}


@pytest.fixture
def revision(driver: Driver) -> int:
    """A revision that has lost a file's version, a file's name, and the metadata of a directory."""
    driver.do(SetSettings({"history_versions": 1}))
    for path in [*KNOWN][1:]:
        driver.put(path, b"old", parents=True)
    revision = driver.reader.revision()
    for number in range(4):
        driver.put("/d/busy", b"%d" % number)
        driver.do(Remove("/d/recreated"))
        driver.put("/d/recreated", b"%d" % number)
        driver.do(SetMetadata("/d", {"run": str(number)}))
    driver.do(Prune(), at_ms=driver.now_ms + 3_600_000)
    return revision


def known(entries: list[Stat]) -> list[tuple[str, bool]]:
    return [(one.path, one.revision != PRUNED_REVISION) for one in entries]


@pytest.mark.parametrize("limit", [1, 100])
@pytest.mark.parametrize("tops", [(), ("/d/a", "/d/busy", "/d/recreated", "/d/z", "/e")])
def test_listing_continues_after_pruned_entries(driver: Driver, revision: int, limit: int, tops: tuple[str]) -> None:
    with pytest.raises(Pruned):
        driver.reader.run_query(list_entries, "/", limit=limit, recursive=True, revision=revision, tops=tops)
    entries, cursor = [], None
    while not entries or cursor is not None:
        page = driver.reader.run_query(
            list_entries,
            "/",
            limit=limit,
            cursor=cursor,
            recursive=True,
            revision=revision,
            tops=tops,
            placeholders=True,
        )
        entries += page.entries
        cursor = page.next
    assert known(entries) == [*KNOWN.items()]
    assert [one.path for one in entries if one.is_directory] == ["/d"]


@pytest.mark.parametrize("limit", [1, 100])
def test_export_continues_after_pruned_entries(driver: Driver, revision: int, limit: int) -> None:
    entries, cursor = [], None
    while not entries or cursor is not None:
        page = driver.reader.run_query(
            export_subtree, "/d", limit=limit, cursor=cursor, revision=revision, since=0, placeholders=True
        )
        entries += page.entries
        cursor = page.next
    assert known([one.stat for one in entries]) == [*KNOWN.items()][:-1]
    assert [one.data for one in entries] == [None, b"old", None, None, b"old"]
    for path in ("/d/busy", "/d/recreated", "/d/recreated/below"):
        with pytest.raises(Pruned):
            driver.reader.run_query(export_subtree, path, limit=limit, revision=revision, placeholders=True)
