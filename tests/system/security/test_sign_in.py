"""Single sign-on through the HTTP API: what a sign-in grants, and what sessions and personal keys may do."""

import asyncio
import json
import logging
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from raftfs import Credential, errors, limits
from raftfs.client.api.auth import DEVICE_POLL_FAILURES_MAX
from raftfs.client.doctor import diagnose
from raftfs.client.http.request import Request, json_request
from raftfs.config import FrontendConfig
from raftfs.models.monitoring import HealthReport
from raftfs.models.sign_in import Binding, BindingRequest
from raftfs.server.api.access.sign_in import SIGN_IN_REQUESTS_PER_S_MAX
from raftfs.server.frontend import Frontend
from raftfs.server.state.rules import PERSONAL_KEY_S_DEFAULT, SESSION_S_DEFAULT
from raftfs.testing.ports import free_ports
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.issuer import DISCOVERY, Issuer, new_key
from tests.system.security.sign_in_site import FLOW, Site, assert_revoked, issuer, site
from tests.system.security.token_requests import AUTH, ROOT

__all__ = ["issuer", "site"]  # fixtures


@pytest.mark.parametrize("site", [{"nodes": 2}], indirect=True)
@pytest.mark.parametrize("server", ["follower", "frontend"])
async def test_every_flow_yields_a_session_with_the_bound_permissions(
    site: Site, server: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "raftfs.audit")
    async with Frontend(FrontendConfig(listen=f"127.0.0.1:{free_ports(1)[0]}", nodes=[site.url])) as frontend:
        site.url = frontend.url if server == "frontend" else site.url
        anonymous = site.anonymous = site.client(None)
        assert [(one.name, one.client_id) for one in await anonymous.auth.providers()] == [
            ("company", "raftfs"),
            ("pods", None),
        ]
        assert site.issuer.requests == []
        details = await anonymous.auth.provider("company")
        assert (details.authorization_endpoint, details.device_flow) == (f"{site.issuer.url}/authorize", True)
        site.issuer.device_errors = ["authorization_pending"]
        sessions = [
            await site.sign_in(),
            await anonymous.auth.login_with_device("company", await anonymous.auth.start_device_login("company")),
            await anonymous.auth.login_with_jwt(site.issuer.jwt()),
        ]
        for session in sessions:
            client = site.client(session)
            await client.write("/team/a", b"x", parents=True)
            with pytest.raises(errors.Forbidden, match="company:u1 has writer:/team"):
                await client.write("/other", b"x")
            me = await client.auth.whoami()
            assert (me.name, me.kind, me.person, me.display_name) == (session.name, "session", "company:u1", "editor")
            assert me.expires_ms == session.created_ms + SESSION_S_DEFAULT * 1000
            await client.auth.logout()
            await assert_revoked(client)
    lines = [record.audit for record in caplog.records if record.name == "raftfs.audit"]  # type: ignore[attr-defined]
    created = [(one["caller"], one["subject"]) for one in lines if one["route"] == "session" and one["status"] == 201]
    written = [(one["caller"], one["token"]) for one in lines if one["route"] == "files" and one["status"] < 300]
    assert created == written == [("company:u1", session.name) for session in sessions]


async def test_issuer_and_audience_select_the_provider_of_a_jwt(site: Site) -> None:
    await site.admin.admin.bindings.create("ci", "pods", "kubernetes.io.namespace", "ci", ["reader:/builds"])
    claims: dict[str, Any] = {"sub": "repo:a/b:ref:refs/heads/main", "kubernetes.io": {"namespace": "ci"}}
    session = await site.anonymous.auth.login_with_jwt(site.issuer.jwt(aud=["files"], **claims), expires_s=900)
    assert (session.person, session.expires_ms) == (f"pods:{claims['sub']}", session.created_ms + 900_000)
    assert [grant.prefix for grant in session.grants] == ["/builds"]  # the group staff is bound only at company
    with pytest.raises(errors.Forbidden, match="cannot create personal keys"):
        await site.client(session).auth.create_key("forever")
    with pytest.raises(errors.InvalidJwt, match="but the configured issuers are"):
        await site.anonymous.auth.login_with_jwt(site.issuer.jwt(iss="https://other.invalid"))
    with pytest.raises(errors.SignInFailed, match="no client_id"):
        await site.anonymous.auth.start_device_login("pods")
    with pytest.raises(errors.NotFound, match="it has company, pods"):
        await site.anonymous.auth.provider("compnay")
    await site.admin.admin.tokens.revoke_person(f"pods:{claims['sub']}")
    await assert_revoked(site.client(session))


