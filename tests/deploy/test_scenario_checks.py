"""The checkers of the deploy test detect planted violations."""

import pytest

from tests.deploy.harness.controller import PlaybookResult
from tests.deploy.harness.managed_cluster import CheckFailed
from tests.deploy.scenario.history_checker import find_violations, format_table
from tests.deploy.scenario.runner import expect_available
from tests.deploy.scenario.traffic import Interruption, longest_gap
from tests.fault_injection.checkers import history as h
from tests.fault_injection.nemesis.operations import ClientResults


def sequential_history(*operations: tuple[h.Call, str | None, int | None]) -> ClientResults:
    """Return a history in which the operations run one after another, each with its result and revision."""
    found = ClientResults()
    for number, (call, result, revision) in enumerate(operations):
        end = h.NEVER if result is None else number + 0.5
        found.history.append(h.Operation(call, result, float(number), end, "c0", revision))
        found.outcomes["unknown" if result is None else "ok"] += 1
    return found


VALID = [
    (h.Write("/a/x", "v1"), h.CREATED, 1),
    (h.Write("/a/x", "v2"), h.REPLACED, 2),
    (h.Write("/a/x", "v3"), None, None),
    (h.Read("/a/x"), "v2", 2),
]


def test_valid_history_has_no_violations() -> None:
    assert find_violations(sequential_history(*VALID), 3) == []


@pytest.mark.parametrize(
    "lie",
    [(h.Read("/a/x"), "v1", 2), (h.Read("/a/x"), h.MISSING, 2), (h.Read("/a/x"), "v9", 2)],
    ids=["a lost write", "a lost file", "a write of nobody"],
)
def test_final_read_that_contradicts_the_acknowledged_writes_is_detected(lie: tuple[h.Call, str, int]) -> None:
    found = find_violations(sequential_history(*VALID, lie), 3)
    assert len(found) == 1
    assert "no order explains this answer" in found[0]


def test_decreasing_revision_is_detected() -> None:
    assert find_violations(sequential_history(*VALID, (h.Read("/a/x"), "v2", 1)), 3)


def test_corrupt_content_is_reported() -> None:
    found = sequential_history(*VALID)
    found.anomalies.append("damaged bytes")
    assert find_violations(found, 3) == ["damaged bytes"]


def test_history_with_too_few_operations_is_rejected() -> None:
    assert "too little" in find_violations(sequential_history(*VALID), 1000)[0]


def test_longest_gap_is_clipped_to_the_interval() -> None:
    moments = [1.0, 2.0, 5.0, 5.5, 20.0]
    assert longest_gap(moments, 1.5, 6.0) == 3.0
    assert longest_gap(moments, 3.0, 6.0) == 2.0, "what began before counts from the beginning on"
    assert longest_gap(moments, 6.0, 19.0) == 13.0, "a time without any is as long as the whole"
    assert longest_gap([], 0.0, 4.0) == 4.0


def test_long_interruption_of_writes_or_reads_fails_a_phase() -> None:
    expect_available(Interruption(write_s=8.0, read_s=8.0))
    for seen in (Interruption(write_s=90.0, read_s=1.0), Interruption(write_s=1.0, read_s=90.0)):
        with pytest.raises(CheckFailed, match="unavailable for 90 s"):
            expect_available(seen)


RECAP_OUTPUT = """
PLAY RECAP *********************************************************************
f1                         : ok=31   changed=0    unreachable=0    failed=0    skipped=12   rescued=0    ignored=0
n1                         : ok=64   changed=3    unreachable=0    failed=0    skipped=20   rescued=0    ignored=0
"""


def test_changed_hosts_are_parsed_from_the_play_recap() -> None:
    recap = PlaybookResult(0, RECAP_OUTPUT)
    assert recap.change_counts == {"f1": 0, "n1": 3}
    assert recap.changed_hosts == {"n1": 3}


def test_table_aligns_its_columns() -> None:
    assert format_table([("phase", "s"), ("a", "10.0")]) == "phase     s\na      10.0"
