"""Byte-range locks: one writer or many readers, for as long as their lease lasts."""

import random
import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from raftfs.errors import CorruptData
from raftfs.server.state import Claim, StateMachine, copy_database, verify_database_copy
from raftfs.server.state.commands import (
    Code,
    CommitFile,
    Delegate,
    DelegatedLock,
    FileLock,
    LeaseAcquire,
    LeaseRelease,
    Remove,
    Rename,
    ReturnDelegation,
    SetFileLock,
)
from raftfs.server.state.reads.locks import read_delegation, read_delegations, read_file_locks
from tests.server.state.driver import Driver, formats_with_rules, open_test_machine

TTL_MS = 1_000
LAST = 2**63 - 1


def lease(driver: Driver, name: str = "/one") -> Claim:
    taken = driver.do(LeaseAcquire(name, name, TTL_MS)).lease
    assert taken is not None
    return Claim(name, taken.token)


def locks(driver: Driver, path: str = "/f") -> list[tuple[int, int, str, int, str]]:
    found: list[FileLock] = driver.reader.run_query(read_file_locks, path, driver.now_ms)
    return [(one.start, one.stop, "write" if one.is_write else "read", one.owner, one.lease) for one in found]


def test_range_has_one_writer_or_many_readers(driver: Driver) -> None:
    one, other = lease(driver), lease(driver, "/other")
    revision = driver.machine.revision
    assert driver.do(SetFileLock("/f", one, 1, "read", 0, 10)).code is Code.OK
    assert driver.do(SetFileLock("/f", other, 1, "read", 5, 15)).code is Code.OK
    assert driver.do(SetFileLock("/f", one, 2, "read", 0, LAST)).code is Code.OK
    held = driver.assert_rejected(SetFileLock("/f", one, 1, "write", 0, 6), Code.LEASE_HELD)
    assert "/other has locked bytes 5 to 15 of /f" in held.detail or "/one has locked" in held.detail
    driver.do(SetFileLock("/f", one, 2, "none", 0, LAST))
    assert driver.do(SetFileLock("/f", one, 1, "write", 0, 5)).code is Code.OK
    driver.assert_rejected(SetFileLock("/f", other, 1, "read", 4, 5), Code.LEASE_HELD)
    assert driver.do(SetFileLock("/g", other, 1, "write", 0, 5)).code is Code.OK, "another file"
    assert locks(driver) == [(0, 5, "write", 1, "/one"), (5, 10, "read", 1, "/one"), (5, 15, "read", 1, "/other")]
    assert driver.machine.revision == revision, "files are as before"


def test_database_copy_with_locks_passes_its_check_unless_a_value_is_null(driver: Driver) -> None:
    driver.do(SetFileLock("/f", lease(driver), 1, "write", 0, 10))
    copy_database(driver.path, copy := driver.path.with_name("copy.db"))
    for check in ("quick_check", "integrity_check"):
        assert verify_database_copy(copy, check) == driver.reader.applied_position()

    def run(*statements: str) -> None:
        with closing(sqlite3.connect(copy)) as db:
            db.executescript(";".join(("PRAGMA writable_schema = ON", *statements)))

    declare = "UPDATE sqlite_schema SET sql = replace(sql, '{}', '{}') WHERE name = 'lock'"
    run(declare.format("is_write INTEGER NOT NULL", "is_write INTEGER"))
    run("UPDATE lock SET is_write = NULL", declare.format("is_write INTEGER", "is_write INTEGER NOT NULL"))
    with pytest.raises(CorruptData, match=r"NULL value in lock\.is_write"):
        verify_database_copy(copy)


def test_locks_end_with_their_lease(driver: Driver) -> None:
    one, other = lease(driver), lease(driver, "/other")
    driver.do(SetFileLock("/f", one, 1, "write", 0, 10))
    driver.do(SetFileLock("/g", other, 1, "write", 0, 10))
    driver.do(LeaseRelease(other.name, other.token))
    assert locks(driver, "/g") == []
    driver.assert_rejected(SetFileLock("/g", other, 1, "write", 0, 10), Code.LEASE_LOST)
    driver.now_ms += TTL_MS + 1
    assert locks(driver) == []
    again = lease(driver, "/other")
    assert driver.do(SetFileLock("/f", again, 1, "write", 0, 10)).code is Code.OK
    driver.assert_rejected(SetFileLock("/f", one, 1, "none", 0, 10), Code.LEASE_LOST)


