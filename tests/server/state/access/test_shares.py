"""Shares in the state machine: which paths they expose, and when they end."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftfs.server.state import (
    Code,
    Command,
    Envelope,
    MakeDirectory,
    Remove,
    SetClock,
    SetMetadata,
    Share,
    ShareCreate,
    ShareRevoke,
    StateMachine,
    SwitchVersion,
    encode,
    required_version,
)
from tests.server.state.driver import Driver, in_format

DIGEST, OTHER = b"d" * 32, b"o" * 32
LINK = ShareCreate("s", "/a/f", DIGEST, expires_ms=60_000, maker="ci")


def _create(driver: Driver, command: ShareCreate) -> Share:
    assert driver.do(command).code is Code.CREATED
    found = driver.reader.share(name=command.name)
    assert found is not None
    return found


def _may_all_read(driver: Driver, path: str) -> bool:
    return driver.reader.open_share(path, driver.now_ms) is not None


@pytest.fixture(autouse=True)
def files(driver: Driver) -> None:
    driver.put("/a/f", b"1", parents=True)
    driver.put("/a/b/g", b"1", parents=True)


def test_a_link_is_found_by_its_digest_until_it_is_revoked(driver: Driver) -> None:
    share = _create(driver, LINK)
    assert driver.reader.share(digest=DIGEST) == share
    assert (share.path, share.maker, share.created_ms, share.expires_at_ms) == (
        "/a/f", "ci", driver.now_ms, driver.now_ms + 60_000,
    )  # fmt: skip
    assert driver.do(LINK).code is Code.OK
    assert driver.reader.is_share_valid(share, driver.now_ms)
    assert not driver.reader.is_share_valid(share, driver.now_ms + 60_000)
    assert not _may_all_read(driver, "/a/f")
    driver.do(ShareRevoke("s"))
    assert driver.reader.share(digest=DIGEST) is None
    assert _create(driver, LINK).id > share.id
    assert not driver.reader.is_share_valid(share, driver.now_ms)


def test_it_lives_through_a_restart_and_through_the_absence_of_the_file(driver: Driver) -> None:
    share = _create(driver, LINK)
    driver.do(Remove("/a/f"))
    driver.reopen()
    assert driver.reader.shares(driver.now_ms) == [share]


def test_everybody_may_read_a_path_and_what_is_below_it(driver: Driver) -> None:
    _create(driver, ShareCreate("b", "/a/b"))
    assert [_may_all_read(driver, path) for path in ("/a/b", "/a/b/g", "/a/b/no", "/a", "/a/bc", "/")] == [
        True, True, True, False, False, False,
    ]  # fmt: skip
    assert driver.do(ShareCreate("b", "/a/b")).code is Code.OK
    replaced = _create(driver, ShareCreate("b", "/a/b", expires_ms=10))
    assert driver.reader.shares(driver.now_ms) == [replaced]
    driver.now_ms += 20
    assert not _may_all_read(driver, "/a/b")
    _create(driver, ShareCreate("root", "/"))
    assert _may_all_read(driver, "/x")


def test_a_share_of_one_version_ends_with_that_version(driver: Driver) -> None:
    first = driver.stat("/a/f").revision
    driver.refused(ShareCreate("f", "/a/f", revision=first + 1), Code.PRECONDITION_FAILED)
    _create(driver, ShareCreate("f", "/a/f", revision=first))
    driver.do(SetMetadata("/a/f", {"x": "y"}))
    assert _may_all_read(driver, "/a/f"), "the contents are the same"
    driver.put("/a/f", b"2")
    assert not _may_all_read(driver, "/a/f")
    assert driver.reader.shares(driver.now_ms) == []
    _create(driver, ShareCreate("f", "/a/f", revision=driver.stat("/a/f").revision))
    driver.do(Remove("/a/f"))
    driver.do(MakeDirectory("/a/f"))
    assert not _may_all_read(driver, "/a/f")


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
        (ShareCreate("x", "/a", OTHER, maker="m" * 256), Code.INVALID),
        (ShareRevoke("x"), Code.NOT_FOUND),
    ],
)
def test_mistakes_are_refused(driver: Driver, command: Command, code: Code) -> None:
    share = _create(driver, LINK)
    driver.refused(command, code)
    assert driver.reader.shares(driver.now_ms) == [share]


def test_a_full_table_takes_new_ones_when_old_ones_are_over(tmp_path: Path) -> None:
    with Driver(tmp_path / "full.db", lambda path: in_format(path, shares_max=2)) as driver:
        driver.put("/f", b"1")
        _create(driver, ShareCreate("a", "/f", DIGEST, expires_ms=100))
        _create(driver, ShareCreate("b", "/f"))
        driver.refused(ShareCreate("c", "/", OTHER), Code.INVALID)
        assert driver.do(ShareCreate("b", "/f", expires_ms=1_000)).code is Code.CREATED, "it takes the place of another"
        driver.now_ms += 200
        _create(driver, ShareCreate("c", "/", OTHER))


def test_a_share_keeps_its_length_when_the_time_is_set_back(driver: Driver) -> None:
    driver.now_ms += 1_000_000
    _create(driver, LINK)
    driver.do(SetClock(5_000))
    share = driver.reader.share(name="s")
    assert share is not None
    assert (share.created_ms, share.expires_at_ms) == (5_000, 65_000)


def test_a_cluster_of_format_3_has_none(tmp_path: Path) -> None:
    def begin_with_format_3(path: Path) -> StateMachine:
        return StateMachine(path, version=3)

    def asked(command: Command) -> Code:
        return driver.entry(encode(Envelope(command, 1, format=required_version(command))))[0].code

    with Driver(tmp_path / "old.db", begin_with_format_3) as driver:
        driver.put("/a/f", b"1", parents=True)
        assert asked(LINK) is Code.INVALID
        assert driver.reader.shares(0) == []
        assert driver.reader.share(digest=DIGEST) is None
        assert not _may_all_read(driver, "/a/f")
        assert asked(SwitchVersion(3, 4)) is Code.OK
        assert asked(LINK) is Code.CREATED
