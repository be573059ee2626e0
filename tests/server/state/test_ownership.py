"""Checks that depend on a command's token: ownership, fair shares of limits, and the expiry of share links."""

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.server.state import Claim, StateMachine
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import (
    Code,
    Command,
    Delegate,
    DelegatedLock,
    Envelope,
    Forget,
    Grant,
    LeaseAcquire,
    LeaseRelease,
    LeaseRenew,
    MakeDirectory,
    Remove,
    Rename,
    ReturnDelegation,
    SetFileLock,
    SetQuota,
    ShareCreate,
    ShareRevoke,
    SnapshotCreate,
    SnapshotDelete,
    SwitchFormat,
    TokenCreate,
    TokenRevoke,
    Transaction,
    Undelete,
    encode,
)
from raftfs.server.state.reads.access import read_shares, read_shares_of_token
from raftfs.server.state.reads.history import list_path_history, read_deleted_entries
from raftfs.server.state.reads.locks import read_file_locks
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from tests.server.state.driver import Driver, open_test_machine

LIMIT = 8
HOUR_MS = 3_600_000


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    rules = dict.fromkeys(("shares_max", "leases_max", "tokens_max", "quotas_max", "snapshots_max"), LIMIT)
    with Driver(tmp_path / "state.db", partial(open_test_machine, **rules)) as driver:
        driver.put("/team/f", b"old", parents=True)
        yield driver


@pytest.fixture
def old(tmp_path: Path) -> Iterator[Driver]:
    """A state in data format 4."""
    with Driver(tmp_path / "old.db", partial(StateMachine, version=4)) as driver:
        driver.put("/team/f", b"old", parents=True)
        yield driver


def create_token(driver: Driver, name: str, *grants: str, expires_ms: int | None = None, by: int = 0) -> int:
    command = TokenCreate(name, [Grant(*one.split(":")) for one in grants], expires_ms=expires_ms)
    assert driver.do(command, token=by).code is Code.CREATED
    found = driver.reader.run_query(find_token, name=name)
    assert found is not None
    return found.id


def acquire_lease(driver: Driver, name: str, by: int) -> Claim:
    found = driver.do(LeaseAcquire(name, f"holder of {name}", HOUR_MS), token=by).lease
    assert found is not None
    return Claim(name, found.token)


def share_command(name: str, creator: str, expires_ms: int = HOUR_MS) -> ShareCreate:
    return ShareCreate(name, "/team/f", name.encode().ljust(32), expires_ms=expires_ms, creator=creator)


def share_names(driver: Driver) -> list[str]:
    return sorted(one.name for one in driver.reader.run_query(read_shares, driver.now_ms))


@pytest.mark.parametrize("kind", ["read", "write"])
@pytest.mark.parametrize("by_inode", [False, True])
def test_reader_cannot_release_the_locks_of_another_token(driver: Driver, kind: str, by_inode: bool) -> None:
    """Write permission on the lease's name is not sufficient."""
    owner, reader = (
        create_token(driver, "owner", "writer:/team", "writer:/tmp"),
        create_token(driver, "r", "reader:/", "writer:/tmp"),
    )
    claim, inode = acquire_lease(driver, "/tmp/mount", owner), driver.stat("/team/f").inode if by_inode else None
    assert driver.do(SetFileLock("/team/f", claim, 7, kind, 0, 9, inode), token=owner).code is Code.OK
    before = driver.reader.run_query(read_file_locks, "/team/f", driver.now_ms)
    attempts: list[Command] = [
        SetFileLock("/team/f", claim, 7, "none", 0, 9, inode),
        SetFileLock("/team/f", claim, 7, "read", 0, 9, inode),
        LeaseRelease(claim.name),
        LeaseRelease(claim.name, claim.token),
        LeaseRenew(claim.name, claim.token, 100),
    ]
    if by_inode:
        attempts.append(SetFileLock("/tmp/decoy", claim, 7, "none", 0, 9, inode))
    for command in attempts:
        assert driver.do(command, token=reader).code is Code.FORBIDDEN, command
    assert driver.reader.run_query(read_file_locks, "/team/f", driver.now_ms) == before != []
    assert driver.do(LeaseRelease(claim.name), token=create_token(driver, "operator", "writer:/")).code is Code.OK


