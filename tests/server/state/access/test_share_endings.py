"""A share ends with its file or directory, and a link also with its credential."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import Code
from raftfs.server.state.reads.access import read_shares
from tests.server.state.access.credentials import ANN, HOUR_MS, Store, binding, dependent, link, temporary, token

ALL = {"bucket", "directory", "file", "public-file", "sibling"}


def shared(store: Store) -> set[str]:
    return {one.name for one in store.reader.run_query(read_shares, store.now_ms)}


def prepare(store: Store) -> None:
    for path in ("/team/d/f", "/team/d-/f", "/new/d/f", "/mixed/d/f/g", "/bare/d/other"):
        store.put(path, b"1", parents=True)


def share_tree(store: Store) -> None:
    store.must(c.ShareCreate("bucket", "/team"))
    store.must(c.ShareCreate("directory", "/team/d", b"d" * 32))
    store.must(c.ShareCreate("file", "/team/d/f", b"f" * 32))
    store.must(c.ShareCreate("public-file", "/team/d/f"))
    store.must(c.ShareCreate("sibling", "/team/d-"))


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with Store(tmp_path / "state.db") as store:
        prepare(store)
        yield store


@pytest.fixture
def old(tmp_path: Path) -> Iterator[Store]:
    with Store(tmp_path / "old.db", partial(StateMachine, version=10)) as store:
        prepare(store)
        yield store


def switch(store: Store) -> None:
    (result,) = store.apply_entry(c.encode(c.Envelope(c.SwitchFormat(10, 11), store.now_ms, format=0)))
    assert result.code is Code.OK


# Files and directories

_OF_FILE = {"file", "public-file"}
_WRITE = c.CommitFile("/team/d/f", 1, b"2")


@pytest.mark.parametrize(
    ("command", "ended"),
    [
        (c.Remove("/team/d/f", "file"), _OF_FILE),
        (c.Rename("/team/d/f", "/team/d/g"), _OF_FILE),
        (c.Transaction([], [c.Remove("/team/d/f"), _WRITE]), _OF_FILE),
        (c.DeleteKeys([c.KeyDeletion("/team/d/f")]), _OF_FILE),
        (c.Remove("/team/d", recursive=True), {"directory", *_OF_FILE}),
        (c.Rename("/team/d", "/team/e"), {"directory", *_OF_FILE}),
        (c.Rename("/bare/d", "/team/d", replace=True), _OF_FILE),
        (c.Copy("/mixed", "/team", replace=True), {"sibling", *_OF_FILE}),
        (c.Rename("/team", "/new", replace=True), ALL),
        (_WRITE, set()),
        (c.Rename("/team/d/f", "/team/d/f", replace=True), set()),
        (c.Rename("/new/d/f", "/team/d/f", replace=True), set()),
        (c.Copy("/new/d/f", "/team/d/f", replace=True), set()),
        (c.Copy("/new/d", "/team/d", replace=True), set()),
        (c.Copy("/team/d", "/team/e"), set()),
    ],
)
def test_share_ends_exactly_with_its_entry(store: Store, command: c.Command, ended: set[str]) -> None:
    share_tree(store)
    before = store.machine.configuration_changed_at
    store.must(command)
    assert shared(store) == ALL - ended
    if ended:
        assert store.machine.configuration_changed_at > before, "or replicators would not notice"


def test_deleting_the_only_version_ends_the_share_and_a_restore_does_not_revive_it(store: Store) -> None:
    share_tree(store)
    store.must(c.Forget("/team/d/f", [store.stat("/team/d/f").revision]))
    store.must(c.Remove("/team/d"))
    store.must(c.Undelete("/team/d"))
    assert shared(store) == {"bucket", "sibling"}


def test_deletions_without_shares_do_not_hide_later_ones(store: Store) -> None:
    for name in "abc":
        store.put(f"/team/d/{name}")
    store.must(c.Remove("/team/d/a", "file"))
    store.must(c.ShareCreate("file", "/team/d/f"))
    rejected = c.Transaction([], [c.Remove("/team/d/f"), c.Remove("/team/d/b"), c.Remove("/missing")])
    assert store.code(rejected) is Code.NOT_FOUND
    assert shared(store) == {"file"}
    store.must(c.Remove("/team/d/f", "file"))
    assert shared(store) == set()


def test_share_of_a_missing_path_is_not_imported(store: Store) -> None:
    command = c.ImportShare("imported", "/team/missing", None, None, "", 1, None, None, True, None, False, None)
    store.assert_rejected(command, Code.PRECONDITION_FAILED)


def test_switch_ends_the_shares_of_missing_paths(old: Store) -> None:
    share_tree(old)
    old.must(c.Remove("/team/d-", recursive=True))
    old.must(c.Remove("/team/d/f"))
    old.must(c.MakeDirectory("/team/d/f"))
    assert shared(old) == ALL
    switch(old)
    assert shared(old) == {"bucket", "directory"}


# Credentials

_OF_FAMILY = {"own", "account", "temporary"}


def create_family(store: Store, parent: c.Token) -> None:
    store.must(link("own"), parent)
    store.must(c.ShareCreate("public", "/team"), parent)
    store.must(link("account"), store.create(dependent("service"), parent))
    store.must(link("temporary"), store.create(temporary("brief"), parent))
    store.must(link("unrelated"), store.create(token("child"), parent))


@pytest.mark.parametrize(
    ("command", "ended"),
    [
        (c.TokenRevoke("app"), _OF_FAMILY),
        (c.TokenRevoke("app", shares=True), {"public", *_OF_FAMILY}),
        (c.TokenRevoke("service"), {"account"}),
        (c.TokenRevoke("brief"), {"temporary"}),
        (c.UpdateServiceAccount("service", is_enabled=False), {"account"}),
        (c.UpdateServiceAccount("service", c.ChosenSecret("s" * 8, b"s" * 32)), set()),
        (token("app", "reader:/team", replace=True), _OF_FAMILY),
        (token("app", replace=True), {"account", "temporary"}),
        (token("app", replace=True, is_rotation=True), {"temporary"}),
    ],
)
def test_link_ends_exactly_with_its_credential(store: Store, command: c.Command, ended: set[str]) -> None:
    create_family(store, store.create(token("app")))
    store.must(command)
    assert shared(store) == {"public", "unrelated", *_OF_FAMILY} - ended


@pytest.mark.parametrize("is_rotation", [False, True])
def test_link_ends_with_the_successor_of_its_token(store: Store, is_rotation: bool) -> None:
    store.must(link("own"), store.create(token("app")))
    successor = store.create(token("app", replace=True, is_rotation=is_rotation, expires_ms=HOUR_MS))
    (share,) = store.reader.run_query(read_shares, store.now_ms)
    assert share.expires_at_ms == successor.expires_at_ms
    store.must(c.TokenRevoke("app"))
    assert shared(store) == set()


def create_user(store: Store) -> c.Token:
    store.must(c.SetAccessPolicy(c.AccessPolicy("all", grants=[c.Grant("admin", "/")], document="{}")))
    store.must(c.SetUser("user", c.ChosenSecret("s" * 8, b"u" * 32), policies=["all"]))
    user = store.reader.run_query(find_token, name="user")
    assert user is not None
    return user


def test_disabling_a_user_ends_its_links_permanently(store: Store) -> None:
    create_family(store, create_user(store))
    store.must(c.SetUser("user", c.ChosenSecret("t" * 8, b"v" * 32)))
    assert shared(store) == {"public", "unrelated", *_OF_FAMILY}
    store.must(c.SetUser("user", is_enabled=False))
    store.must(c.SetUser("user", is_enabled=True))
    assert shared(store) == {"public", "unrelated"}


def test_link_outlasts_a_sign_out_but_no_revocation(store: Store) -> None:
    store.must(binding("staff"))
    store.must(binding("guests"))
    sessions = {name: store.sign_in(ANN, "staff") for name in ("signed-out", "revoked")}
    sessions["unbound"] = store.sign_in(ANN, "guests")
    for name, session in sessions.items():
        store.must(link(name), session)
    store.must(c.TokenRevoke(sessions["signed-out"].name), sessions["signed-out"])
    store.must(c.TokenRevoke(sessions["revoked"].name))
    store.must(c.DeleteBinding("guests"))
    assert shared(store) == {"signed-out"}
    store.must(c.RevokePerson(ANN.provider, ANN.subject))
    assert shared(store) == set()


def test_switch_ends_the_links_of_revoked_and_disabled_tokens(old: Store) -> None:
    create_family(old, old.create(token("app")))
    old.must(link("disabled"), create_user(old))
    old.must(c.ShareCreate("replaced", "/team", b"r" * 32, creator="ci"), old.create(token("ci")))
    old.must(binding("staff"))
    session = old.sign_in(ANN, "staff")
    old.must(link("signed-out"), session)
    old.must(link("of-root"))
    old.must(c.TokenRevoke(session.name), session)
    old.must(c.TokenRevoke("app"))
    old.must(c.SetUser("user", is_enabled=False))
    old.must(token("ci", replace=True))
    kept = {"public", "unrelated", "replaced", "signed-out", "of-root"}
    assert shared(old) == {"disabled", *kept, *_OF_FAMILY}
    switch(old)
    assert shared(old) == kept
    old.must(c.TokenRevoke("ci"))
    assert shared(old) == kept - {"replaced"}
