"""Watch events: each kind of change is reported in order, and a gap is an error.

``test_model`` checks completeness, by maintaining mirrors of the tree from events alone.
"""

from functools import partial
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.errors import InvalidRequest, Pruned
from raftfs.server.state import Change, changes_seen_under_prefix
from raftfs.server.state.commands import (
    Append,
    Command,
    CommitFile,
    Copy,
    MakeDirectory,
    Remove,
    Rename,
    SetMetadata,
    Undelete,
)
from raftfs.server.state.queries.events import EVENTS_PAGE_MAX, MovedOutOfWatchedTree
from raftfs.server.state.reads.history import list_events
from raftfs.server.state.reads.position import read_revision_at_time
from tests.server.state.driver import Driver, open_test_machine

EXPECTED_CHANGES: list[tuple[Command, Change]] = [
    (MakeDirectory("/d/e", parents=True), Change("created", "/d/e", True, 0, 1)),
    (CommitFile("/d/f", 1, data=b"1"), Change("created", "/d/f", False, 1, 2)),
    (CommitFile("/d/f", 2, data=b"12"), Change("modified", "/d/f", False, 2, 3)),
    (Append("/d/f", 1, data=b"3"), Change("modified", "/d/f", False, 3, 4)),
    (Append("/d/g", 1, data=b"1"), Change("created", "/d/g", False, 1, 5)),
    (SetMetadata("/d/f", {"k": "v"}), Change("metadata", "/d/f", False, 3, 6)),
    (Rename("/d/f", "/d/g", replace=True), Change("renamed", "/d/g", False, 3, 6, "/d/f", replaced=True)),
    (Copy("/d", "/c"), Change("copied", "/c", True, 0, 8, "/d")),
    (Remove("/d", recursive=True), Change("removed", "/d", True, 0, 1)),
    (Undelete("/d"), Change("restored", "/d", True, 0, 1)),
]


def test_each_command_produces_the_matching_change(driver: Driver) -> None:
    for revision, (command, change) in enumerate(EXPECTED_CHANGES, start=1):
        assert driver.do(command).revision == revision
        assert driver.reader.run_query(list_events, revision - 1) == [(revision, revision - 1, driver.now_ms, [change])]
    driver.do(MakeDirectory("/d/e", exist_ok=True))  # changes nothing
    driver.do(Remove("/nothing"))
    driver.reopen()
    events = driver.reader.run_query(list_events, 0)
    assert [event.changes for event in events] == [[change] for _, change in EXPECTED_CHANGES]
    assert driver.reader.run_query(list_events, 4) == events[4:]
    assert driver.reader.run_query(list_events, len(EXPECTED_CHANGES)) == []
    with pytest.raises(InvalidRequest, match="does not exist yet"):
        driver.reader.run_query(list_events, len(EXPECTED_CHANGES) + 1)


def test_command_with_several_revisions_is_one_event(driver: Driver) -> None:
    """This also holds when watching from a revision inside the command, such as one taken from a file's ETag."""
    for name in "abc":
        driver.do(CommitFile(f"/d/{name}", 0, data=b"", parents=True))
    driver.do(Copy("/d", "/e"))
    assert driver.machine.revision == 6
    (event,) = driver.reader.run_query(list_events, 3)
    assert (event.since, event.revision) == (3, 6)
    assert [driver.reader.run_query(list_events, since) for since in (4, 5, 6)] == [[event], [event], []]


def test_event_pages_are_contiguous_and_limited_in_size(driver: Driver) -> None:
    number = EVENTS_PAGE_MAX + 10
    for count in range(number):
        driver.put("/f", b"%d" % count)
    first = driver.reader.run_query(list_events, 0)
    assert [event.revision for event in first + driver.reader.run_query(list_events, first[-1].revision)] == [
        *range(1, number + 1)
    ]
    long = "/" + "/".join(["x" * 250] * 16)
    for _ in range(30):
        driver.put(long, b"", parents=True)
    assert 0 < len(driver.reader.run_query(list_events, number)) < 30, "a page has a size, too"


