"""No error names anything that its caller may not see: not to the visitor of a share link or a public path, and not to
a token for one directory. Every planted name starts with ``zq``, and so does the name of the node's data directory."""

import base64
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from raftfs import errors
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.options import Options
from raftfs.common.http import HttpServer
from raftfs.common.http.error_disclosure import Disclosure, redact_error
from raftfs.common.protocol.routes import ROUTES, RequiredAccess
from raftfs.config import FrontendConfig
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from raftfs.server.api.access.share_links import SHARE_FORM_BYTES_MAX
from raftfs.server.chunks import hash_chunk
from raftfs.server.chunks.store import chunk_path
from raftfs.server.frontend import Frontend
from raftfs.testing.ports import free_ports
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.canary_cluster import CANARIES, TUS, CanaryCluster, plant_canaries
from tests.system.security.share_requests import new_link
from tests.system.security.token_requests import AUTH, ROOT, HttpResponse

SHARED = "/zqAbove/zqParent/out"
LONG_AGO = "Mon, 01 Jan 2001 00:00:00 GMT"
PASSWORD = {"Authorization": "Basic " + base64.b64encode(b":open").decode()}
HTML = {"Accept": "text/html"}


@dataclass(frozen=True)
class Failure:
    """A request, and the code of the error that it must get."""

    code: str
    target: str
    headers: Mapping[str, str] = field(default_factory=dict)
    method: str = "GET"
    body: bytes | dict[str, Any] | None = None


@dataclass
class Site:
    """A node with planted names. ``urls`` are those of its fast path, its slow path and a frontend."""

    cluster: InProcessCluster
    world: CanaryCluster
    data_dir: Path
    urls: dict[str, str]

    async def fail(self, failure: Failure, url: str, token: str | None = None) -> HttpResponse:
        """Send a request, and assert that it fails as expected."""
        headers = dict(failure.headers)
        if failure.code == "chunk_unavailable" and url == self.urls["frontend"]:
            headers["Raftfs-Timeout"] = "0.2"  # a frontend retries until then, and may report the timeout instead
        response = await self.world.send(
            failure.method, failure.target, failure.body, token=token, headers=headers, url=url
        )
        if "Raftfs-Timeout" in headers:
            assert response.status in (503, 504), (failure, response.body)
        else:
            assert response.code == failure.code, (failure, response.body)
        return response

    async def plant_unreadable_files(self, directory: str) -> None:
        """Create ``corrupt``, a small file with a flipped bit, and ``lost``, a file whose chunk is missing."""
        small = os.urandom(4000)
        large = os.urandom(100_000)
        text = {"Content-Type": "text/plain"}  # its page shows a preview
        await self.world.do("PUT", f"/v1/files{directory}/corrupt?parents", small, headers=text)
        await self.world.do("PUT", f"/v1/files{directory}/lost", large, headers=text)
        chunk_path(self.data_dir / "chunks", hash_chunk(large)).unlink()
        (pack,) = (path for path in (self.data_dir / "state.db-packs").iterdir() if small in path.read_bytes())
        with pack.open("r+b") as file:
            file.seek(pack.read_bytes().index(small))
            file.write(bytes([small[0] ^ 1]))

    async def share(self, path: str, **options: Any) -> str:
        secret, body = new_link(path, **options)
        await self.world.do("POST", "/v1/shares", body)
        return f"/s/{secret}"


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    folder = tmp_path / "zqDataDirectory"
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(InProcessCluster(folder, nodes=1, auth=AUTH, deadline_s=60))
        world = CanaryCluster(await stack.enter_async_context(aiohttp.ClientSession()), cluster.urls[0])
        await plant_canaries(world)
        slow = await stack.enter_async_context(HttpServer(cluster.nodes["n1"].app, "127.0.0.1:0", grace_s=0.1))
        config = FrontendConfig(listen=f"127.0.0.1:{free_ports(1)[0]}", nodes=cluster.urls)
        frontend = await stack.enter_async_context(Frontend(config))
        urls = {"fast path": world.url, "slow path": slow.url, "frontend": frontend.url}
        yield Site(cluster, world, folder / "n1", urls)


def shown(response: HttpResponse) -> str:
    return f"{response.headers} {response.body.decode('latin-1')}"


