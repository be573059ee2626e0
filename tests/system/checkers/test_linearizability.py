"""Tests of the linearizability checker with valid and invalid histories."""

from pathlib import Path

import pytest

from tests.fault_injection.checkers import file_model
from tests.fault_injection.checkers import history as h
from tests.fault_injection.checkers.history import NEVER, Call, Operation
from tests.fault_injection.checkers.linearizability import Undecided, check, find_revision_violations, search
from tests.system.checkers import histories

A, B = "/d/a", "/d/b"


def op(call: Call, result: str | None, begin: float, end: float) -> Operation:
    return Operation(call, result, begin, end)


def write(value: str, begin: float, end: float, result: str = h.REPLACED, path: str = A) -> Operation:
    return op(h.Write(path, value), None if end == NEVER else result, begin, end)


def read(value: str, begin: float, end: float, path: str = A) -> Operation:
    return op(h.Read(path), value, begin, end)


FIRST_WRITE = write("a", 0, 1, h.CREATED)

VALID_HISTORIES = {
    "nothing": [],
    "write, read": [FIRST_WRITE, read("a", 2, 3)],
    "read beside a write, before it": [write("a", 0, 5, h.CREATED), read(h.MISSING, 1, 2), read("a", 3, 4)],
    "writes in either order": [FIRST_WRITE, write("b", 2, 9), write("c", 3, 9), read("c", 4, 5), read("b", 6, 7)],
    "unknown, later": [write("a", 0, NEVER), read(h.MISSING, 1, 2), read("a", 8, 9)],
    "unknown, never": [FIRST_WRITE, write("b", 2, NEVER), read("a", 8, 9), write("c", 10, 11), read("c", 12, 13)],
    "unknown, after another": [FIRST_WRITE, write("b", 2, NEVER), write("c", 3, 4), read("c", 5, 6), read("b", 7, 8)],
    "swap": [FIRST_WRITE, op(h.Swap(A, "a", "b"), h.REPLACED, 2, 3), read("b", 4, 5)],
    "one of two swaps": [
        FIRST_WRITE,
        op(h.Swap(A, "a", "b"), h.REPLACED, 2, 9),
        op(h.Swap(A, "a", "c"), h.MISMATCH, 2, 9),
        read("b", 10, 11),
    ],
    "swap refused for an unknown one": [
        FIRST_WRITE,
        op(h.Swap(A, "a", "b"), None, 2, NEVER),
        op(h.Swap(A, "a", "c"), h.MISMATCH, 3, 4),
    ],
    "rename": [FIRST_WRITE, op(h.Rename(A, B), h.MOVED, 2, 3), read(h.MISSING, 4, 5), read("a", 4, 5, B)],
    "list beside a rename": [
        FIRST_WRITE,
        op(h.Rename(A, B), h.MOVED, 2, 9),
        op(h.Names("/d"), h.format_listing([(A, "a")]), 3, 4),
        op(h.Names("/d"), h.format_listing([(B, "a")]), 5, 6),
    ],
    "unknown rename, seen": [FIRST_WRITE, op(h.Rename(A, B), None, 2, NEVER), read("a", 3, 4), read("a", 5, 6, B)],
    "transaction": [
        FIRST_WRITE,
        op(h.Transaction(((A, "a"),), (h.Delete(A), h.Write(B, "b"))), h.DONE, 2, 5),
        op(h.Names("/d"), h.format_listing([(A, "a")]), 3, 4),
        op(h.Names("/d"), h.format_listing([(B, "b")]), 6, 7),
    ],
    "transaction that swaps what an unknown one wrote": [
        write("a", 0, NEVER),
        op(h.Transaction((), (h.Swap(A, "a", "b"),)), h.DONE, 2, 3),
        read("b", 4, 5),
    ],
    "unknown transaction, seen": [
        FIRST_WRITE,
        op(h.Transaction(((A, "a"),), (h.Delete(A), h.Write(B, "b"))), None, 2, NEVER),
        op(h.Names("/d"), h.format_listing([(A, "a")]), 3, 4),
        op(h.Names("/d"), h.format_listing([(B, "b")]), 6, 7),
    ],
}

