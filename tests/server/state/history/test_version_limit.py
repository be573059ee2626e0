"""The saves of one open file on a mount are counted apart from the file's other versions."""

from contextlib import suppress
from functools import partial
from pathlib import Path

from raftfs import limits
from raftfs.common.disk.file_attributes import MOUNT_MARK
from raftfs.compatibility.formats import Since
from raftfs.errors import Pruned
from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from tests.server.state.driver import Driver


def save(driver: Driver, mark: str, *contents: str) -> None:
    for text in contents:
        driver.put("/f", text.encode(), metadata={MOUNT_MARK: mark}, in_place=True)


def retained(driver: Driver) -> list[str]:
    """Prune down to two versions, and return the different contents that can still be read, oldest first."""
    last = driver.do(c.SetSettings({"history_versions": 2})).revision
    driver.now_ms += limits.HISTORY_READ_S * 1000 + 1000
    while driver.do(c.Prune()).pruned:
        pass
    found = []
    for revision in range(1, last + 1):
        with suppress(Pruned):
            found.append(driver.read("/f", revision).decode())
    return list(dict.fromkeys(found))


def test_last_save_of_each_open_file_counts_as_one_version(driver: Driver) -> None:
    driver.put("/f", b"sunday")
    save(driver, "1", "m", "mo", "monday")
    save(driver, "2", "t", "tu", "tue", "tues", "tuesd")
    assert retained(driver) == ["sunday", "monday", "tue", "tues", "tuesd"]
    save(driver, "3", "wednesday")
    save(driver, "4", "thursday")
    assert retained(driver) == ["tuesd", "wednesday", "thursday"]


def test_appends_count_with_the_mark_that_follows_them(driver: Driver) -> None:
    save(driver, "1", "old")
    for _ in range(5):
        driver.do(c.Transaction([], [c.Append("/f", 1, b"+"), c.SetMetadata("/f", {MOUNT_MARK: "2"})]))
    assert retained(driver) == ["old", "old+++", "old++++", "old+++++"]


def test_open_files_of_two_mounts_count_once_each(driver: Driver) -> None:
    driver.put("/f", b"old")
    for number in range(4):
        save(driver, "a", f"a{number}")
        save(driver, "b", f"b{number}")
    assert retained(driver) == ["old", "a2", "b2", "a3", "b3"]


def test_format_10_counts_every_save(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(StateMachine, version=Since.INTERMEDIATE_SAVES - 1)) as driver:
        driver.put("/f", b"old")
        save(driver, "1", "a", "b", "c")
        assert retained(driver) == ["a", "b", "c"]