async def test_binding_admits_only_the_release_tags_of_one_repository(site: Site) -> None:
    conditions = ["repository_id=4711", "ref^=refs/tags/v", "event_name=push"]
    created = await site.admin.admin.bindings.create(
        "release", "pods", grants=["writer:/releases"], conditions=conditions
    )
    assert (sorted(map(str, created.conditions)), created.warnings) == (sorted(conditions), [])

    async def run_job(**claims: Any) -> Credential:
        release = {"aud": "files", "repository_id": "4711", "ref": "refs/tags/v1.0", "event_name": "push"}
        return await site.anonymous.auth.login_with_jwt(site.issuer.jwt(**release | claims))

    await run_job(ref="refs/tags/v1.1")
    for other in (
        {"ref": "refs/heads/v1.0"},
        {"repository_id": "47110"},
        {"event_name": "pull_request"},
        {"ref": None},
    ):
        with pytest.raises(errors.NoBinding):
            await run_job(**other)

    job = site.client(await run_job())
    await site.admin.admin.bindings.create(
        "release", "pods", "event_name", "push", ["writer:/releases"], conditions=conditions[1::-1]
    )
    await job.write("/releases/app.tar", b"x", parents=True)  # the same conditions, in another order
    await site.admin.admin.bindings.create("release", "pods", grants=["writer:/releases"], conditions=conditions[:2])
    await assert_revoked(job)


async def test_replicator_of_release_0_2_0_cannot_drop_a_condition(site: Site) -> None:
    await site.admin.admin.bindings.create(
        "release", "pods", "repository_id", "1", ["writer:/"], conditions=["ref_type=tag"]
    )
    release, staff = await site.admin.admin.bindings.list()
    assert (staff.claim, staff.value) == ("groups", "staff")
    known_fields = release.model_dump(include={"provider", "claim", "value", "grants"})
    request = json_request("PUT", "/v1/bindings/copy", BindingRequest(**known_fields), None)
    with pytest.raises(errors.InvalidRequest):
        await site.admin._fetch_json(request, Binding)


async def test_editable_claim_must_be_trusted_once(site: Site) -> None:
    with pytest.raises(errors.InvalidRequest, match="--trust-claims"):
        await site.admin.admin.bindings.create(
            "ada", "company", "groups", "staff", ["admin:/"], conditions=["upn^=ada@"]
        )
    with pytest.raises(errors.InvalidRequest, match="cannot use the claim email"):
        await site.admin.admin.bindings.create(
            "ada", "company", "email", "ada@example.org", ["admin:/"], trust_claims=True
        )
    await site.admin.admin.bindings.create("ada", "company", "upn", "ada@example.org", ["admin:/"], trust_claims=True)
    second = await site.admin.admin.bindings.create("bob", "company", "upn", "bob@example.org", ["admin:/"])
    assert "anybody who can change their upn" in second.warnings[0]
    with pytest.raises(errors.InvalidRequest, match="--trust-claims"):
        await site.admin.admin.bindings.create("eve", "pods", "upn", "eve@example.org", ["admin:/"])