def read_failures(directory: str) -> list[Failure]:
    """Return the failures of reads below a URL path that serves ``f`` and the unreadable files."""
    return [
        Failure("not_found", f"{directory}/missing"),
        Failure("not_found", f"{directory}/f/below"),
        Failure("precondition_failed", f"{directory}/f", {"If-Match": '"r1"'}),
        Failure("precondition_failed", f"{directory}/f", {"If-Match": '"r1"'}, "HEAD"),
        Failure("precondition_failed", f"{directory}/f", {"If-Unmodified-Since": LONG_AGO}),
        Failure("invalid_request", f"{directory}/f", {"If-Match": "unquoted"}),
        Failure("range_not_satisfiable", f"{directory}/f", {"Range": "bytes=99-"}),
        Failure("corrupt_data", f"{directory}/corrupt"),
        Failure("chunk_unavailable", f"{directory}/lost"),
    ]


# Share links


async def test_errors_of_a_link_name_nothing_above_the_shared_path(site: Site) -> None:
    await site.plant_unreadable_files(SHARED)
    await site.world.do("PUT", f"/v1/files{SHARED}/f", b"x")
    link = await site.share(SHARED)
    file_link = await site.share(f"{SHARED}/f", password="open")
    failures = [
        *read_failures(link),
        Failure("precondition_failed", file_link, {"If-Match": '"r1"', **PASSWORD}),
        Failure("unauthorized", file_link),
        Failure("unauthorized", file_link, HTML),
        Failure("precondition_failed", f"{link}/f?download", {"If-Match": '"r1"', **HTML}),
        Failure("not_found", f"{link}/missing", HTML),
        Failure("not_found", f"{link}/a%00b", HTML),
        Failure("not_found", f"{link}/{'n' * 300}"),
        Failure("corrupt_data", f"{link}/corrupt", HTML),
        Failure("corrupt_data", f"{link}/corrupt", HTML, "HEAD"),
        Failure("corrupt_data", f"{link}?download"),
        Failure("chunk_unavailable", f"{link}/lost", HTML),
        Failure("invalid_request", f"{link}?download=perhaps"),
        Failure("too_large", link, HTML, "POST", b"x" * (SHARE_FORM_BYTES_MAX + 1)),
        Failure("method_not_allowed", f"{link}/f", method="PUT"),
    ]
    for url in (site.urls["fast path"], site.urls["frontend"]):
        for failure in failures:
            assert "zq" not in shown(await site.fail(failure, url)), failure


async def test_outage_tells_a_visitor_nothing_about_the_node(site: Site) -> None:
    link = await site.share("/public")
    site.cluster.nodes["n1"].consensus.rejoin_reason = f"{site.data_dir}/state.db is corrupt"
    url = site.urls["fast path"]
    for target in (
        link,
        f"{link}/f",
        f"{link}?download",
        "/v1/files/public/f",
        "/v1/dirs/public",
        "/v1/archive/public",
    ):
        for method in ("GET", "HEAD"):
            response = await site.fail(Failure("unavailable", target, HTML, method), url)
            assert "zq" not in shown(response), (method, target)
            assert response.headers["Retry-After"] == "1"
    operator = await site.fail(Failure("unavailable", "/v1/files/public/f"), url, ROOT)
    assert "zqDataDirectory" in operator.json["detail"]


@pytest.mark.parametrize("kind", errors.BY_CODE.values(), ids=errors.BY_CODE)
def test_no_class_of_error_keeps_its_detail_for_a_link(kind: type[errors.RaftfsError]) -> None:
    redacted = redact_error(kind(f"{SHARED} failed", outcome="not_applied", retry_after_s=3), Disclosure.NONE)
    assert "zq" not in str(redacted)
    assert (type(redacted), redacted.outcome, redacted.retry_after_s) == (kind, "not_applied", 3)


def test_only_one_route_serves_links() -> None:
    """Another one would have to set ``Request.disclosure``, and needs its failures in this module."""
    assert [name for name, route in ROUTES.items() if RequiredAccess.LINK in route.methods.values()] == ["link"]


# Public paths


async def test_errors_of_a_public_path_name_nothing_else(site: Site) -> None:
    await site.plant_unreadable_files("/public")
    stranger = await site.world.create_token("stranger", "reader", "/tea")
    failures = [
        *read_failures("/v1/files/public"),
        Failure("is_a_directory", "/v1/files/public"),
        Failure("not_a_directory", "/v1/dirs/public/f"),
        Failure("forbidden", "/v1/files/public/f?revision=1"),
        Failure("forbidden", "/v1/dirs/public?time_ms=1"),
        Failure("invalid_request", "/v1/dirs/public?cursor=x"),
        Failure("not_found", "/v1/archive/public?names=missing"),
        Failure("invalid_path", "/v1/archive/public?names=../vault"),
    ]
    for url in site.urls.values():
        for failure in failures:
            for token in (None, stranger.token):
                assert "zq" not in shown(await site.fail(failure, url, token)), failure
    missing = await site.fail(failures[0], site.world.url)
    assert missing.json["detail"] == "/public/missing does not exist"


