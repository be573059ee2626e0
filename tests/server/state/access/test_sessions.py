"""Bindings, sessions and personal keys in the state machine."""

import itertools
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from raftfs.server.state import Claim, StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token, is_token_valid
from raftfs.server.state.commands import Code
from raftfs.server.state.reads.access import read_bindings, read_personal_tokens, read_shares, read_tokens
from tests.server.state.driver import Driver, open_test_machine

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
EDITOR, VIEWER = c.Person("company", "1", "editor"), c.Person("company", "2", "viewer")
_LIMITS = {
    "tokens_max": 4,
    "shares_max": 8,
    "bindings_max": 4,
    "sessions_max": 6,
    "sessions_per_person_max": 4,
    "personal_keys_max": 5,
    "keys_per_person_max": 3,
    "session_grants_max": 3,
}
_digests = (number.to_bytes(32, "little") for number in itertools.count(1))


def grants(*texts: str) -> list[c.Grant]:
    return [c.Grant(*text.split(":")) for text in texts]


class Store(Driver):
    def must(self, command: c.Command, by: c.Token | None = None) -> None:
        result = self.do(command, token=by.id if by else 0)
        assert result.code < Code.NOT_FOUND, result

    def bind(self, name: str, *texts: str) -> None:
        self.must(c.SetBinding(name, "company", "groups", name, grants(*texts), replace=True))

    def numbers(self, *names: str) -> list[int]:
        return [one.number for one in self.reader.run_query(read_bindings) if one.name in names]

    def sign_in(self, person: c.Person, *names: str, **fields: Any) -> c.Token:
        return self.create(c.SignIn(person, self.numbers(*names), next(_digests), **fields))

    def key(self, session: c.Token, name: str, *texts: str, **fields: Any) -> c.Token:
        return self.create(c.CreatePersonalKey(name, grants(*texts), next(_digests), **fields), session)

    def create(self, command: c.SignIn | c.CreatePersonalKey | c.TokenCreate, by: c.Token | None = None) -> c.Token:
        self.must(command, by)
        found = self.reader.run_query(find_token, digest=command.digest)
        assert found is not None
        return found

    def works(self, *tokens: c.Token) -> list[bool]:
        """Return whether each token can write, which goes through the state machine's cache."""
        found = [self.do(c.CommitFile("/f", 0, b""), token=one.id).code < Code.NOT_FOUND for one in tokens]
        assert found == [self.reader.run_query(is_token_valid, one.id, self.now_ms) for one in tokens]
        return found

    def count(self, table: str) -> int:
        return int(self.reader.run_query(lambda db: db.execute(f"SELECT count(*) FROM {table}").fetchone()[0]))


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with Store(tmp_path / "state.db", partial(open_test_machine, **_LIMITS)) as store:
        store.bind("staff", "writer:/team", "reader:/shared/docs")
        store.bind("guests", "reader:/shared", "reader:/team/a")
        store.bind("admins", "admin:/")
        store.put("/team/f", parents=True)
        yield store


def test_session_has_the_sum_of_its_bindings_and_expires(store: Store) -> None:
    session = store.sign_in(EDITOR, "staff", "guests", expires_ms=9 * HOUR_MS)
    assert (session.person, session.grants) == (EDITOR, grants("reader:/shared", "writer:/team"))
    short = store.sign_in(EDITOR, "staff", "admins", expires_ms=HOUR_MS)
    assert short.grants == grants("admin:/")
    assert store.reader.run_query(read_tokens) == []
    store.now_ms += HOUR_MS
    assert store.works(session, short) == [True, False]
    store.now_ms += 7 * HOUR_MS
    assert store.works(session) == [False]


def test_sign_in_needs_current_bindings_of_its_provider(store: Store) -> None:
    outdated = store.numbers("staff", "guests")
    store.bind("staff", "reader:/team")
    store.assert_rejected(c.SignIn(EDITOR, outdated, next(_digests)), Code.PRECONDITION_FAILED)
    store.assert_rejected(c.SignIn(EDITOR, [2**64 - 1], next(_digests)), Code.PRECONDITION_FAILED)
    foreign = c.SignIn(c.Person("other", "1"), store.numbers("staff"), next(_digests))
    store.assert_rejected(foreign, Code.PRECONDITION_FAILED)
    store.assert_rejected(c.SignIn(EDITOR, [], next(_digests)), Code.FORBIDDEN)
    assert store.count("token") == 0