@pytest.mark.parametrize(
    "wrong",
    [{"kind": "both"}, {"start": 5, "stop": 5}, {"start": -1}, {"stop": LAST + 1}, {"owner": -1}, {"path": "f"}],
    ids=str,
)
def test_invalid_lock_requests_are_rejected(driver: Driver, wrong: dict[str, int | str]) -> None:
    request = {"path": "/f", "lease": lease(driver), "owner": 1, "kind": "write", "start": 0, "stop": 10}
    driver.assert_rejected(SetFileLock(**request | wrong), Code.INVALID)  # type: ignore[arg-type]


@pytest.mark.parametrize("seed", range(5))
def test_lock_ranges_match_a_per_byte_model(checked_driver: Driver, seed: int) -> None:
    """The model records the owner and kind of the locks on each of 20 bytes."""
    draw = random.Random(seed)
    owners = [(claim, owner) for claim in (lease(checked_driver), lease(checked_driver, "/other")) for owner in (1, 2)]
    model: dict[int, dict[tuple[str, int], str]] = {offset: {} for offset in range(20)}
    for _ in range(100):
        (claim, owner), kind = draw.choice(owners), draw.choice(["read", "write", "none"])
        start, stop = sorted(draw.sample(range(21), 2))
        me = claim.name, owner
        conflicts = [
            other
            for offset in range(start, stop)
            for who, other in model[offset].items()
            if who != me and kind != "none" and "write" in (kind, other)
        ]
        command = SetFileLock("/f", claim, owner, kind, start, stop)
        if conflicts:
            checked_driver.assert_rejected(command, Code.LEASE_HELD)
            continue
        assert checked_driver.do(command).code is Code.OK
        for offset in range(start, stop):
            model[offset].pop(me, None)
            if kind != "none":
                model[offset][me] = kind
        seen: dict[int, dict[tuple[str, int], str]] = {offset: {} for offset in range(20)}
        for first, last, held, number, name in locks(checked_driver):
            for offset in range(first, last):
                assert (name, number) not in seen[offset]
                seen[offset][name, number] = held
        assert seen == model


def test_delegation_blocks_all_locks_until_it_is_returned(driver: Driver) -> None:
    one, other = lease(driver), lease(driver, "/other")
    driver.do(SetFileLock("/f", one, 1, "read", 0, 5))
    driver.assert_rejected(Delegate("/f", other, 1), Code.LEASE_HELD)
    assert driver.do(Delegate("/f", one, 1)).code is Code.OK, "its own locks are not in the way"
    driver.assert_rejected(Delegate("/f", other, 1), Code.LEASE_HELD)
    for claim in (one, other):
        assert driver.do(SetFileLock("/f", claim, 2, "read", 50, 60), key=claim.name).code is Code.DELEGATED
    assert driver.do(ReturnDelegation("/f", one, 1, [DelegatedLock(3, True, 0, 10)])).code is Code.OK
    assert locks(driver) == [(0, 10, "write", 3, "/one")]
    assert driver.do(SetFileLock("/f", other, 2, "read", 50, 60), key="/other").code is Code.OK, "not remembered"


def test_late_return_does_not_end_a_newer_delegation(driver: Driver) -> None:
    one, other = lease(driver), lease(driver, "/other")
    driver.do(SetFileLock("/f", one, 1, "read", 0, 5))
    driver.do(Delegate("/f", one, 2))
    for late in (ReturnDelegation("/f", one, 1, []), ReturnDelegation("/f", other, 2, [DelegatedLock(1, True, 0, 9)])):
        assert driver.do(late).code is Code.OK
    assert [found.number for found in driver.reader.run_query(read_delegations, one, driver.now_ms)] == [2]
    driver.do(ReturnDelegation("/f", one, 2))
    assert (driver.reader.run_query(read_delegation, "/f", driver.now_ms), locks(driver)) == (
        None,
        [(0, 5, "read", 1, "/one")],
    )


def test_a_delegation_ends_with_its_lease(driver: Driver) -> None:
    driver.do(Delegate("/f", one := lease(driver), 1))
    driver.now_ms += TTL_MS
    assert driver.do(Delegate("/f", lease(driver, "/other"), 1)).code is Code.OK
    driver.assert_rejected(ReturnDelegation("/f", one, 1, [DelegatedLock(1, True, 0, 9)]), Code.LEASE_LOST)
    assert locks(driver) == []