def test_events_are_pruned_by_count_and_by_age(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, events_max=3, events_min=0)) as driver:
        for name in "abcde":
            driver.put(f"/{name}")
        assert [event.revision for event in driver.reader.run_query(list_events, 2)] == [3, 4, 5]
        with pytest.raises(Pruned, match="revision 1"):
            driver.reader.run_query(list_events, 1)
        driver.now_ms += limits.EVENT_AGE_MS_MAX + 10
        driver.do(Remove("/nothing"))
        assert driver.reader.run_query(list_events, 5) == []
        with pytest.raises(Pruned):
            driver.reader.run_query(list_events, 4)
        driver.put("/f")
        assert [event.revision for event in driver.reader.run_query(list_events, 5)] == [6]
        with pytest.raises(Pruned):
            driver.reader.run_query(list_events, 4)


def test_newest_events_are_retained_regardless_of_age(tmp_path: Path) -> None:
    """A clock that is far ahead for one command must not delete events that a client still needs."""
    with Driver(tmp_path / "state.db", partial(open_test_machine, events_min=2)) as driver:
        for name in "abcde":
            driver.put(f"/{name}")
        driver.now_ms += 2 * limits.EVENT_AGE_MS_MAX
        driver.do(Remove("/nothing"))
        assert [event.revision for event in driver.reader.run_query(list_events, 3)] == [4, 5]
        with pytest.raises(Pruned):
            driver.reader.run_query(list_events, 2)


def directory_change(kind: str, source: str, target: str, *, replaced: bool = False) -> Change:
    return Change(kind, target, is_directory=True, size=0, revision=7, source=source, replaced=replaced)


def test_watch_of_a_subtree_reveals_no_paths_outside_it() -> None:
    reset = Change("reset", "/a/b", is_directory=True, size=0, revision=0)
    inside = directory_change("renamed", "/a/b/c", "/a/b/d")
    expected = {
        inside: inside,
        directory_change("renamed", "/a/b/c", "/secret"): MovedOutOfWatchedTree("removed", "/a/b/c", True, 0, 7),
        directory_change("copied", "/a/b/c", "/secret"): None,
        directory_change("renamed", "/secret", "/a/b/c", replaced=True): Change(
            "copied", "/a/b/c", True, 0, 7, replaced=True
        ),
        directory_change("copied", "/secret", "/a/b"): Change("copied", "/a/b", True, 0, 7),
        directory_change("renamed", "/a", "/secret"): MovedOutOfWatchedTree("reset", "/a/b", True, 0, 0),
        directory_change("renamed", "/secret", "/a"): reset,
        directory_change("copied", "/a", "/secret"): None,
        directory_change("copied", "/secret", "/a"): reset,
        Change("removed", "/a", True, 0, 1): reset,
        Change("restored", "/a", True, 0, 1): reset,
        Change("removed", "/a", False, 0, 1): None,
        Change("created", "/a", True, 0, 1): None,
        Change("metadata", "/", True, 0, 1): None,
        Change("created", "/a/bc", False, 0, 1): None,
    }
    for change, seen in expected.items():
        assert changes_seen_under_prefix([change], "/a/b") == ([] if seen is None else [seen]), change
        assert changes_seen_under_prefix([change], "/") == [change]


def test_revision_at_maps_event_times_to_revisions(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, events_min=0)) as driver:
        assert driver.reader.run_query(read_revision_at_time, 0) == 0
        for name in "abc":
            driver.put(f"/{name}/{name}", parents=True)
        times = {event.revision: event.time_ms for event in driver.reader.run_query(list_events, 0)}
        assert {
            revision: driver.reader.run_query(read_revision_at_time, time_ms) for revision, time_ms in times.items()
        } == {r: r for r in times}
        assert driver.reader.run_query(read_revision_at_time, min(times.values()) - 1) == 0
        assert driver.reader.run_query(read_revision_at_time, driver.now_ms + 1000) == max(times)
        driver.now_ms += limits.EVENT_AGE_MS_MAX + 10
        driver.do(Remove("/nothing"))
        assert driver.reader.run_query(read_revision_at_time, driver.now_ms - 1000) == max(times), (
            "nothing has changed since"
        )
        assert driver.reader.run_query(read_revision_at_time, max(times.values())) == 0, "the beginning of their minute"