async def test_gateways_tell_anonymous_readers_nothing_else(site: Site) -> None:
    await site.plant_unreadable_files("/public")
    nodes = tuple(site.cluster.urls)
    async with (
        S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(Options(nodes, token=ROOT))) as s3,
        WebdavServer(WebdavConfig("127.0.0.1:0"), CallerAuthenticator(Options(nodes))) as webdav,
    ):
        for url in (s3.url, webdav.url):
            assert (await site.world.send("GET", "/public/f", token=None, url=url)).body == b"x"
            for failure in read_failures("/public"):
                if failure.code in ("chunk_unavailable", "invalid_request"):
                    continue  # gateways retry the first for a long time, and are lenient about the second
                response = await site.world.send(
                    failure.method, failure.target, token=None, headers=failure.headers, url=url
                )
                assert response.status >= 400, failure
                assert "zq" not in shown(response), failure


# Tokens for one directory


def post(code: str, route: str, body: dict[str, Any], **headers: str) -> Failure:
    return Failure(code, f"/v1/{route}", headers, "POST", body)


def token_failures(lease: int) -> list[Failure]:
    """Return failures for an administrator of /team, which has files that were moved and copied from elsewhere."""
    claim = {"lease": "/team/lease", "token": lease}
    return [
        *read_failures("/v1/files/team"),
        Failure("not_found", "/v1/files/team/leaves"),
        Failure("not_found", "/v1/files/team/moved/f?revision=1"),
        Failure("is_a_directory", "/v1/files/team/moved"),
        Failure("not_a_directory", "/v1/dirs/team/copied"),
        Failure("invalid_path", "/v1/files/team/a%00"),
        Failure("forbidden", "/v1/files/vault"),
        Failure("forbidden", "/v1/quotas/"),
        Failure("no_thumbnail", "/v1/thumbnails/team/copied"),
        Failure("corrupt_data", "/v1/thumbnails/team/corrupt"),
        Failure("diverged", "/v1/bookmark?since=999999"),
        Failure("directory_not_empty", "/v1/dirs/team/moved", method="DELETE"),
        Failure("object_locked", "/v1/dirs/team?recursive", method="DELETE"),
        Failure("object_lock_not_enabled", "/v1/files/team/f?legal_hold", method="PUT", body=b"x"),
        Failure("invalid_request", "/v1/object-lock/team", method="PUT", body={}),
        Failure("precondition_failed", "/v1/files/team/copied", {"If-Match": '"r1"'}, "PUT", b"x"),
        Failure("precondition_failed", "/v1/files/team/leaves", {"If-Match": '"r1"'}, "DELETE"),
        Failure("precondition_failed", "/v1/lifecycle/team", method="PUT", body={"rules": [], "if_version": 99}),
        Failure("lease_lost", "/v1/files/team/f", {"Raftfs-Lease": "/team/lease=999"}, "PUT", b"x"),
        Failure("quota_exceeded", "/v1/uploads?path=/team/huge", {"Upload-Length": "999999999"}, "POST"),
        Failure("forbidden", f"/v1/uploads/{'o' * 32}", TUS, "PATCH", b"x"),
        Failure("forbidden", f"/v1/uploads/{'o' * 32}", method="DELETE"),
        Failure("forbidden", f"/v1/uploads?path=/team/new&upload={'o' * 32}", method="PUT", body=b"x"),
        Failure("forbidden", f"/v1/uploads?path=/team/new&upload={'o' * 32}", {"Upload-Length": "1"}, "POST"),
        Failure("upload_not_found", f"/v1/uploads/{'m' * 32}", TUS, "PATCH", b"x"),
        Failure("conflict", f"/v1/uploads/{'t' * 32}", TUS, "PATCH", b"x"),
        Failure("forbidden", f"/v1/shares/{'f' * 12}", method="DELETE"),
        Failure("idempotency_key_reused", "/v1/files/team/new", {"Idempotency-Key": "used"}, "PUT", b"x"),
        post("already_exists", "rename", {"from": "/team/moved", "to": "/team/copied"}),
        post("already_exists", "copy", {"from": "/team/copied", "to": "/team/f"}),
        post("object_locked", "rename", {"from": "/team/worm", "to": "/team/new"}),
        post("not_found", "undelete", {"from": "/team/moved/missing"}),
        post("pruned", "undelete", {"from": "/team/forgotten"}),
        post("lease_held", "leases", {"name": "/team/lease", "holder": "x"}),
        post("lease_held", "locks", {"path": "/team/locked", "type": "write", **claim}),
        post("lease_held", "delegations", {"path": "/team/locked", "number": 1, **claim}),
        post("precondition_failed", "transactions", {"if": [{"path": "/team/leaves"}], "do": []}),
        post("not_found", "transactions", {"do": [{"op": "write", "path": "/team/leaves/f", "text": ""}]}),
        post("forbidden", "compose", {"path": "/team/new", "parts": [{"upload": "o" * 32}]}),
        post("not_found", "compose", {"path": "/team/new", "parts": [{"path": "/team/leaves"}]}),
    ]


