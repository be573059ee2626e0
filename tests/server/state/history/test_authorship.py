"""Authors in the state machine. ``AuthorshipChecker`` covers all commands, in the reference model and the simulator."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from raftfs.server.service.proposals import request_fingerprint
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import (
    Author,
    Code,
    Command,
    CommitFile,
    Envelope,
    Forget,
    Grant,
    MakeDirectory,
    Prune,
    Remove,
    Result,
    SetSettings,
    SnapshotCreate,
    SwitchFormat,
    TokenCreate,
    TokenRevoke,
    Transaction,
    encode,
)
from raftfs.server.state.reads.history import list_events
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables.authorship import iter_runs, load_authors
from tests.server.state.driver import Driver, open_test_machine

A, B = Author("member", "a"), Author("person", "ü :", "sso", "1")


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Driver]:
    small = partial(open_test_machine, authorship_pass_runs_min=4, events_max=2, prune_rows_max=4)
    with Driver(tmp_path / "state.db", small) as driver:
        yield driver


def do(store: Driver, author: Author | None, command: Command) -> Result:
    store.now_ms += 1
    return store.apply_entry(encode(Envelope(command, store.now_ms, author=author)))[0]


def put(path: str) -> CommitFile:
    return CommitFile(path, 0, data=b"")


def authors(store: Driver, *revisions: int) -> list[Author | None]:
    return [*map(store.reader.run_query(load_authors, revisions).get, revisions)]


def run_count(store: Driver) -> int:
    return int(store.reader._db.execute("SELECT count(*) FROM authorship").fetchone()[0])


def churn(store: Driver, count: int) -> None:
    for number in range(count):
        do(store, Author("token", f"t{number}"), put("/busy"))


def prune(store: Driver) -> None:
    for _ in range(1_000):
        if not store.reader.run_query(needs_pruning, store.now_ms):
            return
        assert store.do(Prune()).pruned
    pytest.fail("pruning does not end")


def test_a_token_is_the_author_of_its_changes_after_it_was_revoked(store: Driver) -> None:
    store.do(TokenCreate("ci", [Grant("writer", "/")], bytes(32)))
    store.put("/nobody")
    store.apply_entry(*(encode(Envelope(put(f"/{n}"), 1, token=1, author=A)) for n in range(3)))
    store.reopen()
    store.do(Remove("/0"), token=1)
    store.do(TokenRevoke("ci"))
    store.put("/1")
    ci = Author("token", "ci")
    assert authors(store, 1, 2, 5, 6) == [None, ci, ci, None]
    assert run_count(store) == 2, "consecutive changes share a row"
    assert [*iter_runs(store.reader._db, 2)] == [(3, 6, ci)]


def test_a_transaction_gives_each_operation_its_author(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db") as store:
        operations = [put("/a"), MakeDirectory("/", exist_ok=True), put("/b"), Remove("/a")]
        do(store, A, Transaction([], operations, authors=[B, A, None, A]))
        assert [change.author for change in store.reader.run_query(list_events, 0)[0].changes] == [B, None, A]
        assert [*iter_runs(store.reader._db, 0)] == [(1, 2, B), (3, INTEGER_MAX, A)]
        assert do(store, A, Transaction([], [put("/c"), Remove("/a")], authors=[B, B])).code is Code.NOT_FOUND
        assert authors(store, do(store, A, put("/c")).revision) == [A]


@pytest.mark.parametrize(
    "given",
    [
        [A, A],
        [Author("token", "x (sso)")],
        [Author("token", "x", "sso", "1")],
        [Author("person", "x", "sso")],
        [Author("", "x")],
        [Author("person", "x\n", "sso", "1")],
        [Author("person", "x" * 513, "sso", "1")],
    ],
)
def test_invalid_authors_are_rejected(store: Driver, given: list[Author | None]) -> None:
    store.assert_rejected(Transaction([], [put("/a")], authors=given), Code.INVALID)


def test_only_changes_after_the_format_switch_have_authors(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(StateMachine, version=4)) as store:
        do(store, A, put("/a"))
        assert do(store, A, Transaction([], [put("/b")], authors=[B])).code is Code.INVALID
        assert authors(store, 1) == [None]
        store.do(SwitchFormat(4, 5))
        do(store, A, put("/a"))
        assert [event.changes[0].author for event in store.reader.run_query(list_events, 0)] == [None, A]


def test_given_authors_are_part_of_a_request() -> None:
    requests = [Transaction([], [put("/a")], authors=given) for given in ([], [A], [B])]
    assert len({*map(request_fingerprint, requests)}) == 3


def test_pruning_keeps_only_the_authors_of_what_is_left(store: Driver) -> None:
    store.do(SetSettings({"history_age_s": 0}))
    kept = [do(store, (A, B)[number % 2], put(f"/{number}")).revision for number in range(6)]
    store.do(SnapshotCreate("s"))
    churn(store, 3)
    kept.append(do(store, A, Remove("/1")).revision)
    for _ in range(3):
        churn(store, 30)
        prune(store)
        assert run_count(store) <= len(kept) + 4
        assert authors(store, *kept, kept[5] + 1, kept[6] + 1) == [A, B, A, B, A, B, A, None, None]


@pytest.mark.parametrize("steps", range(8))
def test_a_version_that_is_reinstated_during_a_pass_keeps_its_author(store: Driver, steps: int) -> None:
    store.do(SetSettings({"history_age_s": 1}))
    first = do(store, A, put("/f")).revision
    for number in range(12):
        store.put(f"/{number}")
    churn(store, 30)
    store.now_ms += 10_000
    second = do(store, B, put("/f")).revision
    while not store.reader._db.execute("SELECT horizon FROM authorship_pruning").fetchone()[0]:
        assert store.do(Prune()).pruned
    for _ in range(steps):
        store.do(Prune())
    store.do(Forget("/f", [second]))
    store.do(SetSettings({"history_age_s": 0}))
    prune(store)
    assert authors(store, store.stat("/f").revision) == authors(store, first) == [A]