@pytest.mark.parametrize(
    "wrong",
    [
        [DelegatedLock(1, True, 5, 5)],
        [DelegatedLock(-1, True, 0, 5)],
        [DelegatedLock(1, True, 0, 5)] * 2,
        [DelegatedLock(number, False, 0, 5) for number in range(101)],
    ],
)
def test_returning_a_delegation_with_invalid_locks_is_rejected(driver: Driver, wrong: list[DelegatedLock]) -> None:
    driver.do(Delegate("/f", one := lease(driver), 1))
    driver.assert_rejected(ReturnDelegation("/f", one, 1, wrong), Code.INVALID)


def create_file(driver: Driver, path: str) -> int:
    stat = driver.do(CommitFile(path, 0, b"", parents=True)).stat
    assert stat is not None
    return stat.inode


def test_a_lock_by_inode_follows_its_file(driver: Driver) -> None:
    one, other, inode = lease(driver), lease(driver, "/other"), create_file(driver, "/a/f")
    assert driver.do(SetFileLock("/a/f", one, 1, "write", 0, 10, inode)).code is Code.OK
    driver.do(Rename("/a", "/b"))
    driver.assert_rejected(SetFileLock("/b/f", other, 1, "read", 0, 1, inode), Code.LEASE_HELD)
    driver.assert_rejected(Delegate("/b/f", other, 1, inode), Code.LEASE_HELD)
    driver.do(Remove("/b/f"))
    driver.assert_rejected(SetFileLock("/b/f", other, 1, "read", 0, 1, inode), Code.LEASE_HELD)
    assert driver.do(SetFileLock("/b/f", other, 1, "write", 0, 10, create_file(driver, "/b/f"))).code is Code.OK
    driver.do(SetFileLock("/a/f", one, 1, "none", 0, LAST, inode))
    assert driver.do(SetFileLock("/b/f", other, 1, "read", 0, 1, inode)).code is Code.OK


@pytest.mark.parametrize("first_by_inode", [False, True])
def test_locks_by_path_and_by_inode_exclude_each_other(driver: Driver, first_by_inode: bool) -> None:
    """Mounts of older releases lock by path."""
    one, other, inode = lease(driver), lease(driver, "/other"), create_file(driver, "/f")
    first, second = (inode, None) if first_by_inode else (None, inode)
    driver.do(SetFileLock("/f", one, 1, "write", 0, 10, first))
    driver.assert_rejected(SetFileLock("/f", other, 1, "read", 5, 6, second), Code.LEASE_HELD)
    driver.assert_rejected(Delegate("/f", other, 1, second), Code.LEASE_HELD)
    assert [lock.stop for lock in driver.reader.run_query(read_file_locks, "/f", driver.now_ms, second)] == [10]
    driver.do(Delegate("/f", one, 7, first))
    assert [found.inode for found in driver.reader.run_query(read_delegations, one, driver.now_ms)] == [first]
    driver.assert_rejected(SetFileLock("/f", other, 1, "read", 20, 21, second), Code.DELEGATED)
    driver.do(ReturnDelegation("/f", one, 7, [], first))
    assert driver.do(SetFileLock("/f", other, 1, "write", 0, 10, second)).code is Code.OK


def test_expired_locks_do_not_count_towards_the_limit(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, leases_max=3)) as driver:
        crashed = lease(driver)
        for path in ("/a", "/b", "/c"):
            assert driver.do(SetFileLock(path, crashed, 1, "write", 0, 1)).code is Code.OK
        driver.assert_rejected(SetFileLock("/f", crashed, 1, "write", 0, 1), Code.INVALID)
        driver.now_ms += TTL_MS + 1
        assert driver.do(SetFileLock("/f", lease(driver, "/other"), 1, "write", 0, 1)).code is Code.OK


def test_expired_locks_count_towards_the_limit_in_format_4_until_the_next_unlock(tmp_path: Path) -> None:
    """This is a flaw, but members must apply the logs of released data formats identically."""
    open_machine = partial(StateMachine, version=4, formats=formats_with_rules(leases_max=3))
    with Driver(tmp_path / "state.db", open_machine) as driver:
        crashed = lease(driver)
        for path in ("/a", "/b", "/c"):
            assert driver.do(SetFileLock(path, crashed, 1, "write", 0, 1)).code is Code.OK
        driver.now_ms += TTL_MS + 1
        other = lease(driver, "/other")
        driver.assert_rejected(SetFileLock("/f", other, 1, "write", 0, 1), Code.INVALID)
        assert driver.do(SetFileLock("/f", other, 1, "none", 0, 1)).code is Code.OK
        assert driver.do(SetFileLock("/f", other, 1, "write", 0, 1)).code is Code.OK