@pytest.mark.parametrize(
    "command",
    [
        c.SignIn(c.Person("a:b", "1"), [1], bytes(32)),
        c.SignIn(c.Person("company", ""), [1], bytes(32)),
        c.SignIn(c.Person("company", "x" * 513), [1], bytes(32)),
        c.SignIn(EDITOR, [1], b"short"),
        c.SignIn(c.Person("company", "1", "a\nb"), [1], bytes(32)),
        c.SignIn(EDITOR, [1], bytes(32), "weak"),
        c.SignIn(EDITOR, [1], bytes(32), expires_ms=0),
        c.SetBinding("b", "company", "groups", "g", []),
        c.SetBinding("b", "company", "groups", "", grants("reader:/")),
        c.SetBinding("b", "company", "groups", "g", grants("owner:/")),
        c.SetBinding("b/c", "company", "groups", "g", grants("reader:/")),
    ],
)
def test_invalid_commands_are_rejected(store: Store, command: c.Command) -> None:
    store.assert_rejected(command, Code.INVALID)


def test_limits_on_bindings_and_their_grants(store: Store) -> None:
    store.bind("many", "reader:/a", "reader:/b")
    store.assert_rejected(c.SetBinding("fifth", "company", "groups", "g", grants("reader:/")), Code.INVALID)
    store.assert_rejected(c.SetBinding("many", "company", "groups", "g", grants("reader:/")), Code.ALREADY_EXISTS)
    store.assert_rejected(c.SignIn(EDITOR, store.numbers("many", "staff"), next(_digests)), Code.INVALID)


def test_retry_changes_nothing_and_nobody_takes_over_a_token(store: Store) -> None:
    sign_in = c.SignIn(EDITOR, store.numbers("staff"), next(_digests))
    session = store.create(sign_in)
    assert store.create(sign_in) == session
    store.assert_rejected(c.SignIn(VIEWER, sign_in.bindings, sign_in.digest), Code.ALREADY_EXISTS)
    store.assert_rejected(c.TokenCreate(session.name, session.grants, session.digest, 1), Code.ALREADY_EXISTS)
    service = store.create(c.TokenCreate("service", grants("writer:/team"), next(_digests)))
    for name, digest in (("service", next(_digests)), ("other", service.digest)):
        assert store.do(c.CreatePersonalKey(name, [], digest), token=session.id).code is Code.ALREADY_EXISTS


def test_changing_a_binding_revokes_only_what_came_from_it(store: Store) -> None:
    both, guest = store.sign_in(EDITOR, "staff", "guests", s3_secret="s" * 40), store.sign_in(VIEWER, "guests")
    team, shared = store.key(both, "team", "writer:/team", s3_secret="k" * 40), store.key(both, "b", "reader:/shared")
    store.bind("staff", "writer:/team", "reader:/shared/docs")
    assert store.works(both, guest, team, shared) == [True] * 4
    store.bind("staff", "writer:/")
    assert store.works(both, guest, team, shared) == [False, True, False, True]
    assert store.count("s3_key") == 0
    store.must(c.DeleteBinding("guests"))
    assert store.works(guest, shared) == [False, False]


def test_only_a_person_s_session_creates_keys_and_within_its_grants(store: Store) -> None:
    session = store.sign_in(EDITOR, "staff")
    key = store.key(session, "all")
    assert (key.person, key.is_session, key.grants) == (EDITOR, False, session.grants)
    for excess in ("admin:/team", "writer:/shared/docs", "reader:/teams", "reader:/"):
        command = c.CreatePersonalKey("k", grants("reader:/team", excess), next(_digests))
        assert store.do(command, token=session.id).code is Code.FORBIDDEN
    workload = store.sign_in(EDITOR, "staff", is_workload=True)
    service = store.create(c.TokenCreate("service", grants("admin:/"), next(_digests)))
    for caller in (key.id, workload.id, service.id, 0):
        assert store.do(c.CreatePersonalKey("k", [], next(_digests)), token=caller).code is Code.FORBIDDEN


