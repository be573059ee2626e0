"""Where the deletion of a directory that was emptied first begins."""

import pytest

from raftfs.server.state.commands import MakeDirectory, Remove, Rename
from raftfs.server.state.queries.gradual_deletion import GRADUAL_DELETION_PAUSE_S, find_gradual_deletion
from tests.server.state.driver import Driver

SHORT_S = GRADUAL_DELETION_PAUSE_S - 1
LONG_S = GRADUAL_DELETION_PAUSE_S + 1


@pytest.fixture(autouse=True)
def _tree(driver: Driver) -> None:
    driver.do(MakeDirectory("/d"))
    driver.put("/d/a")
    driver.put("/d/b")
    driver.do(Remove("/d/a"))


def deleted_with_directory(driver: Driver) -> list[str]:
    found = driver.reader.run_query(find_gradual_deletion, "/d")
    return [] if found is None else [name.path for name in found.names[1:]]


@pytest.mark.parametrize(
    ("first_s", "second_s", "expected"),
    [(SHORT_S, SHORT_S, ["/d/b", "/d/a"]), (LONG_S, SHORT_S, ["/d/b"]), (SHORT_S, LONG_S, [])],
)
def test_long_pause_separates_deletions(driver: Driver, first_s: int, second_s: int, expected: list[str]) -> None:
    time_ms = driver.now_ms + first_s * 1000
    driver.do(Remove("/d/b"), at_ms=time_ms)
    driver.do(Remove("/d"), at_ms=time_ms + second_s * 1000)
    assert deleted_with_directory(driver) == expected


def test_directory_whose_files_were_moved_away_was_empty(driver: Driver) -> None:
    driver.do(Rename("/d/b", "/b"))
    driver.do(Remove("/d"))
    assert deleted_with_directory(driver) == []


def test_recursive_removal_is_a_deletion_by_itself(driver: Driver) -> None:
    driver.do(Remove("/d", recursive=True))
    assert deleted_with_directory(driver) == []
