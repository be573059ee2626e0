"""``raftfs login`` and the other commands of single sign-on, and how clients find and renew their sessions."""

import asyncio
import base64
import json
import os
import pickle
import re
import shlex
import stat
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import parse_qsl, urlsplit

import boto3
import fsspec
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from raftfs import AsyncClient, Client, errors
from raftfs.client import stored_sessions
from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.http.session_keeper import SESSION_ENDED, SessionKeeper
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.interfaces.mount.store_client import MountClient
from raftfs.testing import LocalCluster
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import Raftfs
from tests.docs.conftest import code_blocks
from tests.interfaces.mount.conftest import skip_unless_mountable, wait_until_mounted
from tests.support import identity_providers
from tests.support.clusters import wait_until
from tests.support.issuer import Issuer
from tests.support.processes import background_process
from tests.support.repository import ROOT

PAGE = (ROOT / "docs/how-to/single-sign-on.md").read_text()
GRANTS = ["writer:/team"]


@pytest.fixture(scope="module")
def issuer() -> Iterator[Issuer]:
    with Issuer() as issuer:
        yield issuer


@pytest.fixture(scope="module")
def ports() -> dict[str, int]:
    """The ports of the real providers, which run only during their tests."""
    return dict(zip(("oidc", "lemon"), free_ports(2), strict=True))


@pytest.fixture(scope="module")
def cluster(issuer: Issuer, ports: dict[str, int]) -> Iterator[LocalCluster]:
    client = {"client_id": identity_providers.CLIENT_ID, "scopes": [*identity_providers.SCOPES]}
    providers = [
        issuer.provider(),
        {"name": "oidc", "issuer": f"http://127.0.0.1:{ports['oidc']}", **client},
        {"name": "lemon", "issuer": f"http://127.0.0.1:{ports['lemon']}/", **client},
    ]
    with LocalCluster(nodes=1, auth=True, s3=True, providers=providers) as cluster, cluster.client() as admin:
        wait_until("the current format", lambda: admin.admin.cluster.status().format == FORMAT_VERSION)
        admin.write("/team/file", b"data", parents=True)
        yield cluster


@pytest.fixture
def admin(cluster: LocalCluster) -> Iterator[Client]:
    """An administrator's client. Each provider's group "staff" may write to /team."""
    with cluster.client() as client:
        for provider in ("company", "oidc", "lemon"):
            client.admin.bindings.create(provider, provider, "groups", "staff", GRANTS)
        yield client


