"""The parts of the nemesis that do not need root: the schedule, file bodies, clock checks and the command."""

import email.utils
import json
import time
from pathlib import Path

import pytest

from tests.fault_injection.checkers import history as h
from tests.fault_injection.nemesis import bodies, clock
from tests.fault_injection.nemesis.command import main
from tests.fault_injection.nemesis.schedule import DEFAULT_KINDS, generate_schedule

NODES = ["n1", "n2", "n3"]


def test_seed_determines_the_schedule() -> None:
    assert generate_schedule(7, NODES, 180) == generate_schedule(7, NODES, 180)
    assert generate_schedule(7, NODES, 180) != generate_schedule(8, NODES, 180)


@pytest.mark.parametrize("seed", range(20))
def test_four_minute_schedule_has_every_fault_kind_and_ends_on_time(seed: int) -> None:
    faults = generate_schedule(seed, NODES, 240)
    assert {fault.kind for fault in faults} == set(DEFAULT_KINDS)
    assert all(fault.at_s >= 3 and fault.at_s + fault.duration_s <= 240.1 for fault in faults)
    assert all(fault.node in (*NODES, "leader") for fault in faults)


def test_schedule_contains_only_the_requested_kinds() -> None:
    assert {fault.kind for fault in generate_schedule(1, NODES, 60, ["kill", "loss"])} == {"kill", "loss"}


def test_body_identifies_its_write() -> None:
    assert bodies.verify_and_parse_value("/cell", bodies.generate_file_body("/cell", "v1", 5000)) == "v1"
    assert bodies.verify_and_parse_value("/cell", bodies.generate_file_body("/cell", "v1", 0)) == "v1"


def test_corrupt_or_misplaced_body_is_detected() -> None:
    body = bodies.generate_file_body("/cell", "v1", 5000)
    for wrong in (b"", body[:-1], body + b"x", body[:-1] + bytes([body[-1] ^ 1]), body[:40], b"x" * 400):
        assert isinstance(bodies.verify_and_parse_value("/cell", wrong), bodies.CorruptBody)
    assert isinstance(bodies.verify_and_parse_value("/other", body), bodies.CorruptBody)


@pytest.mark.parametrize("ahead_s", [86_400, -30, 0])
def test_clock_offset_is_detected_from_the_date_header(ahead_s: int) -> None:
    headers = {"Date": email.utils.formatdate(time.time() + ahead_s, usegmt=True)}
    assert clock.date_header_matches_offset(headers, ahead_s)
    assert not clock.date_header_matches_offset(headers, ahead_s + 30)
    assert not clock.date_header_matches_offset(headers, ahead_s - 30)


def _history(*results: str) -> list[h.Operation]:
    calls = [h.Write("/a", "v1"), h.Read("/a")]
    return [h.Operation(calls[n], result, n, n + 0.5, revision=n + 1) for n, result in enumerate(results)]


@pytest.mark.parametrize(("seen", "code"), [("v1", 0), (h.MISSING, 1)])
def test_judge_option_checks_a_saved_history(
    seen: str, code: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    h.save(_history(h.CREATED, seen), tmp_path / "history.jsonl")
    assert main(["--judge", str(tmp_path / "history.jsonl")]) == code
    assert ("clean" if code == 0 else "no order explains") in capsys.readouterr().out


@pytest.mark.parametrize("arguments", [["--nodes", "4"], ["--faults", "rain"], ["--duration", "1"]])
def test_invalid_options_are_rejected(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as rejected:
        main(arguments)
    assert rejected.value.code == 2
    assert "usage: python -m tests.fault_injection.nemesis" in capsys.readouterr().err


def test_report_is_json_serializable() -> None:
    from tests.fault_injection.nemesis import Report

    assert json.loads(json.dumps(Report(1, 180, 3).as_json()))["seed"] == 1