INVALID_HISTORIES = {
    "bytes that nobody wrote": [read("a", 0, 1)],
    "lost": [FIRST_WRITE, read(h.MISSING, 2, 3)],
    "stale": [FIRST_WRITE, write("b", 2, 3), read("a", 4, 5)],
    "seen, then unseen": [write("a", 0, 9, h.CREATED), read("a", 1, 2), read(h.MISSING, 3, 4)],
    "unknown, seen, then unseen": [write("a", 0, NEVER), read("a", 1, 2), read(h.MISSING, 3, 4)],
    "seen before it was written": [write("a", 2, 3, h.CREATED), read("a", 0, 1)],
    "effect twice": [FIRST_WRITE, write("b", 2, 3), read("b", 4, 5), read("a", 6, 7)],
    "unknown, effect twice": [
        FIRST_WRITE,
        write("b", 2, NEVER),
        read("b", 3, 4),
        write("c", 5, 6),
        read("c", 7, 8),
        read("b", 9, 10),
    ],
    "resurrected": [FIRST_WRITE, op(h.Delete(A), h.DELETED, 2, 3), read("a", 4, 5)],
    "created twice": [FIRST_WRITE, op(h.Create(A, "b"), h.CREATED, 2, 3)],
    "two creators win": [op(h.Create(A, "b"), h.CREATED, 2, 9), op(h.Create(A, "c"), h.CREATED, 2, 9)],
    "created, says the second": [FIRST_WRITE, write("b", 2, 3, h.CREATED)],
    "both swaps win": [
        FIRST_WRITE,
        op(h.Swap(A, "a", "b"), h.REPLACED, 2, 9),
        op(h.Swap(A, "a", "c"), h.REPLACED, 2, 9),
    ],
    "swap refused for nothing": [FIRST_WRITE, op(h.Swap(A, "a", "c"), h.MISMATCH, 3, 4)],
    "rename in halves": [
        FIRST_WRITE,
        op(h.Rename(A, B), h.MOVED, 2, 9),
        op(h.Names("/d"), h.format_listing([(A, "a"), (B, "a")]), 3, 4),
    ],
    "neither here nor there": [
        FIRST_WRITE,
        op(h.Rename(A, B), h.MOVED, 2, 9),
        op(h.Names("/d"), h.format_listing([]), 3, 4),
    ],
    "rename twice": [
        FIRST_WRITE,
        op(h.Rename(A, B), h.MOVED, 2, 3),
        write("c", 4, 5, h.CREATED),
        read("c", 6, 7, B),
    ],
    "transaction in halves": [
        FIRST_WRITE,
        op(h.Transaction(((A, "a"),), (h.Delete(A), h.Write(B, "b"))), h.DONE, 2, 5),
        op(h.Names("/d"), h.format_listing([(A, "a"), (B, "b")]), 3, 4),
    ],
    "transaction done on another state": [
        FIRST_WRITE,
        op(h.Transaction(((A, "b"),), (h.Write(B, "b"),)), h.DONE, 2, 3),
    ],
    "transaction refused, and seen": [
        FIRST_WRITE,
        op(h.Transaction(((A, None),), (h.Write(B, "b"),)), h.MISMATCH, 2, 3),
        read("b", 4, 5, B),
    ],
    "unknown transaction, seen, then unseen": [
        FIRST_WRITE,
        op(h.Transaction(((A, "a"),), (h.Delete(A), h.Write(B, "b"))), None, 2, NEVER),
        read("b", 3, 4, B),
        read("a", 5, 6),
    ],
    "unknown rename, seen, then undone": [
        FIRST_WRITE,
        op(h.Rename(A, B), None, 2, NEVER),
        read("a", 3, 4, B),
        read("a", 5, 6),
    ],
    "unknown swap of what was never there": [
        FIRST_WRITE,
        op(h.Swap(A, "x", "b"), None, 2, NEVER),
        read("b", 3, 4),
    ],
    "order of two clients turned round": [
        FIRST_WRITE,
        write("b", 2, 9),
        write("c", 2, 9),
        read("b", 3, 4),
        read("c", 5, 6),
        read("b", 7, 8),
    ],
    "a list that goes back": [
        FIRST_WRITE,
        write("b", 2, 9, h.CREATED, B),
        op(h.Names("/d"), h.format_listing([(A, "a"), (B, "b")]), 3, 4),
        op(h.Names("/d"), h.format_listing([(A, "a")]), 5, 6),
    ],
}


@pytest.mark.parametrize("history", VALID_HISTORIES.values(), ids=VALID_HISTORIES)
def test_linearizable_history_is_accepted(history: list[Operation]) -> None:
    assert check(history).linearizable, str(check(history).violations[0])
    assert histories.is_linearizable_brute_force(history)


@pytest.mark.parametrize("history", INVALID_HISTORIES.values(), ids=INVALID_HISTORIES)
def test_non_linearizable_history_is_rejected(history: list[Operation]) -> None:
    verdict = check(history)
    assert verdict.violations
    assert not histories.is_linearizable_brute_force(history)
    assert "no order explains" in str(verdict.violations[0])


@pytest.mark.parametrize("seed", range(25))
def test_sequential_run_with_widened_intervals_is_accepted(seed: int) -> None:
    history = histories.generate_linearizable(seed, operations=300)
    assert check(history).linearizable


@pytest.mark.sample(5)
@pytest.mark.parametrize("seed", range(25))
def test_stale_read_in_a_long_history_is_rejected(seed: int) -> None:
    history = histories.generate_linearizable(seed, operations=300, registers=True)
    assert check(history).linearizable
    stale = histories.with_stale_read(history, seed)
    assert stale is not None
    assert check(stale).violations