def test_reader_cannot_end_the_delegation_of_another_token(driver: Driver) -> None:
    owner, reader = create_token(driver, "owner", "writer:/"), create_token(driver, "r", "reader:/team", "writer:/tmp")
    claim, inode = acquire_lease(driver, "/tmp/mount", owner), driver.stat("/team/f").inode
    assert driver.do(Delegate("/team/f", claim, 1, inode), token=owner).code is Code.OK
    for command in (ReturnDelegation("/tmp/decoy", claim, 1, [], inode), LeaseRelease(claim.name)):
        assert driver.do(command, token=reader).code is Code.FORBIDDEN


def test_reader_can_manage_its_own_read_locks(driver: Driver) -> None:
    reader = create_token(driver, "r", "reader:/team", "writer:/tmp")
    claim = acquire_lease(driver, "/tmp/mount", reader)
    for command in (
        SetFileLock("/team/f", claim, 7, "read", 0, 9),
        SetFileLock("/team/f", claim, 7, "none", 0, 4),
        LeaseRenew(claim.name, claim.token, 1000),
        LeaseRelease(claim.name),
    ):
        assert driver.do(command, token=reader).code is Code.OK


def test_leases_from_format_4_protect_their_write_locks(old: Driver) -> None:
    owner, reader = create_token(old, "owner", "writer:/"), create_token(old, "r", "reader:/team", "writer:/tmp")
    theirs, mine = acquire_lease(old, "/tmp/theirs", owner), acquire_lease(old, "/tmp/mine", reader)
    old.do(SetFileLock("/team/f", theirs, 0, "write", 0, 1), token=owner)
    old.do(SetFileLock("/team/f", mine, 0, "read", 1, 2), token=reader)
    old.do(SwitchFormat(4, 5))
    assert old.do(LeaseRelease(theirs.name), token=reader).code is Code.FORBIDDEN
    assert old.do(LeaseRenew(mine.name, mine.token, HOUR_MS), token=reader).code is Code.OK


def test_reader_cannot_change_the_backup_snapshot_of_another_token(driver: Driver) -> None:
    first, second = create_token(driver, "first", "reader:/"), create_token(driver, "second", "reader:/")
    snapshot = driver.do(SnapshotCreate("backup-1", expires_ms=HOUR_MS), token=first).snapshot
    assert snapshot is not None
    for command in (SnapshotCreate("backup-1", snapshot.revision, 2 * HOUR_MS), SnapshotDelete("backup-1")):
        assert driver.do(command, token=second).code is Code.FORBIDDEN
        assert driver.do(command, token=first).code is Code.OK
    assert driver.do(SnapshotCreate("backup-1", expires_ms=HOUR_MS), token=second).code is Code.CREATED
    assert driver.do(SnapshotDelete("backup-1"), token=create_token(driver, "admin", "admin:/")).code is Code.OK


def _quota_command(driver: Driver, name: str) -> Command:
    driver.do(MakeDirectory(f"/team/{name}"))
    return SetQuota(f"/team/{name}", 5)


CREATE_COMMANDS: dict[str, Callable[[Driver, str], Command]] = {
    "shares": lambda _, name: share_command(name, "someone"),
    "leases": lambda _, name: LeaseAcquire(f"/team/{name}", "x", HOUR_MS),
    "tokens": lambda _, name: TokenCreate(name, [Grant("reader", "/team")]),
    "quotas": _quota_command,
    "snapshots": lambda _, name: SnapshotCreate(f"backup-{name}", expires_ms=HOUR_MS),
}