@pytest.fixture(autouse=True)
def person(
    request: pytest.FixtureRequest, issuer: Issuer, admin: Client, home: Path, monkeypatch: pytest.MonkeyPatch
) -> str:
    """Give each test a person of its own, on a machine without sessions and without a browser."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(home / "config"))
    for name in ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY"):
        monkeypatch.delenv(name, raising=False)
    issuer.person["sub"] = request.node.name
    return f"company:{request.node.name}"


def log_in(raftfs: Raftfs) -> str:
    done = raftfs("login", "--provider", "company", "--no-browser")
    assert done.code == 0, done
    (session,) = stored_sessions.load_all()
    assert session.token not in done.out + done.err
    return session.token


def as_admin(cluster: LocalCluster) -> str:
    return f"--token=@{cluster.token}"


@contextmanager
def running(*words: str, **variables: str) -> Iterator[subprocess.Popen[Any]]:
    command, pipe = [*raftfs_command(), *words], subprocess.PIPE
    environment = raftfs_environment() | variables
    with background_process(command, env=environment, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as process:
        yield process


def shown_url(process: subprocess.Popen[str]) -> str:
    assert process.stderr is not None
    return next(line.strip() for line in process.stderr if line.startswith("  http"))


def http_status(url: str, method: str = "GET", data: bytes | None = None, password: str | None = None) -> int:
    headers = {"Authorization": f"Basic {base64.b64encode(f'me:{password}'.encode()).decode()}"} if password else {}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(urllib.request.Request(url, data, headers, method=method), timeout=60) as response:
            return int(response.status)
    except HTTPError as error:
        with error:
            return error.code


# Signing in


def test_device_flow_with_oidc_provider(raftfs: Raftfs, home: Path, ports: dict[str, int]) -> None:
    with (
        identity_providers.oidc_provider(home, port=ports["oidc"]) as provider,
        running("login", "--provider", "oidc") as login,
    ):
        provider.log_in(shown_url(login), "editor")
        out, err = login.communicate(timeout=120)
    assert out.startswith("signed in as editor (oidc:editor) until "), err
    assert raftfs("cat", "/team/file").out == "data", "the provider is down, and the session works"
    assert raftfs("whoami").out.startswith("editor (oidc:editor): writer:/team\nsession ")


def test_redirect_to_loopback_with_lemonldap(raftfs: Raftfs, home: Path, ports: dict[str, int]) -> None:
    (port,) = free_ports(1)
    callback, words = f"http://127.0.0.1:{port}/callback", ("login", "--provider", "lemon", f"--port={port}")
    (browser := home / "browser").write_text(f'#!/bin/sh\necho "$1" > {home}/new && mv {home}/new {home}/opened\n')
    browser.chmod(0o700)
    with identity_providers.lemonldap(home, [callback], ports["lemon"]) as provider:
        with running(*words, BROWSER=str(browser)) as login:
            wait_until("the browser to start", (home / "opened").exists)
            assert http_status(f"{callback}?state=of-another-sign-in&code=x") == 404
            assert http_status(provider.log_in((home / "opened").read_text().strip(), "editor")) == 200
            out, err = login.communicate(timeout=120)
        assert out.startswith("signed in as editor (lemon:editor) until "), err
        with running(*words, "--no-browser") as login:
            out, err = login.communicate(provider.log_in(shown_url(login), "operator") + "\n", timeout=120)
        assert out.startswith("signed in as operator (lemon:operator) until "), err
    assert raftfs("whoami").out.startswith("operator (lemon:operator): writer:/team\n")


def test_login_redirects_if_the_provider_denies_the_device_flow(
    raftfs: Raftfs, issuer: Issuer, person: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(issuer.replies, "/device", (400, {"error": "unauthorized_client"}))
    assert "unauthorized_client" in raftfs("login", "--provider=company", "--flow=device").err
    with running("login", "--provider=company", "--no-browser") as login:
        _, redirect = issuer.reply("/authorize", dict(parse_qsl(urlsplit(shown_url(login)).query)), "")
        out, err = login.communicate(f"{redirect}\n", timeout=120)
    assert out.startswith(f"signed in as editor ({person})"), err


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("state=old&code=x", "not the address at which this sign-in ended"),
        ("state={state}&code=x&iss=https://other.example", "the response is from https://other.example"),
        ("state={state}&error=access_denied", "rejected the sign-in: access_denied"),
    ],
)
def test_wrong_redirect_stores_no_session(query: str, message: str) -> None:
    with running("login", "--provider=company", "--flow=redirect", "--no-browser") as login:
        state = shown_url(login).partition("state=")[2].partition("&")[0]
        _, err = login.communicate(f"http://127.0.0.1:7430/callback?{query.format(state=state)}\n", timeout=120)
    assert (login.returncode, message in err) == (exit_codes.DENIED, True), err
    assert stored_sessions.load_all() == []


def test_login_says_what_is_missing(raftfs: Raftfs, admin: Client) -> None:
    for words in ((), ("--provider", "compny")):
        assert "choose an identity provider with --provider: company, oidc, lemon" in raftfs("login", *words).err
    admin.admin.bindings.delete("company")
    done = raftfs("login", "--provider", "company", "--no-browser")
    assert (done.code, "raftfs binding create" in done.err) == (exit_codes.DENIED, True)
    assert "raftfs login" in raftfs("ls", "/team").err


def test_logout_and_a_new_login_revoke_the_session(raftfs: Raftfs, home: Path) -> None:
    first, second = log_in(raftfs), log_in(raftfs)
    (file,) = (home / "config/raftfs/sessions").iterdir()
    assert [stat.S_IMODE(path.stat().st_mode) for path in (file, file.parent)] == [0o600, 0o700]
    assert [raftfs("whoami", "--token", token).code for token in (first, second)] == [exit_codes.DENIED, 0]
    assert raftfs("logout").out == "signed out\n"
    assert not file.exists()
    assert raftfs("whoami", "--token", second).code == exit_codes.DENIED
    assert raftfs("logout").out.startswith("not signed in")


# Finding the session


def test_session_is_used_only_for_its_cluster_and_after_every_token(
    raftfs: Raftfs, cluster: LocalCluster, person: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    log_in(raftfs)
    with Client() as client, pickle.loads(pickle.dumps(client)) as copy:
        assert client.auth.whoami().person == copy.auth.whoami().person == person
    assert fsspec.filesystem("raftfs", skip_instance_cache=True).cat("/team/file") == b"data"
    assert "1 of 1 member" in raftfs("doctor").out, "it contacts each member at its own URL"
    assert raftfs("whoami", as_admin(cluster)).out.startswith("root token")
    with monkeypatch.context() as patch:
        patch.setenv("RAFTFS_TOKEN", f"@{cluster.token}")
        assert raftfs("whoami").out.startswith("root token")
    for endpoints in (cluster.node_urls["n1"], f"{cluster.url},{cluster.node_urls['n1']}"):
        assert "authentication required" in raftfs("whoami", "-e", endpoints).err
    (session,) = stored_sessions.load_all()
    assert not session.applies_to([cluster.url], "/another/client.crt")
    stored_sessions.delete(session)
    stored_sessions.save(session._replace(cluster="one that was at this address before"))
    assert "authentication required" in raftfs("whoami").err


def test_gateway_never_uses_a_session(raftfs: Raftfs, issuer: Issuer) -> None:
    async def read(**options: Any) -> None:
        async with GatewayClient(**options) as gateway:
            await gateway.read("/team/file")

    log_in(raftfs)
    for options in ({}, {"jwt": issuer.jwt()}):
        with pytest.raises(errors.Unauthorized, match="authentication required"):
            asyncio.run(read(**options))


def test_running_client_follows_logins(raftfs: Raftfs, cluster: LocalCluster, person: str, home: Path) -> None:
    (directory := home / "config/raftfs/sessions").mkdir(parents=True)
    wrong_types = b'{"cluster": "", "endpoints": 1, "cert": null, "token": 1}'
    for number, corrupt in enumerate((b"\xff", b"[]", b"[" * 100_000, wrong_types)):
        (directory / f"{number}.json").write_bytes(corrupt)
    with Client() as client:
        with pytest.raises(errors.Unauthorized, match="authentication required"):
            client.read("/team/file")
        log_in(raftfs)
        assert client.read("/team/file") == b"data"
        assert f"editor ({person})" in raftfs("token", "list", "--people", as_admin(cluster)).out
        assert raftfs("token", "revoke", "--person", person, as_admin(cluster)).code == 0
        with pytest.raises(errors.Unauthorized, match=SESSION_ENDED):
            client.write("/team/late", b"")
        assert raftfs("ls", "/team").err == f"raftfs: {SESSION_ENDED}\n"
        log_in(raftfs)
        client.write("/team/late", b"")


def test_public_files_stay_readable_after_the_session_has_ended(raftfs: Raftfs, admin: Client, person: str) -> None:
    admin.write("/public/hidden/file", b"for all", parents=True)
    admin.shares.create("/public", public=True, listing=False)
    log_in(raftfs)
    admin.admin.tokens.revoke_person(person)
    with Client() as client:
        assert client.read("/public/hidden/file") == b"for all"
        for call in (client.exists, client.list, client.history.list, client.remove):
            with pytest.raises(errors.Unauthorized, match=SESSION_ENDED):
                call("/public/hidden")
    admin.shares.delete("/public")


def test_read_in_flight_survives_a_new_login(raftfs: Raftfs) -> None:
    """A mount sends reads on its fast path, and passes them to the transport only if they fail."""

    async def read() -> bytes:
        async with MountClient() as client:
            transport, target = client._transport, "/v1/files/team/file"
            async with asyncio.timeout(60):
                while not transport.can_start_write(0):
                    await client.read("/team/file")
            await asyncio.to_thread(log_in, raftfs)
            pending = transport.start_read("GET", target, None, lambda _: None)
            await client.auth.whoami()  # switches to the new session
            return await transport.send(Request("GET", target, pending=pending), read_response)

    log_in(raftfs)
    assert asyncio.run(read()) == b"data"


def test_public_shares_and_tokens_of_a_person_are_revoked_only_on_request(
    raftfs: Raftfs, cluster: LocalCluster, admin: Client, person: str
) -> None:
    admin.admin.bindings.create("company", "company", "groups", "staff", ["admin:/"])
    log_in(raftfs)
    assert [raftfs("token", "create", "service").code, raftfs("share", "create", "/team/file").code] == [0, 0]
    assert raftfs("share", "create", "/team/file", "--public").code == 0
    for options, left in (((), (1, True)), (("--shares",), (0, True)), (("--tokens",), (0, False))):
        assert raftfs("token", "revoke", "--person", person, as_admin(cluster), *options).code == 0
        assert (len(admin.shares.list()), "service" in {one.name for one in admin.admin.tokens.list()}) == left


# Workloads


def sessions_of(admin: Client, person: str) -> list[str]:
    return [one.name for one in admin.admin.tokens.list_person(person)]


def test_workload_renews_its_session_with_the_rotated_jwt(
    issuer: Issuer, admin: Client, person: str, home: Path
) -> None:
    (file := home / "jwt").write_text(issuer.jwt() + "\n")
    large = os.urandom(3_000_000)
    with Client(jwt="@jwt") as client, closing(client.watch("/team", since=admin.revision())) as events:
        client.append("/team/log", b"1")
        assert next(events).changes[0].path == "/team/log"
        admin.admin.tokens.revoke_person(person)
        file.write_text(issuer.jwt(exp=1))
        with pytest.raises(errors.JwtExpired) as caught:
            client.append("/team/log", b"x")
        assert caught.value.outcome == "not_applied"
        file.write_text(issuer.jwt())
        client.append("/team/log", b"2")
        admin.admin.tokens.revoke_person(person)
        client.write("/team/large", large)
        assert [next(events).changes[0].path for _ in range(2)] == ["/team/log", "/team/large"]
        assert (client.read("/team/log"), client.read("/team/large")) == (b"12", large)
    wait_until("closing a client to revoke its session", lambda: leaves_no_session(issuer, admin, person))


def leaves_no_session(issuer: Issuer, admin: Client, person: str) -> bool:
    """Closing waits only briefly for the revocation, so a busy machine may need several tries."""
    before = sessions_of(admin, person)
    with Client(jwt=issuer.jwt()) as client:
        client.auth.whoami()
    return set(sessions_of(admin, person)) <= set(before)


def test_failed_early_renewal_keeps_the_valid_session(issuer: Issuer, home: Path) -> None:
    async def renew() -> None:
        async with AsyncClient(jwt="@jwt") as client:
            keeper, fetch = SessionKeeper(client.options), client._transport.fetch_without_session
            assert keeper.is_due
            await keeper.refresh(fetch, 60)
            first = keeper.token
            assert (first is not None, keeper.is_due) == (True, False)
            file.unlink()
            await keeper.refresh(fetch, 60)
            assert keeper.token == first

    (file := home / "jwt").write_text(issuer.jwt())
    asyncio.run(renew())


def test_commands_take_a_jwt_and_keep_it_from_other_clusters(
    raftfs: Raftfs, cluster: LocalCluster, issuer: Issuer, person: str, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTFS_JWT", issuer.jwt())
    assert raftfs("cat", "/team/file").out == "data"
    assert raftfs("whoami", as_admin(cluster)).out.startswith("root token")
    other = cluster.node_urls["n1"]
    assert "authentication required" in raftfs("sync", "raftfs:/team", f"{other}:/copy").err
    assert "authentication required" in raftfs("replicate", "status", "--to", other).err
    monkeypatch.setenv("RAFTFS_JWT", "/var/run/token")
    assert "to name a file, write @FILE" in raftfs("ls").err
    monkeypatch.delenv("RAFTFS_JWT")
    (home / "jwt").write_text(issuer.jwt())
    assert raftfs("login", "--jwt", "@jwt").code == 0
    assert json.loads(raftfs("whoami", "--json").out)["person"] == person


def test_mount_renews_its_session(issuer: Issuer, admin: Client, person: str, home: Path) -> None:
    skip_unless_mountable()
    (home / "jwt").write_text(issuer.jwt())
    (mounted := home / "mounted").mkdir()
    with running("mount", "-f", "-o", "jwt=@jwt", ":/team", "mounted") as mount:
        wait_until_mounted(mounted, mount)
        assert (mounted / "file").read_bytes() == b"data"
        admin.admin.tokens.revoke_person(person)
        (mounted / "from-mount").write_bytes(b"renewed")
        assert admin.read("/team/from-mount") == b"renewed"
        admin.write("/team/file-2", b"watched")
        wait_until("the mount to see a change", (mounted / "file-2").exists)


def test_mount_resumes_after_a_new_login(raftfs: Raftfs, admin: Client, person: str, home: Path) -> None:
    def can_write(name: str = "after-login") -> bool:
        with suppress(PermissionError):
            return (mounted / name).write_bytes(b"new") == 3
        return False

    skip_unless_mountable()
    log_in(raftfs)
    (mounted := home / "mounted").mkdir()
    with running("mount", "-f", ":/team", "mounted") as mount:
        wait_until_mounted(mounted, mount)
        admin.admin.tokens.revoke_person(person)
        assert not can_write("while-revoked")
        log_in(raftfs)
        wait_until("the mount to use the new session", can_write)
        assert admin.read("/team/after-login") == b"new"
        admin.write("/team/file-3", b"watched")
        wait_until("the mount to see a change", (mounted / "file-3").exists)


# Personal keys and bindings


def test_personal_keys_work_with_webdav_and_s3_until_the_binding_is_deleted(
    raftfs: Raftfs, cluster: LocalCluster, admin: Client, home: Path
) -> None:
    log_in(raftfs)
    assert (
        raftfs("token", "create", "--personal", "too-much", "admin:/", "--secret-to", "key").code == exit_codes.DENIED
    )
    assert raftfs("token", "create", "--personal", "laptop", "--secret-to", "key").code == 0
    assert "exists" in raftfs("token", "create", "--personal", "again", "--secret-to", "key").err
    assert stat.S_IMODE((home / "key").stat().st_mode) == 0o600
    password = (home / "key").read_text().strip()
    assert raftfs("token", "create", "--personal", "rclone", "--s3", "--secret-to", "s3.env").code == 0
    variables = dict(line.split("=") for line in (home / "s3.env").read_text().splitlines())
    spare = json.loads(
        raftfs("token", "create", "--personal", "spare", "reader:/team", "--expires", "1h", "--json").out
    )
    assert raftfs("token", "revoke", "--personal", spare["name"]).code == 0
    spare = json.loads(raftfs("token", "create", "--personal", "spare", "--json").out)
    assert raftfs("token", "revoke", "--personal", spare["name"]).code == 0
    assert sorted(line.split()[1] for line in raftfs("token", "list", "--personal").out.splitlines()[1:]) == [
        "laptop",
        "rclone",
    ]
    s3 = boto3.client(
        "s3",
        endpoint_url=cluster.s3_environment["AWS_ENDPOINT_URL"],
        region_name="us-east-1",
        config=Config(proxies={}),
        **{name.lower(): value for name, value in variables.items()},
    )
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}/team/drive"
    with running("webdav", "run", f"--listen=127.0.0.1:{port}") as gateway, closing(s3):
        assert gateway.stderr is not None
        next(line for line in gateway.stderr if "cluster endpoints" in line)
        assert http_status(url, "PUT", b"anonymous") == 401, "the gateway must not lend its user's session"
        assert raftfs("logout").code == 0
        assert http_status(url, "PUT", b"sent", password) == 201
        assert s3.get_object(Bucket="team", Key="drive")["Body"].read() == b"sent"
        assert raftfs("binding", "delete", "company", as_admin(cluster)).out == "company: deleted\n"
        assert http_status(url, "PUT", b"late", password) == 401
        with pytest.raises(ClientError, match="InvalidAccessKeyId"):
            s3.put_object(Bucket="team", Key="drive", Body=b"late")
    assert admin.read("/team/drive") == b"sent"


def test_binding_is_replaced_only_on_request(raftfs: Raftfs, cluster: LocalCluster) -> None:
    create = ("binding", "create", as_admin(cluster), "pods")
    assert "is not PROVIDER:CLAIM=VALUE" in raftfs(*create, "groups=staff", *GRANTS).err
    match = "company:sub=system:serviceaccount:ci:a=b"
    assert raftfs(*create, match, *GRANTS).out == f"pods: {match} gets writer:/team\n"
    assert raftfs(*create, match, "reader:/").code == exit_codes.CONFLICT
    assert raftfs(*create, match, "reader:/", "--replace").code == 0
    rows = [line.split() for line in raftfs("binding", "list", as_admin(cluster)).out.splitlines()]
    assert ["pods", match, "reader:/", "root", "token"] in rows
    assert "no identity provider is named compny" in raftfs(*create, "compny:a=b", *GRANTS, "--replace").err


@pytest.mark.parametrize(
    ("service", "release", "others"),
    [
        (
            "github",
            {"repository_id": "4711", "ref": "refs/tags/v2.0", "event_name": "push"},
            [{"repository_id": "47110"}, {"ref": "refs/heads/v2.0"}, {"event_name": "pull_request_target"}],
        ),
        (
            "gitlab",
            {"project_id": "4711", "ref": "v2.0", "ref_type": "tag", "ref_protected": "true"},
            [{"project_id": "47110"}, {"ref_type": "branch"}, {"ref": "nightly"}, {"ref_protected": "false"}],
        ),
    ],
)
def test_recipe_admits_only_release_tags(
    raftfs: Raftfs,
    cluster: LocalCluster,
    issuer: Issuer,
    admin: Client,
    service: str,
    release: dict[str, Any],
    others: list[dict[str, Any]],
) -> None:
    recipe = next(line for line in PAGE.splitlines() if line.startswith(f"$ raftfs binding create {service}-release"))
    created = raftfs(*shlex.split(recipe.replace(f" {service}:", " company:"))[2:], as_admin(cluster))
    assert (created.code, created.err) == (0, "")
    assert admin.auth.login_with_jwt(issuer.jwt(groups=None, **release)).grants[0].prefix == "/releases"
    for other in others:
        with pytest.raises(errors.NoBinding):
            admin.auth.login_with_jwt(issuer.jwt(groups=None, **release | other))
    admin.admin.bindings.delete(f"{service}-release")


def test_administrator_sees_why_a_binding_does_not_match(
    raftfs: Raftfs, cluster: LocalCluster, issuer: Issuer, admin: Client, person: str
) -> None:
    created = raftfs("binding", "create", "any", "company:groups=*", *GRANTS, as_admin(cluster))
    assert "not a wildcard" in created.err
    with pytest.raises(errors.NoBinding):
        admin.auth.login_with_jwt(issuer.jwt(groups=["/staff", "a\nb"]))
    admin.admin.bindings.delete("any")
    header, *claims = raftfs("binding", "rejections", person, as_admin(cluster)).out.splitlines()
    assert f"n1  company  {person} (editor) was authenticated" in header
    assert claims[0] == '  groups = "/staff", "a\\nb"'


def test_apply_revokes_sessions_only_if_it_changes_their_binding(
    raftfs: Raftfs, cluster: LocalCluster, admin: Client, home: Path
) -> None:
    def apply(text: str) -> str:
        (home / "store.toml").write_text(text)
        return raftfs("apply", "store.toml", as_admin(cluster)).out.splitlines()[0]

    example = next(block.text for block in code_blocks(PAGE) if block.text.startswith("[[bindings]]"))
    assert apply(example) == "binding staff: create"
    log_in(raftfs)
    assert apply(example) == "nothing to change"
    assert raftfs("whoami").code == 0
    assert apply(example.replace("writer:", "reader:")).startswith("binding staff: change")
    assert raftfs("whoami").code == exit_codes.DENIED
    admin.admin.bindings.delete("staff")
    admin.admin.bindings.delete("auditors")


def test_apply_rejects_an_unsafe_binding_before_any_change(
    raftfs: Raftfs, cluster: LocalCluster, admin: Client, home: Path
) -> None:
    text = '[[directories]]\npath = "/new"\n[[bindings]]\nname = "ada"\nprovider = "company"\ngrants = ["reader:/"]\n'
    (home / "store.toml").write_text(text + 'claim = "email"\nvalue = "ada@example.org"')
    assert "cannot use the claim email" in raftfs("apply", "store.toml", "--check").err
    (home / "store.toml").write_text(text + 'claim = "upn"\nvalue = "ada@example.org"')
    assert "warning: binding ada" in raftfs("apply", "store.toml", "--check").err
    assert "set trust_claims" in raftfs("apply", "store.toml", as_admin(cluster)).err
    assert not admin.exists("/new")


def test_messages_in_the_manual_are_those_of_the_product() -> None:
    sources = "".join(file.read_text() for top in ("raftfs", "cli") for file in (ROOT / top).rglob("*.py"))
    quoted = re.findall(r'"`([^`]+)`"', PAGE)
    assert len(quoted) >= 4
    assert [message for message in quoted if message not in sources] == []