async def test_keys_select_the_provider_among_those_with_one_issuer(tmp_path: Path, issuer: Issuer) -> None:
    keys = {"east": new_key(), "west": new_key()}
    providers = [issuer.provider("unreadable", client_id=None, keys_file=tmp_path / "missing")]
    for name, key in keys.items():
        (tmp_path / name).write_text(json.dumps({"keys": [key.as_dict(private=False)]}))
        providers.append(issuer.provider(name, client_id=None, keys_file=tmp_path / name))
    async with AsyncExitStack() as stack:
        cluster = InProcessCluster(tmp_path, nodes=1, auth=AUTH.model_copy(update={"providers": providers}))
        site = Site(await stack.enter_async_context(cluster), issuer, stack)
        for name, key in keys.items():
            await site.admin.admin.bindings.create(name, name, "sub", "u1", [f"writer:/{name}"])
            session = await site.anonymous.auth.login_with_jwt(issuer.jwt(key=key))
            assert (session.person, [grant.prefix for grant in session.grants]) == (f"{name}:u1", [f"/{name}"])
            with pytest.raises(errors.JwtExpired):
                await site.anonymous.auth.login_with_jwt(issuer.jwt(key=key, exp=1))
        with pytest.raises(errors.ProviderUnavailable, match="keys_file"):  # its keys might have matched
            await site.anonymous.auth.login_with_jwt(issuer.jwt())


async def test_rejected_sign_ins_add_nothing_to_the_log(site: Site) -> None:
    before, valid = site.log_index, {"jwt": site.issuer.jwt(), "sha256": "a" * 64}
    with pytest.raises(errors.NoBinding, match=r"company:u1 \(editor\) .*company reported no groups"):
        await site.anonymous.auth.login_with_jwt(site.issuer.jwt(groups=None))
    with pytest.raises(errors.NoBinding):
        await site.sign_in(groups=["staff; admins", "Staff"])
    with pytest.raises(errors.JwtExpired):
        await site.anonymous.auth.login_with_jwt(site.issuer.jwt(exp=1))
    with pytest.raises(errors.SignInFailed, match="invalid_grant"):
        await site.anonymous.auth.login_with_code("company", "guessed", **FLOW)
    assert (await site.post(valid, **{"Raftfs-Lease": "/lease=1"})).status == 400
    assert (await site.post(valid, Origin="https://other.invalid")).status == 403
    assert site.log_index == before


async def test_retry_with_a_spent_code_returns_the_same_session(site: Site) -> None:
    body = {"provider": "company", "authorization": {"code": site.issuer.authorize(**FLOW), **FLOW}, "sha256": "a" * 64}
    first, second = await site.post(body), await site.post(body)
    assert (first.status, second.status, await first.json()) == (201, 201, await second.json())
    assert (await site.post(body | {"sha256": "b" * 64})).status == 401


async def test_device_flow_reports_slow_down_and_denial(site: Site) -> None:
    device = await site.anonymous.auth.start_device_login("company")
    site.issuer.device_errors = ["slow_down", "access_denied"]
    response = await site.post({"provider": "company", "device_code": device.device_code, "sha256": "a" * 64})
    assert (response.headers["Raftfs-Error"], response.headers["Retry-After"]) == ("authorization_pending", "5")
    with pytest.raises(errors.SignInFailed, match="access_denied"):
        await site.anonymous.auth.login_with_device("company", device)


async def test_failing_userinfo_fails_the_sign_in_and_spares_the_keys(site: Site) -> None:
    site.issuer.person, site.issuer.userinfo = {"sub": "u1"}, {"groups": "staff", "email": "editor\n@example.org"}
    session = await site.sign_in()
    assert session.display_name == "editor@example.org"
    key = site.client(await site.client(session).auth.create_key("laptop"))
    site.issuer.replies["/userinfo"] = 500, {}
    with pytest.raises(errors.ProviderUnavailable, match="status 500"):
        await site.sign_in()
    await key.stat("/")
    site.issuer.replies["/userinfo"] = 200, {"sub": "u1", "groups": []}  # the person has left the group
    with pytest.raises(errors.NoBinding):
        await site.sign_in()
    await assert_revoked(key)