@pytest.mark.parametrize("kind", CREATE_COMMANDS)
def test_one_token_gets_at_most_half_of_each_limit(driver: Driver, kind: str) -> None:
    greedy, other = create_token(driver, "greedy", "admin:/team"), create_token(driver, "other", "admin:/team")
    child = create_token(driver, "child", "admin:/team", by=greedy)
    results = [driver.do(CREATE_COMMANDS[kind](driver, f"n{n}"), token=greedy) for n in range(LIMIT)]
    created = sum(result.code < Code.NOT_FOUND for result in results)
    assert created == (2 if kind == "tokens" else LIMIT // 2), "three tokens exist, one of which it created"
    assert "reserved for other tokens" in results[-1].detail
    assert driver.do(CREATE_COMMANDS[kind](driver, "by-child"), token=child).code is Code.INVALID
    assert driver.do(CREATE_COMMANDS[kind](driver, "n0"), token=greedy).code is not Code.INVALID, "it exists already"
    assert driver.do(CREATE_COMMANDS[kind](driver, "by-other"), token=other).code < Code.NOT_FOUND


def test_revoked_and_expired_shares_do_not_count_towards_the_limit(driver: Driver) -> None:
    admin = create_token(driver, "admin", "admin:/")
    for n in range(LIMIT // 2):
        assert driver.do(share_command(f"n{n}", "admin"), token=admin).code is Code.CREATED
    assert driver.do(share_command("more", "admin"), token=admin).code is Code.INVALID
    driver.do(ShareRevoke("n0"))
    assert driver.do(share_command("more", "admin"), token=admin).code is Code.CREATED
    driver.now_ms += HOUR_MS
    assert driver.do(share_command("later", "admin"), token=admin).code is Code.CREATED


def test_one_token_cannot_exceed_its_fair_share_of_locks(driver: Driver) -> None:
    """Not even by splitting a lock, by letting another token use its lease, or by returning a delegation."""
    greedy, other = create_token(driver, "greedy", "writer:/team"), create_token(driver, "other", "writer:/team")
    claim = acquire_lease(driver, "/team/greedy", greedy)
    driver.do(SetFileLock("/team/f", claim, 0, "write", 0, 100), token=greedy)
    driver.do(Delegate("/team/g", claim, 1), token=greedy)
    codes = [driver.do(SetFileLock("/team/f", claim, 0, "none", n, n + 1), token=greedy).code for n in (2, 4, 6)]
    assert codes == [Code.OK, Code.OK, Code.INVALID]
    many = [DelegatedLock(0, True, n, n + 1) for n in range(LIMIT)]
    for command in (
        SetFileLock("/team/h", claim, 0, "read", 0, 1),
        Delegate("/team/h", claim, 2),
        ReturnDelegation("/team/g", claim, 1, many),
    ):
        assert [driver.do(command, token=by).code for by in (greedy, other)] == [Code.INVALID] * 2
    assert driver.do(ReturnDelegation("/team/g", claim, 1, many[:1]), token=greedy).code is Code.OK
    assert (
        driver.do(SetFileLock("/team/h", acquire_lease(driver, "/team/o", other), 0, "read", 0, 1), token=other).code
        is Code.OK
    )
    assert driver.do(SetFileLock("/team/f", claim, 0, "none", 0, 100), token=greedy).code is Code.OK


def test_a_share_expires_no_later_than_its_token(driver: Driver) -> None:
    brief = create_token(driver, "brief", "writer:/", expires_ms=HOUR_MS)
    ends_ms = driver.now_ms + HOUR_MS
    for command in (
        share_command("long", "brief", 9 * HOUR_MS),
        ShareCreate("public", "/team"),
        share_command("short", "brief", 1000),
    ):
        assert driver.do(command, token=brief).code is Code.CREATED
    found = {one.name: one.expires_at_ms for one in driver.reader.run_query(read_shares, driver.now_ms)}
    assert found == {"long": ends_ms, "public": ends_ms, "short": driver.now_ms + 1000}
    assert driver.reader.run_query(read_shares, ends_ms) == []


def test_revoking_a_token_revokes_only_its_own_shares(driver: Driver) -> None:
    driver.do(ShareCreate("of-earlier", "/team", creator="ci"), token=create_token(driver, "ci", "writer:/team"))
    driver.do(TokenRevoke("ci"))
    driver.do(share_command("of-later", "ci"), token=create_token(driver, "ci", "writer:/team"))
    driver.do(share_command("of-other", "other"), token=create_token(driver, "other", "writer:/team"))
    unrelated = create_token(driver, "stranger", "admin:/elsewhere")
    assert driver.do(TokenRevoke("ci", shares=True), token=unrelated).code is Code.FORBIDDEN
    assert driver.do(TokenRevoke("ci", shares=True)).code is Code.OK
    assert share_names(driver) == ["of-earlier", "of-other"]
    assert driver.do(TokenRevoke("ci", shares=True), token=unrelated).code is Code.NOT_FOUND
    assert driver.do(TokenRevoke("ci", shares=True)).code is Code.OK, "after the token is gone, by its name"
    assert share_names(driver) == ["of-other"]
    assert driver.do(TokenRevoke("ci", shares=True)).code is Code.NOT_FOUND


def test_format_switch_assigns_existing_shares_to_their_tokens(old: Driver) -> None:
    old.do(share_command("of-earlier", "ci", 9 * HOUR_MS), token=create_token(old, "ci", "writer:/team"))
    old.do(TokenRevoke("ci"))
    later = create_token(old, "ci", "writer:/team", expires_ms=HOUR_MS)
    ends_ms = old.now_ms + HOUR_MS
    old.do(share_command("of-later", "ci", 9 * HOUR_MS), token=later)
    old.do(ShareCreate("public", "/team", creator="ci"), token=later)
    old.do(ShareCreate("lasting", "/", creator="lasting"), token=create_token(old, "lasting", "writer:/"))
    assert len(old.reader.run_query(read_shares, ends_ms)) == 4, "format 4 is frozen"
    assert [one.name for one in old.reader.run_query(read_shares_of_token, "ci")] == ["public", "of-later"]
    assert old.do(TokenRevoke("ci", shares=True)).code is Code.INVALID
    old.do(SwitchFormat(4, 5))
    assert [one.name for one in old.reader.run_query(read_shares, ends_ms)] == ["lasting", "of-earlier"]
    old.do(TokenRevoke("ci", shares=True))
    assert share_names(old) == ["lasting", "of-earlier"]


def _version_revisions(driver: Driver, path: str) -> list[int]:
    return [one.stat.revision for one in driver.reader.run_query(list_path_history, path, limit=9).entries]


def _become_standby(driver: Driver) -> None:
    assert driver.do(Transaction([], [], StandbyMarkerChange(0, StandbyMarker("source", ["/team"])))).code is Code.OK


def test_only_a_replicator_can_forget_versions_on_a_standby(driver: Driver, old: Driver) -> None:
    for each in (driver, old):
        each.put("/team/f", b"new")
        _become_standby(each)
    newer, older = _version_revisions(driver, "/team/f")
    driver.assert_rejected(Forget("/team/f", [older]), Code.READ_ONLY)
    driver.assert_rejected(Forget("/team/f", [newer], as_replicator=True), Code.READ_ONLY)
    assert _version_revisions(driver, "/team/f") == [newer, older]
    driver.do(Forget("/team/f", [older], as_replicator=True))
    assert _version_revisions(driver, "/team/f") == [newer]
    assert old.do(Forget("/team/f", [older])).code is Code.OK, "format 4 is frozen"


@pytest.mark.parametrize("why", ["standby", "reader"])
def test_forgetting_a_file_restored_elsewhere_keeps_the_original_history(driver: Driver, why: str) -> None:
    driver.do(Remove("/team/f"))
    (revision,) = _version_revisions(driver, "/team/f")
    caller = create_token(driver, "caller", *(["writer:/"] if why == "standby" else ["reader:/team", "writer:/mine"]))
    if why == "standby":
        _become_standby(driver)
    assert driver.do(Undelete("/team/f", target="/mine/f", parents=True), token=caller).code is Code.CREATED
    assert driver.read("/mine/f") == b"old"
    driver.put("/mine/f", b"new")
    assert driver.do(Forget("/mine/f", _version_revisions(driver, "/mine/f")), token=caller).code is Code.OK
    assert _version_revisions(driver, "/team/f") == [revision]
    assert [one.stat.path for one in driver.reader.run_query(read_deleted_entries, "/team", limit=9).entries] == [
        "/team/f"
    ]


def test_errors_name_quotas_and_snapshots_only_within_the_tokens_scope(driver: Driver) -> None:
    inside, above = create_token(driver, "inside", "writer:/team"), create_token(driver, "above", "writer:/")
    driver.do(SnapshotCreate("merger"))
    (revision,) = _version_revisions(driver, "/team/f")
    driver.put("/team/f", b"new")
    assert driver.do(Forget("/team/f", [revision]), token=inside).detail.count("readable in a snapshot until") == 1
    driver.do(SetQuota("/", bytes=4))
    restore = Undelete("/team/f", driver.machine.revision, "/team/g")
    assert "a parent directory of /team/g" in driver.do(restore, token=inside).detail
    assert "4 bytes; it holds 3" in driver.do(restore, token=above).detail


@pytest.mark.deep
def test_deleted_entries_cursor_does_not_leak_names_from_a_former_path(driver: Driver) -> None:
    names = [f"/vault/secret{n}" for n in range(limits.PAGE_SCAN_ENTRIES_MAX + 1)]
    driver.do(MakeDirectory("/vault"))
    for commands in (map(MakeDirectory, names), map(Remove, names)):
        driver.apply_entry(*(encode(Envelope(command, driver.now_ms)) for command in commands))
    driver.do(Rename("/vault", "/team/moved"))
    driver.put("/team/moved/visible")
    driver.do(Remove("/team/moved/visible"))
    page = driver.reader.run_query(read_deleted_entries, "/team/moved", limit=9)
    assert ([one.stat.path for one in page.entries], page.after) == (["/team/moved/visible"], None)
