"""Tokens are part of the state, and a command is applied only while its token is valid."""

import pytest

from raftfs import limits
from raftfs.server.state.access.tokens import find_token, is_token_valid
from raftfs.server.state.commands import Code, Command, Grant, MakeDirectory, Remove, Token, TokenCreate, TokenRevoke
from raftfs.server.state.reads.access import read_tokens
from raftfs.server.state.reads.entries import stat_path
from tests.server.state.driver import Driver

DIGEST = bytes(range(32))
WRITER = [Grant("writer", "/ci")]


def _create(driver: Driver, command: TokenCreate) -> Token:
    assert driver.do(command).code is Code.CREATED
    found = driver.reader.run_query(find_token, name=command.name)
    assert found is not None
    return found


def test_a_token_is_found_by_its_digest_and_by_its_name(driver: Driver) -> None:
    token = _create(driver, TokenCreate("ci", WRITER, DIGEST, requests_per_s=5))
    assert token == driver.reader.run_query(find_token, digest=DIGEST)
    assert (token.grants, token.expires_at_ms, token.requests_per_s) == (WRITER, None, 5)
    assert driver.reader.run_query(find_token, digest=bytes(32)) is None
    assert driver.machine.revision == 0


def test_certificates_have_no_digest(driver: Driver) -> None:
    for name in ("alice", "bob"):
        assert _create(driver, TokenCreate(name, WRITER)).digest is None
    assert [token.name for token in driver.reader.run_query(read_tokens)] == ["alice", "bob"]


def test_revoked_token_is_rejected_from_the_next_command_on(driver: Driver) -> None:
    token = _create(driver, TokenCreate("ci", WRITER, DIGEST))
    assert driver.do(MakeDirectory("/a"), token=token.id).code is Code.CREATED
    assert driver.do(TokenRevoke("ci")).code is Code.OK
    rejected = driver.do(MakeDirectory("/b"), token=token.id)
    assert rejected.code is Code.NOT_ALLOWED
    assert driver.reader.run_query(stat_path, "/b") is None
    assert not driver.reader.run_query(is_token_valid, token.id, 0)


def test_token_of_consecutive_deletions_is_rejected_after_its_revocation(driver: Driver) -> None:
    token = _create(driver, TokenCreate("ci", WRITER, DIGEST))
    assert driver.do(Remove("/none"), token=token.id).code is Code.NOT_FOUND
    driver.do(TokenRevoke("ci"))
    assert driver.do(Remove("/none"), token=token.id).code is Code.NOT_ALLOWED


def test_token_ids_are_never_reused(driver: Driver) -> None:
    first = _create(driver, TokenCreate("ci", WRITER, DIGEST))
    driver.do(TokenRevoke("ci"))
    driver.reopen()
    assert _create(driver, TokenCreate("ci", WRITER, DIGEST)).id > first.id
    assert driver.do(MakeDirectory("/a"), token=first.id).code is Code.NOT_ALLOWED


def test_rejection_for_an_invalid_token_is_not_stored_under_the_idempotency_key(driver: Driver) -> None:
    token = _create(driver, TokenCreate("ci", WRITER, DIGEST))
    driver.do(TokenRevoke("ci"))
    assert driver.do(MakeDirectory("/a"), key="k", token=token.id).code is Code.NOT_ALLOWED
    assert driver.do(MakeDirectory("/a"), key="k").code is Code.CREATED
    assert driver.do(MakeDirectory("/a"), key="k", token=token.id).code is Code.NOT_ALLOWED


def test_token_expires_by_the_clock_of_the_state(driver: Driver) -> None:
    driver.do(TokenCreate("ci", WRITER, DIGEST, expires_ms=1_000), at_ms=10_000)
    (token,) = driver.reader.run_query(read_tokens)
    assert token.expires_at_ms == 11_000
    assert driver.do(MakeDirectory("/a"), token=token.id, at_ms=10_999).code is Code.CREATED
    assert driver.do(MakeDirectory("/b"), token=token.id, at_ms=11_000).code is Code.NOT_ALLOWED
    # Its name and digest are then free, and it is deleted when another token is created.
    driver.do(TokenCreate("other", WRITER, DIGEST), at_ms=11_001)
    assert [one.name for one in driver.reader.run_query(read_tokens)] == ["other"]


def test_creating_an_identical_token_changes_nothing(driver: Driver) -> None:
    token = _create(driver, TokenCreate("ci", WRITER, DIGEST))
    assert driver.do(TokenCreate("ci", WRITER, DIGEST)).code is Code.OK
    assert driver.reader.run_query(read_tokens) == [token]


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (TokenCreate("ci", [], DIGEST), Code.ALREADY_EXISTS),
        (TokenCreate("ci", WRITER), Code.ALREADY_EXISTS),
        (TokenCreate("other", WRITER, DIGEST), Code.ALREADY_EXISTS),
        (TokenCreate("", WRITER), Code.INVALID),
        (TokenCreate("a name", WRITER), Code.INVALID),
        (TokenCreate("x" * 64, WRITER), Code.INVALID),
        (TokenCreate("x", [Grant("owner", "/")]), Code.INVALID),
        (TokenCreate("x", [Grant("reader", "/a/../b")]), Code.INVALID),
        (TokenCreate("x", [Grant("reader", "/a/")]), Code.INVALID),
        (TokenCreate("x", WRITER * (limits.TOKEN_GRANTS_MAX + 1)), Code.INVALID),
        (TokenCreate("x", WRITER, b"short"), Code.INVALID),
        (TokenCreate("x", WRITER, expires_ms=0), Code.INVALID),
        (TokenCreate("x", WRITER, requests_per_s=-1), Code.INVALID),
        (TokenRevoke("x"), Code.NOT_FOUND),
    ],
)
def test_invalid_or_conflicting_token_commands_are_rejected(driver: Driver, command: Command, code: Code) -> None:
    _create(driver, TokenCreate("ci", WRITER, DIGEST))
    driver.assert_rejected(command, code)
