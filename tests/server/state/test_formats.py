"""The active data format: how it is first chosen, how it is switched, and which commands it allows."""

from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION, UNDECIDED
from raftfs.errors import CorruptData, DataTooNew
from raftfs.server.state import Reader, StateMachine, copy_database, min_format_for_command, verify_offline_database
from raftfs.server.state.commands import Code, Command, Envelope, MakeDirectory, SwitchFormat, encode
from raftfs.server.state.tables.idempotency import load_stored_result
from tests.server.state.driver import Driver

FIRST_SWITCH = SwitchFormat(UNDECIDED, FORMAT_VERSION)


def open_undecided(path: Path) -> StateMachine:
    return StateMachine(path)


def encode_envelopes(*commands: Command, at_ms: int = 1, key: str | None = None) -> list[bytes]:
    return [encode(Envelope(command, at_ms, key, format=min_format_for_command(command))) for command in commands]


def result_codes(driver: Driver, envelopes: Sequence[bytes]) -> list[Code]:
    return [result.code for result in driver.apply_entry(*envelopes)]


def test_new_database_accepts_only_a_format_switch(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", open_undecided) as driver:
        assert driver.machine.active_format == driver.reader.applied_position().format == UNDECIDED
        before = driver.reader.applied_position()
        assert result_codes(driver, encode_envelopes(MakeDirectory("/early"), at_ms=9_000, key="k")) == [Code.INVALID]
        assert driver.list_paths("/") == []
        assert driver.reader.applied_position().revision == before.revision
        assert driver.reader.run_query(load_stored_result, "k") is None, "the key must be free for the retry"
        assert result_codes(driver, encode_envelopes(FIRST_SWITCH, MakeDirectory("/a"))) == [Code.OK, Code.CREATED]
        assert driver.machine.active_format == driver.reader.applied_position().format == FORMAT_VERSION
        assert driver.stat("/a").created_ms == 1, "a command of a format that is not active does not move the clock"
        driver.reopen()
        assert driver.machine.active_format == FORMAT_VERSION


def test_second_switch_from_the_same_format_is_rejected(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", open_undecided) as driver:
        assert result_codes(
            driver, encode_envelopes(FIRST_SWITCH, FIRST_SWITCH, SwitchFormat(FORMAT_VERSION, FORMAT_VERSION))
        ) == [
            Code.OK,
            Code.PRECONDITION_FAILED,
            Code.INVALID,
        ]
        # A former leader's switch from an outdated format to an unknown one is rejected without stopping the node.
        assert result_codes(driver, encode_envelopes(SwitchFormat(UNDECIDED, FORMAT_VERSION + 1))) == [
            Code.PRECONDITION_FAILED
        ]
        assert driver.machine.active_format == FORMAT_VERSION


@pytest.mark.parametrize("version", [FORMAT_VERSION + 1, FORMAT_VERSION + 1000, 2**62])
def test_switch_to_an_unsupported_format_raises_and_changes_nothing(driver: Driver, version: int) -> None:
    driver.put("/f", b"1")
    before = driver.reader.applied_position()
    entry = encode_envelopes(MakeDirectory("/in-the-same-entry"), SwitchFormat(FORMAT_VERSION, version))
    for _ in range(2):
        with pytest.raises(DataTooNew, match=f"install a release that supports format {version}"):
            driver.apply_entry(*entry)
    assert driver.reader.applied_position() == before
    assert driver.list_paths("/") == ["/f"]
    driver.reopen()
    assert driver.reader.applied_position() == before


def test_envelope_that_requires_a_newer_format_is_invalid(driver: Driver) -> None:
    newer = encode(Envelope(MakeDirectory("/d"), 5_000, "k", b"f", format=FORMAT_VERSION + 1))
    unknown = msgspec.msgpack.encode([["Unheard", "/d"], 5_000, "k", b"f", FORMAT_VERSION + 1])
    assert result_codes(driver, [newer, unknown]) == [Code.INVALID, Code.INVALID]
    assert driver.reader.run_query(load_stored_result, "k") is None
    assert driver.list_paths("/") == []


def test_state_hash_depends_on_the_format(tmp_path: Path) -> None:
    hashes = []
    for version in (UNDECIDED, FORMAT_VERSION):
        machine = StateMachine(tmp_path / str(version), version=version)
        machine.apply(1, 1, [])
        hashes.append(machine.state_hash)
        machine.close()
    assert hashes[0] != hashes[1]


def test_database_copy_keeps_the_format(driver: Driver, tmp_path: Path) -> None:
    driver.put("/f", b"1")
    copy_database(driver.path, tmp_path / "copy.db")
    reader = Reader(tmp_path / "copy.db")
    assert reader.applied_position() == driver.reader.applied_position()
    reader.close()


@pytest.mark.parametrize("opened", [StateMachine, Reader])
def test_database_of_a_newer_format_is_rejected(driver: Driver, opened: type) -> None:
    driver.machine._db.execute(f"PRAGMA user_version = {FORMAT_VERSION + 1}")
    driver.close()
    with pytest.raises(DataTooNew, match=rf"state\.db has data format {FORMAT_VERSION + 1}.*install a release that"):
        opened(driver.path)


@pytest.mark.parametrize("opened", [StateMachine, verify_offline_database])
def test_flipped_bit_in_a_format_number_is_reported_as_corruption(driver, opened):
    driver.close()
    intact = driver.path.read_bytes()
    for offset in (47, 60, 61, 62, 63):  # SQLite's schema format, and the data format
        for bit in range(8):
            corrupt = bytearray(intact)
            corrupt[offset] ^= 1 << bit
            driver.path.write_bytes(corrupt)
            with pytest.raises(CorruptData, match=r"state\.db"):
                opened(driver.path)
