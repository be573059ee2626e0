"""The placement table, which assigns chunks to members."""

from pathlib import Path

import msgspec
import pytest

from raftfs.server.state import StateMachine
from raftfs.server.state.commands import ChunkRef, Code, Placement, Result, SetPlacement, UploadBegin, UploadChunk
from tests.server.state.driver import Driver

CHUNK = ChunkRef(b"\x07" + bytes(31), 5)
SLOTS = [["a", "b", "c"]] * 7 + [["b", "c", "d"]] * 249


def _add_chunk(driver: Driver, *held_by: str) -> Result:
    upload = driver.do(UploadBegin("/f", 60_000)).upload
    assert upload is not None
    return driver.do(UploadChunk(upload.id, 0, CHUNK, list(held_by)))


def test_table_is_replaced_only_if_the_command_names_its_current_number(driver: Driver) -> None:
    assert driver.reader.placement() == Placement()
    assert driver.reader.placement().replica_owners(CHUNK.digest) is None
    assert driver.do(SetPlacement(0, 3, SLOTS)).code is Code.OK
    assert driver.do(SetPlacement(0, 3, SLOTS)).code is Code.PRECONDITION_FAILED
    assert driver.reader.placement() == Placement(1, 3, SLOTS)
    assert driver.reader.placement().replica_owners(CHUNK.digest) == {"b", "c", "d"}
    assert [driver.reader.placement().owns_slot("a", first) for first in (6, 7)] == [True, False]
    assert driver.do(SetPlacement(1)).code is Code.OK
    assert driver.reader.placement() == Placement(2)
    assert driver.reader.placement().owns_slot("a", 7)


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (SetPlacement(0, 1, [["a"]] * 256), "copies"),
        (SetPlacement(0, 3, SLOTS[1:]), "number of slots"),
        (SetPlacement(0, 3, [*SLOTS[1:], []]), "slot 255 must be assigned to 3"),
        (SetPlacement(0, 3, [*SLOTS[1:], ["a", "b"]]), "slot 255 must be assigned to 3"),
        (SetPlacement(0, 3, [*SLOTS[1:], ["a", "b", "b"]]), "slot 255 must be assigned to 3"),
        (SetPlacement(0, 3, SLOTS, ["d"]), "d is draining and cannot be assigned slot 7"),
        (SetPlacement(0, 3, SLOTS, ["../e"]), "not a valid member id"),
        (SetPlacement(0, 3, SLOTS, witness="d"), "d is the witness and cannot be assigned slot 7"),
        (SetPlacement(0, 3, SLOTS, witness="../e"), "not a valid member id"),
        (SetPlacement(0, witness="e"), "copies"),
        (SetPlacement(0, 0, SLOTS), "copies"),
        (SetPlacement(0, 0, [], ["a"]), "copies"),
    ],
)
def test_table_that_could_lose_chunks_is_rejected(driver: Driver, command: SetPlacement, reason: str) -> None:
    result = driver.do(command)
    assert (result.code, reason in result.detail) == (Code.INVALID, True)
    assert driver.reader.placement() == Placement()


def test_chunk_reference_requires_enough_replicas_on_non_draining_members(driver: Driver) -> None:
    assert _add_chunk(driver).code is Code.OK  # without a table, only the leader checks
    assert driver.do(SetPlacement(0, 3, SLOTS, ["e"])).code is Code.OK
    for held_by in ([], ["a"], ["a", "a"], ["b", "e"]):
        assert _add_chunk(driver, *held_by).code is Code.PRECONDITION_FAILED
    assert _add_chunk(driver, "a", "b").code is Code.OK  # a does not own this slot, but stands in for an owner


def test_witness_requires_format_5_and_a_table_without_one_is_stored_as_before(tmp_path: Path) -> None:
    with Driver(tmp_path / "db", lambda path: StateMachine(path, version=4)) as driver:
        assert driver.do(SetPlacement(0, 3, SLOTS, witness="e")).code is Code.INVALID
        assert driver.do(SetPlacement(0, 3, SLOTS)).code is Code.OK
        stored = driver.reader.run_query(lambda db, *_: db.execute("SELECT data FROM placement").fetchone()[0])
        assert msgspec.msgpack.decode(stored) == [1, 3, SLOTS, []]


def test_placement_table_requires_format_4(tmp_path: Path) -> None:
    with Driver(tmp_path / "db", lambda path: StateMachine(path, version=3)) as driver:
        assert driver.do(SetPlacement(0, 3, SLOTS)).code is Code.INVALID
        assert driver.reader.placement() == Placement()
        assert _add_chunk(driver).code is Code.OK