def test_sign_in_extends_keys_but_not_beyond_their_own_lifetime_or_once_expired(store: Store) -> None:
    session = store.sign_in(EDITOR, "staff")
    key, limited = store.key(session, "key"), store.key(session, "limited", expires_ms=8 * DAY_MS)
    assert key.expires_at_ms == session.created_ms + 7 * DAY_MS
    store.now_ms += 6 * DAY_MS
    store.sign_in(EDITOR, "staff")
    store.now_ms += DAY_MS + HOUR_MS
    assert store.works(key, limited) == [True, True]
    store.now_ms += DAY_MS
    store.sign_in(EDITOR, "staff", is_workload=True)
    store.sign_in(VIEWER, "staff")
    assert store.works(key, limited) == [True, False]
    store.now_ms += 5 * DAY_MS
    store.sign_in(EDITOR, "staff")
    assert store.works(key) == [False]


def test_sign_in_with_fewer_permissions_revokes_the_keys_that_exceed_them(store: Store) -> None:
    session = store.sign_in(EDITOR, "staff")
    writer, reader = store.key(session, "writer", "writer:/team"), store.key(session, "reader", "reader:/team/a")
    store.sign_in(EDITOR, "guests", is_workload=True)
    assert store.works(writer, reader) == [True, True]
    store.sign_in(EDITOR, "guests")
    store.must(c.DeleteBinding("staff"))  # the key now depends on the other binding
    assert store.works(writer, reader) == [False, True]
    assert store.do(c.SignIn(EDITOR, [], next(_digests))).code is Code.FORBIDDEN
    assert store.works(reader) == [False]


def test_settings_limit_sessions_and_keys(store: Store) -> None:
    store.must(c.SetSettings({"session_s": 100, "personal_key_s": 10}))
    session = store.sign_in(EDITOR, "staff")
    assert session.expires_at_ms == session.created_ms + 100_000
    store.now_ms += 10_000
    assert "sign in again" in store.do(c.CreatePersonalKey("k", [], next(_digests)), token=session.id).detail
    store.must(c.SetSettings({"personal_key_s": 0}))
    assert "personal_key_s is 0" in store.do(c.CreatePersonalKey("k", [], next(_digests)), token=session.id).detail


def test_many_sign_ins_evict_the_oldest_sessions_and_use_up_no_tokens(store: Store) -> None:
    editor = store.sign_in(EDITOR, "admins")
    key = store.key(editor, "key")
    pods = [store.sign_in(c.Person("company", "pod"), "staff", is_workload=True, s3_secret="s" * 40) for _ in range(9)]
    assert store.works(editor, *pods) == [True] + [False] * 5 + [True] * 4
    assert (store.count("token"), store.count("s3_key")) == (6, 4)
    for number in range(4):
        store.must(c.TokenCreate(f"t{number}", grants("reader:/")))
    viewers = [store.sign_in(VIEWER, "guests") for _ in range(2)]  # at the cluster's limit, which costs its own
    assert store.works(editor, *viewers) == [True, False, True]
    newcomer = store.sign_in(c.Person("company", "3"), "guests")
    assert store.works(editor, key, newcomer) == [False, True, True]
    store.now_ms += DAY_MS
    store.sign_in(VIEWER, "guests")
    assert (store.count("token"), store.count("s3_key")) == (6, 0)


def test_limits_on_personal_keys(store: Store) -> None:
    for person, allowed in ((EDITOR, 3), (VIEWER, 2)):
        session = store.sign_in(person, "staff")
        commands = [c.CreatePersonalKey(f"{person.name}{number}", [], next(_digests)) for number in range(allowed + 1)]
        assert [store.do(one, token=session.id).code for one in commands] == [Code.CREATED] * allowed + [Code.INVALID]


def test_who_revokes_sessions_and_keys(store: Store) -> None:
    session, other = store.sign_in(EDITOR, "staff"), store.sign_in(VIEWER, "staff")
    first, second = store.key(session, "first"), store.key(session, "second")
    for caller, token in ((other, first), (other, session), (first, second), (first, session)):
        assert store.do(c.TokenRevoke(token.name), token=caller.id).code is Code.FORBIDDEN
    for caller, token in ((first, first), (session, second), (session, session)):
        store.must(c.TokenRevoke(token.name), caller)
    assert store.works(session, first, second, other) == [False, False, False, True]


def test_administrator_s_key_creates_nothing_that_outlives_it(store: Store) -> None:
    key = store.key(store.sign_in(EDITOR, "admins"), "key")
    for command in (c.TokenCreate("t", grants("admin:/")), c.SetBinding("b", "company", "sub", "9", grants("admin:/"))):
        assert store.do(command, token=key.id).code is Code.FORBIDDEN