@pytest.mark.parametrize("cause", ["overage", "userinfo"])
async def test_unknown_claim_affects_only_its_own_bindings(site: Site, cause: str) -> None:
    await site.admin.admin.bindings.create("operators", "company", "roles", "storage", ["writer:/ops"])
    owner = site.client(await site.sign_in(roles=["storage"]))
    keys = {name: await owner.auth.create_key(name, [f"writer:/{name}"]) for name in ("ops", "team")}
    if cause == "overage":
        site.issuer.person["_claim_names"] = {"roles": "elsewhere"}
    else:
        site.issuer.replies["/userinfo"] = 401, {"error": {"code": "InvalidAuthenticationToken"}}
    del site.issuer.person["roles"]

    session = await site.sign_in()
    assert [grant.prefix for grant in session.grants] == ["/team"]
    expiries = {key.name: key.expires_ms for key in await site.client(session).auth.list_keys()}
    extended_ms = session.created_ms + PERSONAL_KEY_S_DEFAULT * 1000
    assert expiries == {keys["ops"].name: keys["ops"].expires_ms, keys["team"].name: extended_ms}

    with pytest.raises((errors.NoBinding, errors.ProviderUnavailable), match=r"withheld the claim roles|status 401"):
        await site.sign_in(groups=["former"])
    await assert_revoked(site.client(keys["team"]))  # the groups are known
    await site.client(keys["ops"]).auth.whoami()
    await site.admin.admin.bindings.delete("operators")
    await assert_revoked(site.client(keys["ops"]))


async def test_device_flow_survives_some_failed_polls(site: Site) -> None:
    failures = ["temporarily_unavailable"] * DEVICE_POLL_FAILURES_MAX
    site.issuer.device_errors = [*failures[1:], "authorization_pending", *failures[1:]]
    await site.anonymous.auth.login_with_device("company", await site.anonymous.auth.start_device_login("company"))
    site.issuer.device_errors = failures
    with pytest.raises(errors.ProviderUnavailable, match="status 503"):
        await site.anonymous.auth.login_with_device("company", await site.anonymous.auth.start_device_login("company"))


@pytest.mark.parametrize("site", [{"nodes": 2}], indirect=True)
async def test_administrator_sees_the_rejections_of_all_nodes(site: Site, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "raftfs.audit")
    for _ in range(2):
        with pytest.raises(errors.NoBinding):
            await site.sign_in(groups=["/staff"], realm={"roles": ["a"]}, _claim_sources={"a": {"access_token": "x"}})
    for _ in range(limits.SIGN_IN_REJECTIONS_MAX + 1):
        with pytest.raises(errors.InvalidJwt):
            await site.anonymous.auth.login_with_jwt(site.issuer.jwt(key=new_key(), sub="forged"))
    audited = [record.audit for record in caplog.records if record.name == "raftfs.audit"]  # type: ignore[attr-defined]
    assert audited[-1]["provider"] == "company"
    assert "matches no key" in audited[-1]["reason"]

    for url in site.cluster.urls:
        site.url = url
        found = await site.client(ROOT).admin.bindings.rejections()
        (person,) = [one for one in found.rejections if one.person or one.claims]
        assert (len(found.rejections), found.unreachable) == (limits.SIGN_IN_REJECTIONS_MAX + 1, [])
        assert (person.person, person.display_name, person.error) == ("company:u1", "editor", "no_binding")
        assert (person.claims["groups"], person.claims["realm.roles"]) == (["/staff"], ["a"])
        assert "access_token" not in person.model_dump_json()


async def test_personal_keys_belong_to_their_person(site: Site) -> None:
    owner, other = site.client(await site.sign_in()), site.client(await site.sign_in(sub="u2"))
    created = await owner.auth.create_key("my-laptop", ["reader:/team/docs/"])
    key = site.client(created)
    assert (created.kind, created.label, created.person) == ("personal_key", "my-laptop", "company:u1")
    assert ([one.name for one in await owner.auth.list_keys()], await other.auth.list_keys()) == ([created.name], [])
    assert [one.kind for one in await site.admin.admin.tokens.list_person("company:u1")] == ["personal_key", "session"]
    assert (len(await site.admin.admin.tokens.list_person()), await site.admin.admin.tokens.list()) == (3, [])
    for forbidden in (
        owner.auth.create_key("wider", ["writer:/"]),
        key.auth.create_key("child"),
        key.auth.list_keys(),
        key.auth.logout(),
        other.admin.tokens.revoke(created.name),
        key.admin.tokens.revoke((await owner.auth.whoami()).name or ""),
    ):
        with pytest.raises(errors.Forbidden):
            await forbidden
    with pytest.raises(errors.InvalidRequest, match="invalid label 'my laptop'"):
        await owner.auth.create_key("my laptop")
    with pytest.raises(errors.NotFound):
        await other.auth.revoke_key(created.name)
    await key.stat("/")
    await owner.auth.revoke_key(created.name)
    await assert_revoked(key)


