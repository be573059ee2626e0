"""Tokens, users, dependent keys, sessions and personal keys share one table. No route reaches a row of another kind
with less than that kind's own routes require."""

from collections.abc import Awaitable, Callable

import pytest

from raftfs import AsyncClient, errors
from raftfs.common.net.tokens import make_token, s3_token
from raftfs.server.state import Reader, commands
from raftfs.server.state.access.tokens import find_token
from tests.support.iam_policies import allow, policy
from tests.system.security.sign_in_site import Site, issuer, site
from tests.system.security.token_requests import sha256

__all__ = ["issuer", "site"]

SECRET = "correct horse"
TEAM = policy(allow("GetObject", "team/*"))
ORDINARY = {"token", "certificate", "S3 key", "issuer"}

_REQUESTS: dict[str, Callable[[AsyncClient, str], Awaitable[object]]] = {
    "revoke": lambda fs, name: fs.admin.tokens.revoke(name),
    "revoke with shares": lambda fs, name: fs.admin.tokens.revoke(name, shares=True),
    "revoke with descendants": lambda fs, name: fs.admin.tokens.revoke(name, descendants=True),
    "replace": lambda fs, name: fs.admin.tokens.create(name, ["writer:/team"], replace=True),
    "replace with an S3 key": lambda fs, name: fs.admin.tokens.create(name, ["writer:/team"], s3=True, replace=True),
}
"""What the administrator of a directory may do to the ordinary tokens within it."""

_OTHER_REQUESTS: dict[str, Callable[[AsyncClient, str], Awaitable[object]]] = {
    "create": lambda fs, name: fs.admin.tokens.create(name, ["writer:/team"]),
    "set user": lambda fs, name: fs.admin.users.set(name, secret="another secret"),
    "attach": lambda fs, name: fs.admin.users.attach(name, ["readonly"]),
    "delete user": lambda fs, name: fs.admin.users.delete(name),
    "create service account": lambda fs, name: fs.admin.service_accounts.create(name, "another secret"),
    "create service account for": lambda fs, name: fs.admin.service_accounts.create("new", SECRET, parent=name),
    "update service account": lambda fs, name: fs.admin.service_accounts.set(name, enabled=False),
    "delete service account": lambda fs, name: fs.admin.service_accounts.delete(name),
    "revoke personal key": lambda fs, name: fs.auth.revoke_key(name),
    "revoke person": lambda fs, name: fs.admin.tokens.revoke_person("company:u1"),
    "delete binding": lambda fs, name: fs.admin.bindings.delete("staff"),
    "revoke the descendants of a former creator": lambda fs, name: fs.admin.tokens.revoke("former", descendants=True),
}


def reader_of(site: Site) -> Reader:
    return site.cluster.nodes["n1"].service.reader


async def create_rows(site: Site) -> dict[str, str]:
    """Create a row of each kind that has access only within /team, and return their names."""
    admin = site.admin
    await admin.admin.policies.set("team", TEAM)
    former = site.client(await admin.admin.tokens.create("former", ["admin:/"]))
    await former.admin.users.set("user", secret=SECRET, policies=["team"])
    await former.admin.users.set("disabled", secret=SECRET, policies=["team"], enabled=False)
    await former.admin.service_accounts.create("of-user", SECRET, parent="user")
    await admin.admin.tokens.revoke("former")
    await admin.admin.tokens.create("token", ["reader:/team"])
    await admin.admin.tokens.allow_certificate("certificate", ["reader:/team"])
    await admin.admin.tokens.create("s3", ["reader:/team"], s3=True)
    await admin.admin.tokens.create("issuer", ["admin:/team"], issuer=True)
    wide = site.client(await admin.admin.tokens.create("wide", ["admin:/"]))
    await wide.admin.service_accounts.create("narrow", SECRET, policy=TEAM)
    temporary = await site.client(s3_token(SECRET, "user")).auth.create_temporary_key(expires_s=3600)
    session = await site.sign_in()
    key = await site.client(session).auth.create_key("laptop")
    return {
        "token": "token",
        "certificate": "certificate",
        "S3 key": "s3",
        "issuer": "issuer",
        "user": "user",
        "disabled user": "disabled",
        "service account of a user": "of-user",
        "service account of an administrator": "narrow",
        "temporary key": temporary.name,
        "session": session.name,
        "personal key": key.name,
    }