def test_revoking_a_person_can_include_their_shares_and_tokens(store: Store) -> None:
    session, other = store.sign_in(EDITOR, "admins"), store.sign_in(VIEWER, "staff")
    key = store.key(session, "key")
    child = store.create(c.TokenCreate("child", grants("admin:/"), next(_digests)), session)
    grandchild = store.create(c.TokenCreate("grandchild", grants("admin:/"), next(_digests)), child)
    assert (grandchild.person, grandchild.creator) == (None, EDITOR)
    for name, token in (("a", session), ("b", key), ("c", other), ("d", grandchild)):
        store.must(c.ShareCreate(name, "/team/f", next(_digests), creator=token.name), token)
    store.must(c.ShareCreate("public", "/team/f"), session)
    store.must(c.RevokePerson("company", "1"))
    assert [one.name for one in store.reader.run_query(read_shares, store.now_ms)] == ["c", "d", "public"]
    assert store.works(session, key, child, grandchild, other) == [False, False, True, True, True]
    store.assert_rejected(c.RevokePerson("company", "1"), Code.NOT_FOUND)
    store.must(c.RevokePerson("company", "1", shares=True))
    assert [one.name for one in store.reader.run_query(read_shares, store.now_ms)] == ["c", "d"]
    store.must(c.RevokePerson("company", "1", shares=True, created_tokens=True))
    assert store.works(child, grandchild, other) == [False, False, True]
    assert [one.name for one in store.reader.run_query(read_shares, store.now_ms)] == ["c"]


def test_share_outlasts_the_sign_in_but_not_a_key_s_own_lifetime(store: Store) -> None:
    session = store.sign_in(EDITOR, "staff")
    key, limited = store.key(session, "key"), store.key(session, "limited", expires_ms=9 * DAY_MS)
    for token in (session, key, limited):
        store.must(c.ShareCreate(token.name, "/team/f", next(_digests)), token)
    assert [one.expires_at_ms for one in store.reader.run_query(read_shares, 0)] == [
        None,
        None,
        limited.created_ms + 9 * DAY_MS,
    ]


def test_sessions_of_a_person_share_their_leases_and_their_fair_share(store: Store) -> None:
    first, second, other = (store.sign_in(person, "staff") for person in (EDITOR, EDITOR, VIEWER))
    commands = [c.ShareCreate(f"s{number}", "/team/f", next(_digests)) for number in range(5)]
    for command in commands[:4]:
        store.must(command, first)
    assert [store.do(commands[4], token=one.id).code for one in (second, other)] == [Code.INVALID, Code.CREATED]
    lease = store.do(c.LeaseAcquire("/team/mount", "mount", 60_000), token=first.id).lease
    store.must(c.SetFileLock("/shared/docs/f", Claim(lease.name, lease.token), 1, "read", 0, 1), first)
    renew = c.LeaseRenew(lease.name, lease.token, 60_000)
    assert [store.do(renew, token=one.id).code for one in (other, second)] == [Code.FORBIDDEN, Code.OK]


def test_clock_correction_shortens_a_key_that_was_extended_under_a_wrong_clock(store: Store) -> None:
    key, true_ms = store.key(store.sign_in(EDITOR, "staff"), "key"), store.now_ms
    store.now_ms += 6 * DAY_MS
    session = store.sign_in(EDITOR, "staff")
    store.must(c.SetClock(true_ms))
    store.now_ms = true_ms + 7 * DAY_MS - HOUR_MS
    assert store.works(session, key) == [False, True]
    store.now_ms += HOUR_MS
    assert store.works(key) == [False]


def test_format_4_has_no_bindings_and_keeps_its_tokens_at_the_switch(tmp_path: Path) -> None:
    with Store(tmp_path / "state.db", partial(StateMachine, version=4)) as store:
        token = store.create(c.TokenCreate("t", grants("admin:/"), next(_digests)))
        store.assert_rejected(c.SetBinding("b", "company", "groups", "g", grants("reader:/")), Code.INVALID)
        assert (
            store.reader.run_query(read_bindings)
            == store.reader.run_query(read_personal_tokens, None, 0, is_session=True)
            == []
        )
        store.must(c.SwitchFormat(4, 5))
        store.bind("staff", "writer:/")
        assert store.works(token, store.sign_in(EDITOR, "staff")) == [True, True]
        assert store.reader.run_query(read_tokens) == [token]