_ABOUT_NO_STORED_PATH = {
    *("internal", "tls_required", "incomplete_body", "digest_mismatch", "no_such_route", "method_not_allowed"),
    *("too_large", "headers_too_large", "bad_answer", "not_trusted", "config_error", "data_too_new", "data_too_old"),
    *("unauthorized", "sign_in_failed", "invalid_jwt", "jwt_expired", "authorization_pending", "no_binding"),
    "bucket_not_found",
    *("provider_unavailable", "upgrade_unfinished", "snapshot_not_found", "storage_full", "unavailable", "not_leader"),
    *("overloaded", "too_many_requests", "deadline_exceeded", "unknown_outcome"),
}
"""Errors about the request itself, its credentials or the cluster."""


def test_every_class_of_error_is_provoked_for_a_token() -> None:
    provoked = {failure.code for failure in token_failures(1)}
    assert set(errors.BY_CODE) - provoked == _ABOUT_NO_STORED_PATH


async def test_errors_of_a_token_name_nothing_outside_its_scope(site: Site) -> None:
    world = site.world
    await site.plant_unreadable_files("/team")
    await world.do("POST", "/v1/copy", {"from": "/team/corrupt", "to": "/vault/zqMovedFrom"})
    await world.do("PUT", "/v1/files/vault/zqOutsideName", b"y", headers={"Idempotency-Key": "used"})
    forgotten = await world.do("PUT", "/v1/files/team/forgotten", b"x")
    await world.do("DELETE", "/v1/files/team/forgotten")
    await world.do("POST", "/v1/forget", {"path": "/team/forgotten", "revisions": [forgotten["revision"]]})
    caller = await world.create_token("team", "admin", "/team")
    hidden = [name for name, may_see in CANARIES.items() if not may_see(caller)]
    for url in site.urls.values():
        for failure in token_failures(world.values["lease"]):
            text = shown(await site.fail(failure, url, caller.token))
            assert not [name for name in hidden if name in text], failure


async def test_rejection_of_an_upload_elsewhere_is_not_repeated_to_a_token(site: Site) -> None:
    world, name = site.world, "r" * 32
    create = {"Upload-Length": "1", "If-None-Match": "*"}
    await world.do("POST", f"/v1/uploads?path=/vault/zqTaken&upload={name}", headers=create)
    await world.do("PUT", "/v1/files/vault/zqTaken", b"x")
    last_byte = Failure("precondition_failed", f"/v1/uploads/{name}", TUS, "PATCH", b"x")
    for _ in range(2):
        assert "zqTaken" in shown(await site.fail(last_byte, world.url, ROOT))
    caller = await world.create_token("team", "writer", "/team")
    assert "zq" not in shown(await site.fail(last_byte, world.url, caller.token))


async def test_upload_does_not_reveal_the_lease_of_its_creator(site: Site) -> None:
    world, name = site.world, "l" * 32
    lease = await world.do("POST", "/v1/leases", {"name": "/vault/zqFence", "holder": "x", "ttl_s": 3600})
    create = {"Upload-Length": "1", "Raftfs-Lease": f"/vault/zqFence={lease['token']}"}
    await world.do("POST", f"/v1/uploads?path=/team/fenced&upload={name}", headers=create)
    caller = await world.create_token("team", "writer", "/team")
    last_byte = Failure("forbidden", f"/v1/uploads/{name}", TUS, "PATCH", b"x")
    assert "zq" not in shown(await site.fail(last_byte, world.url, caller.token))


async def test_scrub_report_names_corrupt_files_only_to_readers_of_the_whole_tree(site: Site) -> None:
    world = site.world
    await site.plant_unreadable_files(SHARED)
    await site.fail(Failure("corrupt_data", f"/v1/files{SHARED}/corrupt"), world.url, ROOT)
    await site.cluster.nodes["n1"].service.repair.run_round()
    assert f"{SHARED}/corrupt" in shown(await world.send("GET", "/v1/cluster/scrub"))
    caller = await world.create_token("team", "admin", "/team")
    response = await world.send("GET", "/v1/cluster/scrub", token=caller.token)
    assert "zq" not in shown(response)
    (report,) = response.json["members"]
    assert (len(report["damages"]), report["lost_contents"]) == (1, 1)
