"""Shares in the state machine: which paths they expose, and when they end."""

from pathlib import Path

import pytest

from raftfs.server.state import StateMachine, min_format_for_command
from raftfs.server.state.commands import (
    BucketPolicy,
    Code,
    Command,
    Envelope,
    MakeDirectory,
    Remove,
    SetBucketPolicy,
    SetClock,
    SetMetadata,
    Share,
    ShareCreate,
    ShareRevoke,
    SwitchFormat,
    encode,
)
from raftfs.server.state.reads.access import is_share_valid, read_public_shares, read_share, read_shares
from tests.server.state.driver import Driver, open_test_machine

DIGEST, OTHER = b"d" * 32, b"o" * 32
LINK = ShareCreate("s", "/a/f", DIGEST, expires_ms=60_000, creator="ci")


def _create(driver: Driver, command: ShareCreate) -> Share:
    assert driver.do(command).code is Code.CREATED
    found = driver.reader.run_query(read_share, name=command.name)
    assert found is not None
    return found


def _is_public(driver: Driver, path: str) -> bool:
    return bool(driver.reader.run_query(read_public_shares, path, driver.now_ms))


@pytest.fixture(autouse=True)
def files(driver: Driver) -> None:
    driver.put("/a/f", b"1", parents=True)
    driver.put("/a/b/g", b"1", parents=True)


def test_a_link_is_found_by_its_digest_until_it_is_revoked(driver: Driver) -> None:
    share = _create(driver, LINK)
    assert driver.reader.run_query(read_share, digest=DIGEST) == share
    assert (share.path, share.creator, share.created_ms, share.expires_at_ms) == (
        "/a/f",
        "ci",
        driver.now_ms,
        driver.now_ms + 60_000,
    )
    assert driver.do(LINK).code is Code.OK
    assert driver.reader.run_query(is_share_valid, share, driver.now_ms)
    assert not driver.reader.run_query(is_share_valid, share, driver.now_ms + 60_000)
    assert not _is_public(driver, "/a/f")
    driver.do(ShareRevoke("s"))
    assert driver.reader.run_query(read_share, digest=DIGEST) is None
    assert _create(driver, LINK).id > share.id
    assert not driver.reader.run_query(is_share_valid, share, driver.now_ms)


def test_share_survives_a_restart(driver: Driver) -> None:
    share = _create(driver, LINK)
    driver.reopen()
    assert driver.reader.run_query(read_shares, driver.now_ms) == [share]


def test_public_share_covers_its_path_and_everything_below(driver: Driver) -> None:
    _create(driver, ShareCreate("b", "/a/b"))
    assert [_is_public(driver, path) for path in ("/a/b", "/a/b/g", "/a/b/no", "/a", "/a/bc", "/")] == [
        True,
        True,
        True,
        False,
        False,
        False,
    ]
    assert driver.do(ShareCreate("b", "/a/b")).code is Code.OK
    replaced = _create(driver, ShareCreate("b", "/a/b", expires_ms=10))
    assert driver.reader.run_query(read_shares, driver.now_ms) == [replaced]
    driver.now_ms += 20
    assert not _is_public(driver, "/a/b")
    _create(driver, ShareCreate("root", "/"))
    assert _is_public(driver, "/x")


def test_a_share_of_one_version_ends_with_that_version(driver: Driver) -> None:
    first = driver.stat("/a/f").revision
    driver.assert_rejected(ShareCreate("f", "/a/f", revision=first + 1), Code.PRECONDITION_FAILED)
    _create(driver, ShareCreate("f", "/a/f", revision=first))
    driver.do(SetMetadata("/a/f", {"x": "y"}))
    assert _is_public(driver, "/a/f"), "the contents are the same"
    driver.put("/a/f", b"2")
    assert not _is_public(driver, "/a/f")
    assert driver.reader.run_query(read_shares, driver.now_ms) == []
    _create(driver, ShareCreate("f", "/a/f", revision=driver.stat("/a/f").revision))
    driver.do(Remove("/a/f"))
    driver.do(MakeDirectory("/a/f"))
    assert not _is_public(driver, "/a/f")


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (ShareCreate("s", "/a/b", DIGEST, expires_ms=60_000), Code.ALREADY_EXISTS),
        (ShareCreate("s", "/a/f", OTHER, expires_ms=60_000), Code.ALREADY_EXISTS),
        (ShareCreate("s", "/a/f", DIGEST, bytes(32), expires_ms=60_000), Code.ALREADY_EXISTS),
        (ShareCreate("x", "/a/f", DIGEST, expires_ms=60_000), Code.ALREADY_EXISTS),
        (ShareCreate("s", "/a/f"), Code.ALREADY_EXISTS),
        (ShareCreate("x", "/no", OTHER), Code.NOT_FOUND),
        (ShareCreate("", "/a", OTHER), Code.INVALID),
        (ShareCreate("x", "/a/", OTHER), Code.INVALID),
        (ShareCreate("x", "/a/../b", OTHER), Code.INVALID),
        (ShareCreate("x", "/a", b"short"), Code.INVALID),
        (ShareCreate("x", "/a", OTHER, b"short"), Code.INVALID),
        (ShareCreate("x", "/a", None, bytes(32)), Code.INVALID),
        (ShareCreate("x", "/a", OTHER, expires_ms=0), Code.INVALID),
        (ShareCreate("x", "/a", OTHER, expires_ms=2**63), Code.INVALID),
        (ShareCreate("x", "/a/f", revision=-1), Code.INVALID),
        (ShareCreate("x", "/a", OTHER, creator="m" * 256), Code.INVALID),
        (ShareRevoke("x"), Code.NOT_FOUND),
    ],
)
def test_invalid_or_conflicting_share_commands_are_rejected(driver: Driver, command: Command, code: Code) -> None:
    share = _create(driver, LINK)
    driver.assert_rejected(command, code)
    assert driver.reader.run_query(read_shares, driver.now_ms) == [share]


