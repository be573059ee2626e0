"""The creators of credentials, their bounds, revocation with descendants, and dependent keys."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import digest_grants, find_token
from raftfs.server.state.commands import Code
from raftfs.server.state.reads.access import read_shares
from tests.server.state.access.credentials import (
    ANN,
    BOB,
    HOUR_MS,
    Store,
    binding,
    dependent,
    digests,
    grants,
    imported,
    link,
    temporary,
    token,
)
from tests.server.state.driver import open_test_machine

_LIMITS = {"ancestors_max": 6, "temporary_keys_max": 6, "dependent_keys_per_parent_max": 2, "tokens_pruned_max": 2}


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with Store(tmp_path / "state.db", partial(open_test_machine, **_LIMITS)) as store:
        store.must(c.MakeDirectory("/team"))
        yield store


def test_token_stays_within_the_expiry_and_rate_of_its_creator(store: Store) -> None:
    creator = store.create(token("creator", expires_ms=HOUR_MS, requests_per_s=5))
    for command in (token("endless"), token("longer", expires_ms=2 * HOUR_MS, requests_per_s=9)):
        child = store.create(command, creator)
        assert (child.expires_at_ms, child.requests_per_s) == (creator.expires_at_ms, 5)
        assert child.lineage == [c.Ancestor("creator", 5)]
        assert store.code(command, creator) is Code.OK
    shorter = store.create(token("shorter", expires_ms=1000, requests_per_s=2), creator)
    assert (shorter.expires_at_ms, shorter.requests_per_s) == (store.now_ms + 1000, 2)
    assert store.code(token("issuer", is_issuer=True), creator) is Code.FORBIDDEN
    assert store.code(binding("forever"), creator) is Code.FORBIDDEN
    successor = store.create(token("creator", replace=True), creator)
    assert (successor.expires_at_ms, successor.requests_per_s) == (creator.expires_at_ms, 5)


def test_only_an_unrestricted_administrator_creates_an_issuer(store: Store) -> None:
    admin = store.create(token("admin"))
    issuer = store.create(token("csi", "admin:/team", expires_ms=HOUR_MS, requests_per_s=5, is_issuer=True), admin)
    volume = store.create(token("volume", "writer:/team"), issuer)
    assert (volume.expires_at_ms, volume.requests_per_s) == (None, 0)
    assert volume.lineage == [c.Ancestor("admin"), c.Ancestor("csi")]
    assert store.code(token("another", "admin:/team", is_issuer=True), issuer) is Code.FORBIDDEN


def test_bounds_of_sessions(store: Store) -> None:
    store.must(binding("operators"))
    store.must(binding("leads", "admin:/team"))
    assert store.create(token("a"), store.sign_in(ANN, "operators")).expires_at_ms is None
    lead = store.sign_in(BOB, "leads")
    assert store.create(token("b", "reader:/team"), lead).expires_at_ms == lead.created_ms + 7 * 24 * HOUR_MS
    job = store.sign_in(BOB, "leads", is_workload=True)
    assert store.create(token("c", "reader:/team"), job).expires_at_ms == job.expires_at_ms


def test_all_descendants_are_revoked_even_without_the_middle_generation(store: Store) -> None:
    admin = store.create(token("admin"))
    stolen = store.create(token("stolen"), admin)
    middle = store.create(token("middle"), stolen)
    store.must(link("link"), store.create(token("grandchild"), middle))
    store.must(binding("planted"), middle)
    store.must(dependent("account", parent="admin"), middle)
    store.must(imported(token("forged"), lineage=[c.Ancestor("admin")]), middle)
    store.must(token("through-binding"), store.sign_in(BOB, "planted"))
    session = store.sign_in(BOB, "planted")
    store.must(token("stolen2"), admin)
    store.must(link("other-link"), admin)
    store.must(c.TokenRevoke("middle"), stolen)
    store.must(c.TokenRevoke("stolen"), admin)

    store.must(c.TokenRevoke("stolen", descendants=True), admin)
    assert store.names() == {"admin", "stolen2", "other-link"}
    assert not store.works(session)
    assert store.code(c.TokenRevoke("stolen", descendants=True), admin) is Code.NOT_FOUND


def test_reused_name_revokes_nothing_outside_the_callers_paths(store: Store) -> None:
    former = store.create(token("ops"))
    store.must(token("outside", "reader:/other"), former)
    store.must(token("inside", "reader:/team"), former)
    store.must(binding("staff"), former)
    store.must(c.TokenRevoke("ops"))
    lead = store.create(token("lead", "admin:/team"))
    store.must(c.TokenRevoke("ops", descendants=True), store.create(token("ops", "admin:/team"), lead))
    assert store.names() == {"lead", "outside", "staff"}


def test_generations_are_limited_but_rotation_is_not(store: Store) -> None:
    current = store.create(token("t0"))
    for _ in range(10):
        current = store.create(token("t0", replace=True), current)
    for number in range(1, 7):
        current = store.create(token(f"t{number}"), current)
    assert store.code(token("too-deep"), current) is Code.INVALID


def test_person_is_revoked_in_two_steps_without_harming_others(store: Store) -> None:
    store.must(binding("operators"))
    ann = store.sign_in(ANN, "operators")
    store.must(c.ShareCreate("ann-share", "/team"), store.create(token("helper"), ann))
    store.must(binding("staff"), ann)
    store.must(link("bob-link"), store.sign_in(BOB, "staff"))
    store.must(c.RevokePerson("sso", "ann", created_tokens=True))
    store.must(c.RevokePerson("sso", "ann", shares=True))
    assert store.names() == {"operators", "staff", "bob-link"}
    store.must(c.RevokePerson("sso", "ann", descendants=True))
    assert store.names() == {"operators"}


def test_import_cannot_exceed_the_importer(store: Store) -> None:
    expiring = store.create(token("expiring", expires_ms=HOUR_MS))
    end_ms = store.now_ms + HOUR_MS
    share = c.ImportShare("link", "/team", next(digests), None, "", None, None, None, True, None, False, None)
    for command in (
        imported(token("t")),
        imported(token("t"), end_ms + 1),
        imported(token("t", is_issuer=True), end_ms),
        c.ImportBinding(binding("b"), None),
        share,
    ):
        assert store.code(command, expiring) is Code.PRECONDITION_FAILED, command
    store.must(imported(token("t"), end_ms), expiring)
    store.must(replace(share, expires_at_ms=end_ms), expiring)
    limited = store.create(token("limited", requests_per_s=5))
    assert store.code(imported(token("u")), limited) is Code.PRECONDITION_FAILED
    store.must(imported(token("u")), store.create(token("replicator", expires_ms=HOUR_MS, is_issuer=True)))


def test_credentials_of_format_5_keep_working(tmp_path: Path) -> None:
    with Store(tmp_path / "state.db", partial(StateMachine, version=5)) as store:
        store.must(c.MakeDirectory("/team"))
        store.must(binding("operators"))
        helper = store.create(token("helper"), store.sign_in(ANN, "operators"))
        store.must(link("link"), helper)
        endless = store.create(token("endless"), store.create(token("expiring", expires_ms=HOUR_MS)))
        assert store.code(c.TokenRevoke("expiring", descendants=True)) is Code.INVALID
        store.must(c.SwitchFormat(expected=5, version=6))
        store.now_ms += 2 * HOUR_MS
        assert store.works(endless)
        assert store.create(token("new"), helper).lineage == [c.Ancestor("person:sso:ann"), c.Ancestor("helper")]
        store.must(c.RevokePerson("sso", "ann", created_tokens=True))
        store.must(c.RevokePerson("sso", "ann", shares=True))
        assert "link" not in store.names()


@pytest.mark.parametrize("end", [c.TokenRevoke("parent"), token("parent", replace=True), None])
def test_dependent_keys_end_with_their_parent(store: Store, end: c.Command | None) -> None:
    parent = store.create(token("parent", "writer:/team", expires_ms=HOUR_MS // 2))
    restricted = temporary("session", restriction=grants("reader:/", "admin:/other"))
    keys = [store.create(dependent("account"), parent), store.create(restricted, parent)]
    assert [one.grants for one in keys] == [grants("writer:/team"), grants("reader:/team")]
    assert all(map(store.works, keys))
    if end is None:
        store.now_ms += HOUR_MS // 2
    else:
        store.must(end)
    assert not any(map(store.works, keys))
    store.must(c.TokenCreate("session", [], restricted.digest))  # its name and digest are free again


def test_dependent_key_cannot_escape(store: Store) -> None:
    admin = store.create(token("admin"))
    lead = store.create(token("lead", "admin:/team"))
    store.must(token("app", "reader:/team"))
    store.must(binding("operators"))
    session = store.create(temporary("session"), admin)
    for command in (token("t"), binding("b"), imported(token("t")), dependent("d", parent="app"), temporary("d")):
        assert store.code(command, session) is Code.FORBIDDEN, command
    for caller in (store.create(dependent("account"), admin), store.sign_in(ANN, "operators")):
        assert store.code(temporary("d"), caller) is Code.FORBIDDEN
    assert store.code(dependent("d", parent="app"), lead) is Code.FORBIDDEN
    assert store.code(dependent("app"), lead) is Code.ALREADY_EXISTS
    expiring = store.create(token("expiring", expires_ms=HOUR_MS))
    assert store.create(dependent("d", parent="app"), expiring).expires_at_ms == expiring.expires_at_ms


def test_shares_of_a_temporary_key_expire_with_it_and_belong_to_its_parent(store: Store) -> None:
    key = store.create(temporary("session"), store.create(token("parent")))
    store.must(link("link"), key)
    assert [one.expires_at_ms for one in store.reader.run_query(read_shares, store.now_ms)] == [key.expires_at_ms]
    store.must(c.TokenRevoke("parent", shares=True))
    assert store.names() == set()


def test_limits_on_dependent_keys(store: Store) -> None:
    first, second = store.create(token("first")), store.create(token("second"))
    assert [store.code(dependent(f"a{number}"), first) for number in range(3)] == [Code.CREATED] * 2 + [Code.INVALID]
    assert [store.code(temporary(f"b{number}"), first) for number in range(4)] == [Code.CREATED] * 3 + [Code.INVALID]
    assert [store.code(temporary(f"c{number}"), second) for number in range(3)] == [Code.CREATED] * 2 + [Code.INVALID]
    store.must(c.TokenRevoke("first"))
    store.must(temporary("c2"), second)
    assert store.names() == {"second"}


def test_write_is_rejected_if_the_grants_changed_after_its_authorization(store: Store) -> None:
    store.must(token("parent"))
    account = c.TokenCreate("account", [], next(digests), s3_secret="s" * 40)
    store.must(imported(account, parent="parent"))
    key = store.reader.run_query(find_token, name="account")
    assert key is not None
    write = c.Envelope(c.CommitFile("/f", 0, b""), store.now_ms, token=key.id, grants_digest=digest_grants(key.grants))
    assert store.apply_entry(c.encode(write))[0].code is Code.CREATED
    store.must(imported(account, parent="parent", restriction=grants("reader:/")))
    assert store.apply_entry(c.encode(write))[0].code is Code.CATCHING_UP