INVALID_TAILS: dict[str, list[tuple[Call, str]]] = {
    "stale read": [(h.Write("/d/t", "t1"), h.CREATED), (h.Write("/d/t", "t2"), h.REPLACED), (h.Read("/d/t"), "t1")],
    "lost update": [
        (h.Create("/d/t", "t1"), h.CREATED),
        (h.Swap("/d/t", "t1", "t2"), h.REPLACED),
        (h.Swap("/d/t", "t1", "t3"), h.REPLACED),
    ],
    "duplicated effect": [
        (h.Create("/d/t", "t1"), h.CREATED),
        (h.Rename("/d/t", "/d/u"), h.MOVED),
        (h.Create("/d/t", "t2"), h.CREATED),
        (h.Read("/d/u"), "t2"),
    ],
    "resurrected delete": [
        (h.Create("/d/t", "t1"), h.CREATED),
        (h.Delete("/d/t"), h.DELETED),
        (h.Create("/d/t", "t2"), h.EXISTS),
    ],
}


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("tail", INVALID_TAILS.values(), ids=INVALID_TAILS)
def test_violation_at_the_end_of_a_long_history_is_rejected(tail: list[tuple[Call, str]], seed: int) -> None:
    history = histories.generate_linearizable(seed, operations=150)
    assert check(histories.with_tail(history, tail[0])).linearizable
    assert check(histories.with_tail(history, *tail)).violations


@pytest.mark.parametrize("seed", range(40))
def test_verdicts_match_a_brute_force_search(seed: int) -> None:
    for number in range(10):
        history = histories.generate_scrambled(seed * 1000 + number, operations=6)
        assert check(history).linearizable == histories.is_linearizable_brute_force(history), "\n".join(
            map(str, history)
        )


def test_scrambled_histories_include_both_valid_and_invalid_ones() -> None:
    verdicts = [check(histories.generate_scrambled(seed, operations=6)).linearizable for seed in range(400)]
    assert 50 < sum(verdicts) < 350


def test_independent_paths_are_checked_in_separate_partitions() -> None:
    history = [FIRST_WRITE, write("b", 0, 1, h.CREATED, "/e/x"), write("c", 0, 1, h.CREATED, "/e/y")]
    assert check(history).parts == 3
    assert check([*history, op(h.Names("/e"), h.format_listing([("/e/x", "b"), ("/e/y", "c")]), 2, 3)]).parts == 2
    assert check([*history, op(h.Rename(A, "/e/x", replace=True), h.MOVED, 2, 3)]).parts == 2


def test_many_unknown_writes_neither_hide_a_violation_nor_exhaust_the_search() -> None:
    lost = [write(f"u{number}", number, NEVER) for number in range(200)]
    good = [*lost, write("a", 300, 301), read("u7", 302, 303), read("u150", 304, 305)]
    assert check(good).linearizable
    assert check([*good, read("u7", 306, 307)]).violations


def test_search_that_exceeds_its_limit_is_undecided_and_not_linearizable() -> None:
    names = [f"/d/{number}" for number in range(12)]
    concurrent = [write(f"v{number}", 0, 1, h.CREATED, path) for number, path in enumerate(names)]
    history = [*concurrent, op(h.Names("/d"), "/d/0=nobody", 0, 1)]
    with pytest.raises(Undecided):
        search(history, file_model.apply_call_to_model, file_model.EMPTY_STATE, configurations_max=100)
    verdict = check(history, configurations_max=100)
    assert verdict.undecided == 1
    assert not verdict.linearizable


def test_history_is_unchanged_by_saving_and_loading(tmp_path: Path) -> None:
    history = sorted(histories.generate_linearizable(1, operations=100), key=lambda one: one.begin)
    h.save(history, tmp_path / "history")
    assert h.load(tmp_path / "history") == history


def _op_with_revision(revision: int, call: Call, result: str, begin: float, end: float) -> Operation:
    return Operation(call, result, begin, end, revision=revision)


def test_decreasing_or_duplicate_revisions_in_responses_are_reported() -> None:
    change = _op_with_revision(5, h.Write(A, "a"), h.CREATED, 0, 1)
    assert not find_revision_violations(
        [
            change,
            _op_with_revision(5, h.Read(B), h.MISSING, 2, 3),
            _op_with_revision(6, h.Write(B, "b"), h.CREATED, 2, 3),
        ]
    )
    assert not find_revision_violations([change, _op_with_revision(4, h.Read(B), h.MISSING, 0.5, 3)])  # concurrent read
    assert find_revision_violations([change, _op_with_revision(4, h.Read(B), h.MISSING, 2, 3)])
    assert find_revision_violations([change, _op_with_revision(5, h.Write(B, "b"), h.CREATED, 2, 3)])
    assert find_revision_violations([change, _op_with_revision(5, h.Write(B, "b"), h.CREATED, 0, 1)])
