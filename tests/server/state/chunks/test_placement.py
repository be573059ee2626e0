"""The placement table, which assigns chunks to members."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftfs.server.state import (
    ChunkRef,
    Code,
    Place,
    Placement,
    Result,
    StateMachine,
    UploadBegin,
    UploadChunk,
)
from tests.server.state.driver import Driver

CHUNK = ChunkRef(b"\x07" + bytes(31), 5)
SLOTS = [["a", "b", "c"]] * 7 + [["b", "c", "d"]] * 249


def _add_chunk(driver: Driver, *held_by: str) -> Result:
    upload = driver.do(UploadBegin("/f", 60_000)).upload
    assert upload is not None
    return driver.do(UploadChunk(upload.id, 0, CHUNK, list(held_by)))


def test_a_table_replaces_the_one_with_the_number_that_its_command_names(driver: Driver) -> None:
    assert driver.reader.placement() == Placement()
    assert driver.reader.placement().holders(CHUNK.digest) is None
    assert driver.do(Place(0, 3, SLOTS)).code is Code.OK
    assert driver.do(Place(0, 3, SLOTS)).code is Code.PRECONDITION_FAILED
    assert driver.reader.placement() == Placement(1, 3, SLOTS)
    assert driver.reader.placement().holders(CHUNK.digest) == {"b", "c", "d"}
    assert [driver.reader.placement().is_due("a", first) for first in (6, 7)] == [True, False]
    assert driver.do(Place(1)).code is Code.OK
    assert driver.reader.placement() == Placement(2)
    assert driver.reader.placement().is_due("a", 7)


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (Place(0, 1, [["a"]] * 256), "copies"),
        (Place(0, 3, SLOTS[1:]), "number of slots"),
        (Place(0, 3, [*SLOTS[1:], []]), "slot 255 must be assigned to 3"),
        (Place(0, 3, [*SLOTS[1:], ["a", "b"]]), "slot 255 must be assigned to 3"),
        (Place(0, 3, [*SLOTS[1:], ["a", "b", "b"]]), "slot 255 must be assigned to 3"),
        (Place(0, 3, SLOTS, ["d"]), "d is draining and cannot be assigned slot 7"),
        (Place(0, 3, SLOTS, ["../e"]), "not a valid member id"),
        (Place(0, 0, SLOTS), "copies"),
        (Place(0, 0, [], ["a"]), "copies"),
    ],
)
def test_a_table_by_which_chunks_could_get_lost_is_refused(driver: Driver, command: Place, reason: str) -> None:
    result = driver.do(command)
    assert (result.code, reason in result.detail) == (Code.INVALID, True)
    assert driver.reader.placement() == Placement()


def test_the_log_refers_to_a_chunk_only_if_enough_members_that_stay_hold_it(driver: Driver) -> None:
    assert _add_chunk(driver).code is Code.OK  # without a table, only the leader checks
    assert driver.do(Place(0, 3, SLOTS, ["e"])).code is Code.OK
    for held_by in ([], ["a"], ["a", "a"], ["b", "e"]):
        assert _add_chunk(driver, *held_by).code is Code.PRECONDITION_FAILED
    assert _add_chunk(driver, "a", "b").code is Code.OK  # a does not own this slot, but stands in for an owner


def test_an_older_format_has_no_table(tmp_path: Path) -> None:
    with Driver(tmp_path / "db", lambda path: StateMachine(path, version=3)) as driver:
        assert driver.do(Place(0, 3, SLOTS)).code is Code.INVALID
        assert driver.reader.placement() == Placement()
        assert _add_chunk(driver).code is Code.OK