async def test_administrators_end_sessions_and_keys_at_once(site: Site) -> None:
    await site.admin.admin.bindings.create("root", "company", "sub", "u1", ["admin:/"])
    leaving, staying = site.client(await site.sign_in()), site.client(await site.sign_in(sub="u2"))
    key = site.client(await leaving.auth.create_key("laptop"))
    await leaving.mkdir("/team")
    await leaving.shares.create("/team")
    await leaving.admin.tokens.create("made", ["reader:/"])
    assert [one.maker for one in await site.admin.shares.list()] == ["company:u1"]
    assert [one.created_by for one in await site.admin.admin.tokens.list()] == ["company:u1"]
    with pytest.raises(errors.InvalidRequest, match="PROVIDER:SUB"):
        await site.admin.admin.tokens.revoke_person("editor")
    await site.admin.admin.tokens.revoke_person("company:u1", shares=True, tokens=True)
    assert (await site.admin.shares.list(), await site.admin.admin.tokens.list()) == ([], [])
    await assert_revoked(leaving)
    await assert_revoked(key)
    await site.admin.admin.bindings.create("staff", "company", "groups", "staff", ["writer:/team"])  # unchanged
    await staying.stat("/")
    await site.admin.admin.bindings.delete("staff")
    await assert_revoked(staying)
    with pytest.raises(errors.InvalidRequest, match="cannot use the claim email"):
        await site.admin.admin.bindings.create("mail", "company", "email", "editor@example.org", ["reader:/"])
    assert [one.name for one in await site.admin.admin.bindings.list()] == ["root"]


async def test_one_address_cannot_use_up_the_rate_limit_of_a_provider(site: Site) -> None:
    body = {"provider": "company", "device_code": "guessed", "sha256": "a" * 64}
    for _ in range(20):  # a slow machine may need more than one burst to exceed the rate
        burst = await asyncio.gather(*(site.post(body) for _ in range(2 * SIGN_IN_REQUESTS_PER_S_MAX)))
        if details := [(await one.json())["detail"] for one in burst if one.status == 429]:
            break
    assert "127.0.0.1 is limited" in details[0]


@pytest.mark.parametrize("site", [{"nodes": 2}], indirect=True)
async def test_doctor_reports_providers_and_bindings(site: Site) -> None:
    await site.admin.admin.bindings.create("typo", "compnay", "groups", "staff", ["reader:/"])
    site.issuer.replies[DISCOVERY] = 503, {}
    second = site.cluster.nodes["n2"]
    await second.stop()
    second._config = second._config.model_copy(
        update={"auth": AUTH.model_copy(update={"providers": [site.issuer.provider()]})}
    )
    await second.start()
    on_node = await site.admin._fetch_json(Request("GET", "/v1/cluster/doctor"), HealthReport)
    expected = [
        "the binding typo has no effect",
        "the identity providers of n2 differ",
        *["the identity provider "] * 3,
    ]
    for findings in ((await diagnose(site.admin)).findings, on_node.findings):
        found = [one.what for one in findings if one.about in ("provider", "binding")]
        assert [text[: len(start)] for text, start in zip(found, expected, strict=True)] == expected


async def test_tokens_work_while_the_provider_hangs(site: Site) -> None:
    site.issuer.responding.clear()
    results = await asyncio.gather(
        *(site.post({"jwt": site.issuer.jwt(), "sha256": "a" * 64}, **{"Raftfs-Timeout": "0.3"}) for _ in range(5))
    )
    assert {one.headers["Raftfs-Error"] for one in results} == {"provider_unavailable"}
    await site.admin.write("/a", b"x")
    assert site.issuer.requests.count(DISCOVERY) <= 2  # a second one only if the first has timed out meanwhile