@pytest.mark.parametrize("request_name", _REQUESTS)
async def test_a_directory_administrator_manages_only_ordinary_tokens(site: Site, request_name: str) -> None:
    rows = await create_rows(site)
    lead = site.client(await site.admin.admin.tokens.create("lead", ["admin:/team"]))
    assert {one.name for one in await lead.admin.tokens.list()} == {"lead", *(rows[kind] for kind in ORDINARY)}
    for kind, name in rows.items():
        before = reader_of(site).run_query(find_token, name=name)
        assert before is not None
        if kind in ORDINARY:
            await _REQUESTS[request_name](lead, name)
            assert reader_of(site).run_query(find_token, name=name) != before, kind
        else:
            with pytest.raises(errors.Forbidden, match="for the whole tree"):
                await _REQUESTS[request_name](lead, name)
            assert reader_of(site).run_query(find_token, name=name) == before, kind
    for kind in ("temporary key", "service account of an administrator", "personal key", "session", "user"):
        await _REQUESTS[request_name](site.admin, rows[kind])


async def test_no_other_route_lets_a_directory_administrator_change_a_row(site: Site) -> None:
    rows = await create_rows(site)
    lead = site.client(await site.admin.admin.tokens.create("lead", ["admin:/team"]))
    before = [reader_of(site).run_query(find_token, name=name) for name in rows.values()]
    for request_name, request in _OTHER_REQUESTS.items():
        for kind, name in rows.items():
            with pytest.raises((errors.Forbidden, errors.NotFound, errors.AlreadyExists)):
                await request(lead, name)
            assert [reader_of(site).run_query(find_token, name=one) for one in rows.values()] == before, (
                request_name,
                kind,
            )


async def test_a_personal_key_is_not_revoked_as_a_descendant_of_its_importer(site: Site) -> None:
    token = commands.TokenCreate("imported", [commands.Grant("reader", "/team")], bytes.fromhex(sha256(make_token())))
    person = commands.Person("company", "u1")
    lineage = [commands.Ancestor("replicator", is_importer=True)]
    key = commands.ImportToken(token, None, 2**42, 0, person, ["staff"], None, None, lineage)
    await site.cluster.nodes["n1"].service.proposer.propose(key)
    for prefix, rejection in (("/team", errors.Forbidden), ("/other", errors.NotFound)):
        lead = site.client(await site.admin.admin.tokens.create(prefix[1:], [f"admin:{prefix}"]))
        with pytest.raises(rejection):
            await lead.admin.tokens.revoke("replicator", descendants=True)
    await site.admin.admin.tokens.revoke("replicator", descendants=True)
    assert reader_of(site).run_query(find_token, name="imported") is None


async def test_owners_list_and_revoke_their_own_rows(site: Site) -> None:
    await site.admin.admin.policies.set("team", TEAM)
    await site.admin.admin.users.set("user", secret=SECRET, policies=["team"])
    user = site.client(s3_token(SECRET, "user"))
    await user.admin.service_accounts.create("own", SECRET)
    assert [one.name for one in await user.admin.tokens.list()] == ["own"]
    await user.admin.tokens.revoke("own")
    session = site.client(await site.sign_in())
    await session.admin.tokens.revoke((await session.auth.create_key("laptop")).name)


def test_each_field_of_a_token_is_known_to_tell_its_kind_or_not() -> None:
    """A new kind of row comes with a new field. Add it to ``Token.is_ordinary`` and to ``create_rows``."""
    of_any_kind = {"id", "name", "grants", "digest", "created_ms", "expires_at_ms", "requests_per_s", "lineage"}
    of_ordinary_tokens = {"creator", "is_issuer"}
    of_people = {"person", "is_session", "is_workload", "lifetime_ms"}
    of_dependent_keys = {"parent", "parent_name", "restriction", "is_temporary", "details"}
    of_users = {"policies", "is_disabled"}
    known = of_any_kind | of_ordinary_tokens | of_people | of_dependent_keys | of_users
    assert set(commands.Token.__struct_fields__) == known