def test_full_table_accepts_new_shares_once_old_ones_expire(tmp_path: Path) -> None:
    with Driver(tmp_path / "full.db", lambda path: open_test_machine(path, shares_max=2)) as driver:
        driver.put("/f", b"1")
        _create(driver, ShareCreate("a", "/f", DIGEST, expires_ms=100))
        _create(driver, ShareCreate("b", "/f"))
        driver.assert_rejected(ShareCreate("c", "/", OTHER), Code.INVALID)
        assert driver.do(ShareCreate("b", "/f", expires_ms=1_000)).code is Code.CREATED, "it takes the place of another"
        driver.now_ms += 200
        _create(driver, ShareCreate("c", "/", OTHER))


def test_share_keeps_its_lifetime_when_the_clock_is_set_back(driver: Driver) -> None:
    driver.now_ms += 1_000_000
    _create(driver, LINK)
    driver.do(SetClock(5_000))
    share = driver.reader.run_query(read_share, name="s")
    assert share is not None
    assert (share.created_ms, share.expires_at_ms) == (5_000, 65_000)


def test_shares_require_format_4(tmp_path: Path) -> None:
    def open_with_format_3(path: Path) -> StateMachine:
        return StateMachine(path, version=3)

    def apply(command: Command) -> Code:
        return driver.apply_entry(encode(Envelope(command, 1, format=min_format_for_command(command))))[0].code

    with Driver(tmp_path / "old.db", open_with_format_3) as driver:
        driver.put("/a/f", b"1", parents=True)
        assert apply(LINK) is Code.INVALID
        assert driver.reader.run_query(read_shares, 0) == []
        assert driver.reader.run_query(read_share, digest=DIGEST) is None
        assert not _is_public(driver, "/a/f")
        assert apply(SwitchFormat(3, 4)) is Code.OK
        assert apply(LINK) is Code.CREATED


def test_a_share_without_listing_is_never_replaced_by_one_that_lists(driver: Driver) -> None:
    unlisted = ShareCreate("a", "/a", lists=False)
    assert min_format_for_command(unlisted) == 5
    _create(driver, ShareCreate("a", "/a"))
    share = _create(driver, unlisted)
    assert driver.do(ShareCreate("a", "/a")).code is Code.ALREADY_EXISTS
    assert driver.do(ShareCreate("s", "/a", DIGEST, lists=False)).code is Code.INVALID
    driver.reopen()
    assert (driver.reader.run_query(read_shares, driver.now_ms), share.lists) == ([share], False)


def test_a_new_policy_leaves_the_shares_of_its_bucket_but_its_deletion_ends_them(driver: Driver) -> None:
    def names() -> set[str]:
        return {share.name for share in driver.reader.run_query(read_shares, driver.now_ms)}

    kept = [ShareCreate("acl", "/a"), ShareCreate("dash", "/a-"), ShareCreate("zero", "/a0"), LINK]
    for path in ("/a-", "/a0"):
        driver.do(MakeDirectory(path))
    for command in (*kept, ShareCreate("below", "/a/b")):
        _create(driver, command)
    policy, before = BucketPolicy("{}", ["*"], []), names()
    for rejected in (
        SetBucketPolicy("s", "/a", policy),
        SetBucketPolicy("p", "/a", BucketPolicy("x" * 30_000, [], [])),
    ):
        assert driver.do(rejected).code in (Code.ALREADY_EXISTS, Code.INVALID)
    assert names() == before
    assert [driver.do(SetBucketPolicy("p", "/a", policy)).code for _ in range(2)] == [Code.CREATED, Code.OK]
    assert driver.do(ShareCreate("p", "/a")).code is Code.ALREADY_EXISTS
    _create(driver, ShareCreate("acl", "/a", expires_ms=60_000))
    assert names() == before | {"p"}
    driver.do(SetBucketPolicy("p", "/a"))
    assert names() == {command.name for command in kept}
