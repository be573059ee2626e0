"""Token permissions, their scope, and revocation, which takes effect on every node from the next request."""

import logging
import pickle
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs import AsyncClient, errors
from raftfs.common.http import Request, Response
from raftfs.common.net.tokens import make_token, read_or_create_token
from raftfs.config import FrontendConfig
from raftfs.server.frontend import Frontend
from raftfs.server.service.caller import Caller
from raftfs.server.state.commands import ChunkRef, CommitFile, Grant, UploadAbort, UploadBegin, UploadChunk
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.ports import free_address
from tests.system.security.token_requests import AUTH, ROOT, new_token, send


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    """Three nodes, of which the first is the leader."""
    async with InProcessCluster(tmp_path, auth=AUTH) as cluster:
        for path in ("/mine/f", "/mine2/f", "/theirs/f"):
            assert (await send(cluster.urls[1], "PUT", f"/v1/files{path}?parents", ROOT, path.encode())).status == 201
        yield cluster


ESCAPE_ATTEMPTS = [
    "/v1/files/theirs/f",
    "/v1/files/mine2/f",
    "/v1/files/mine/../theirs/f",
    "/v1/files/mine/%2e%2e/theirs/f",
    "/v1/files/mine%2F..%2Ftheirs%2Ff",
    "/v1/files/mine/..%2ftheirs/f",
    "/v1/files/mine%00/../theirs/f",
    "/v1/files//theirs/f",
    "/v1/files/theirs%2ff",
    "/v1/files/./theirs/f",
    "/v1/files/theirs/f/",
    "/v1/files/theirs/f?path=/mine",
    "/v1/dirs/theirs",
    "/v1/history/theirs/f",
    "/v1/export",
    "/v1/export?path=/theirs&data_since=0",
    "/v1/export?path=/mine/../theirs&data_since=0",
    "/v1/files/theirs/f?consistency=stale",
    "/v1/files/theirs/f?revision=3",
]


async def test_token_cannot_escape_its_prefix(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    token = await new_token(url, "mine", "writer:/mine")
    assert (await send(url, "GET", "/v1/files/mine/f", token)).body == b"/mine/f"
    assert (await send(url, "GET", "/v1/dirs/mine", token)).status == 200
    for target, shown in (("/v1/dirs/", ["/mine"]), ("/v1/dirs?recursive", ["/mine", "/mine/f"])):
        for page in ("", "&order=keys"):
            found = (await send(url, "GET", f"{target}{'&' if '?' in target else '?'}{page[1:]}", token)).json[
                "entries"
            ]
            assert [one["path"] for one in found] == (shown if not page else shown[-1:])
    for target in ESCAPE_ATTEMPTS:
        for method in ("GET", "HEAD", "DELETE") if "/v1/files" in target else ("GET",):
            response = await send(url, method, target, token)
            print(f"{method} {target}: {response.status} {response.code}")
            assert response.status in (400, 403)
            assert response.headers["Content-Type"] == "application/problem+json"
    for target in ("/v1/rename", "/v1/copy"):
        for source, to in (("/theirs/f", "/mine/g"), ("/mine/f", "/theirs/g"), ("/mine", "/theirs/mine")):
            moved = await send(url, "POST", target, token, {"from": source, "to": to, "replace": True})
            assert (moved.status, moved.code) == (403, "forbidden")
    assert (await send(url, "GET", "/v1/files/theirs/f", ROOT)).body == b"/theirs/f"


async def test_redirected_request_is_authorized_by_the_leader(cluster: InProcessCluster) -> None:
    token = await new_token(cluster.urls[0], "writer", "writer:/a")
    for path, status in (("/a", 201), ("/b", 403)):
        target = f"/v1/files{path}?forward=never"
        redirect = await send(cluster.urls[1], "PUT", target, token, b"x")
        assert (redirect.status, redirect.headers["Location"]) == (307, cluster.urls[0] + target)
        assert (await send(cluster.urls[0], "PUT", target, token, b"x")).status == status


async def test_every_path_of_a_transaction_is_authorized(cluster: InProcessCluster) -> None:
    url = cluster.urls[1]
    token = await new_token(url, "mine", "writer:/mine", "reader:/shared")
    allowed = {"op": "mkdir", "path": "/mine/d"}
    for wrong in (
        {"do": [allowed, {"op": "write", "path": "/theirs/f", "text": "x"}]},
        {"do": [allowed, {"op": "append", "path": "/theirs/f", "text": "x"}]},
        {"do": [allowed, {"op": "mkdir", "path": "/theirs/d"}]},
        {"do": [allowed, {"op": "remove", "path": "/theirs/f"}]},
        {"do": [allowed, {"op": "metadata", "path": "/theirs/f"}]},
        {"do": [allowed, {"op": "rename", "from": "/theirs/f", "to": "/mine/g"}]},
        {"do": [allowed, {"op": "copy", "from": "/theirs/f", "to": "/mine/g"}]},
        {"do": [allowed, {"op": "copy", "from": "/mine/f", "to": "/shared/f"}]},
        {"if": [{"path": "/theirs/f"}], "do": [allowed]},
        {"if": [{"path": "/theirs/no", "exists": False}], "do": [allowed]},
    ):
        response = await send(url, "POST", "/v1/transactions", token, wrong)
        assert (response.status, response.code) == (403, "forbidden"), wrong
    assert (await send(url, "GET", "/v1/dirs/mine/d", token)).status == 404
    good = {"if": [{"path": "/shared", "exists": False}], "do": [allowed]}
    assert (await send(url, "POST", "/v1/transactions", token, good)).status == 200


async def test_directory_administrator_cannot_lift_its_own_quota(cluster: InProcessCluster) -> None:
    url = cluster.urls[1]
    token = await new_token(url, "mine", "admin:/mine")
    assert (await send(url, "PUT", "/v1/quotas/mine", ROOT, {"files_max": 1})).status == 200
    assert (await send(url, "GET", "/v1/quotas/mine", token)).json["files_max"] == 1
    assert (await send(url, "PUT", "/v1/quotas/", ROOT, {"files_max": 100})).status == 200
    for who, paths in ((ROOT, ["/", "/mine"]), (token, ["/mine"])):
        assert [one["path"] for one in (await send(url, "GET", "/v1/quotas", who)).json["quotas"]] == paths
    assert (await send(url, "PUT", "/v1/quotas/mine", token, {})).code == "forbidden"
    assert (await send(url, "PUT", "/v1/files/mine/g", token, b"x")).code == "quota_exceeded"
    assert (await send(url, "PUT", "/v1/dirs/mine/d", token)).status == 201
    assert (await send(url, "PUT", "/v1/quotas/mine/d", token, {"files_max": 1})).status == 200
    anew = {"do": [{"op": "remove", "path": "/mine", "recursive": True}, {"op": "mkdir", "path": "/mine"}]}
    assert (await send(url, "POST", "/v1/transactions", token, anew)).code == "forbidden"
    assert (await send(url, "DELETE", "/v1/dirs/mine?recursive", token)).code == "forbidden"
    writer = await new_token(url, "writer", "writer:/mine")
    assert (await send(url, "POST", "/v1/rename", writer, {"from": "/mine/d", "to": "/mine/e"})).code == "forbidden"
    assert (await send(url, "POST", "/v1/rename", token, {"from": "/mine/d", "to": "/mine/e"})).status == 200
    assert (await send(url, "DELETE", "/v1/files/mine/f", writer)).status in (200, 204)


async def test_roles_limit_reads_and_writes(cluster: InProcessCluster) -> None:
    url = cluster.urls[2]  # a follower, which forwards writes to the leader for authorization
    reader = await new_token(url, "r", "reader:/mine")
    both = await new_token(url, "b", "reader:/theirs", "writer:/mine")
    assert (await send(url, "PUT", "/v1/files/mine/g", reader, b"x")).code == "forbidden"
    assert (await send(url, "GET", "/v1/files/mine/f", reader)).status == 200
    copied = await send(url, "POST", "/v1/copy", both, {"from": "/theirs/f", "to": "/mine/copy"})
    assert copied.status == 200
    assert (await send(url, "POST", "/v1/rename", both, {"from": "/theirs/f", "to": "/mine/g"})).code == "forbidden"
    nothing = await new_token(url, "monitor")
    assert (await send(url, "GET", "/metrics", nothing)).status == 200
    assert (await send(url, "GET", "/v1/files/mine/f", nothing)).code == "forbidden"
    whoami = (await send(url, "GET", "/v1/whoami", both)).json
    assert whoami == {
        "name": "b",
        "grants": [{"role": "reader", "prefix": "/theirs"}, {"role": "writer", "prefix": "/mine"}],
    }


async def test_administrator_cannot_grant_more_than_its_own_scope(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    local = await new_token(url, "local", "admin:/mine")
    await new_token(url, "other", "reader:/theirs")

    async def create(name: str, grants: list[dict[str, str]]) -> int:
        body = {"name": name, "certificate": True, "grants": grants}
        return (await send(url, "POST", "/v1/tokens", local, body)).status

    assert await create("a", [{"role": "admin", "prefix": "/mine/deep"}]) == 201
    assert await create("b", [{"role": "reader", "prefix": "/theirs"}]) == 403
    assert await create("c", [{"role": "reader", "prefix": "/mine"}, {"role": "reader", "prefix": "/"}]) == 403
    assert await create("d", []) == 403
    assert [one["name"] for one in (await send(url, "GET", "/v1/tokens", local)).json["tokens"]] == ["a", "local"]
    assert (await send(url, "DELETE", "/v1/tokens/other", local)).status == 403
    assert (await send(url, "DELETE", "/v1/tokens/a", local)).status == 204
    assert (await send(url, "POST", "/v1/cluster/leader", local, {})).status == 403


async def test_revocation_takes_effect_on_a_lagging_node(cluster: InProcessCluster) -> None:
    """The exception is a stale read, which a node may serve without contacting the leader."""
    leader, follower, _ = cluster.urls
    token = await new_token(leader, "ci", "writer:/mine")
    assert (await send(follower, "GET", "/v1/files/mine/f", token)).status == 200
    cluster.log.slow.add("n2")
    assert (await send(leader, "DELETE", "/v1/tokens/ci", ROOT)).status == 204
    assert (await send(follower, "GET", "/v1/files/mine/f?consistency=stale", token)).status == 200, "it cannot know"
    for method, target in (("PUT", "/v1/files/mine/g"), ("GET", "/v1/files/mine/f"), ("GET", "/v1/dirs/mine")):
        response = await send(follower, method, target, token, b"x" if method == "PUT" else None)
        assert (response.status, response.code) == (401, "unauthorized")
        cluster.log.slow.add("n2")
    assert (await send(leader, "GET", "/v1/files/mine/g", ROOT)).status == 404


async def test_cached_token_survives_writes_but_not_its_revocation(cluster: InProcessCluster) -> None:
    leader, statements = cluster.urls[0], list[str]()
    token = await new_token(leader, "ci", "writer:/mine")
    cluster.nodes["n1"].service.reader._db.set_trace_callback(statements.append)
    for method, body in [("PUT", b"x"), ("DELETE", None)] * 3:
        assert (await send(leader, method, "/v1/files/mine/g", token, body)).status in (201, 204)
    assert sum("FROM token" in statement for statement in statements) == 1
    assert (await send(leader, "DELETE", "/v1/tokens/ci", ROOT)).status == 204
    entries = len(cluster.log.entries)
    assert (await send(leader, "PUT", "/v1/files/mine/g", token, b"x")).status == 401
    assert len(cluster.log.entries) == entries, "the write was rejected before it was proposed"


async def test_new_token_works_on_every_node_immediately(cluster: InProcessCluster) -> None:
    leader, follower, _ = cluster.urls
    cluster.log.slow.add("n2")
    token = await new_token(leader, "ci", "reader:/mine")
    assert (await send(follower, "GET", "/v1/cluster", token)).status == 200


async def test_known_tokens_allow_stale_reads_without_a_quorum(cluster: InProcessCluster) -> None:
    token = await new_token(cluster.urls[0], "ci", "reader:/mine")
    assert (await send(cluster.urls[2], "GET", "/v1/files/mine/f", token)).status == 200
    cluster.network.down |= {"n1", "n2"}
    survivor = cluster.urls[2]
    assert (await send(survivor, "GET", "/v1/files/mine/f?consistency=stale", token)).body == b"/mine/f"
    unknown = await send(survivor, "GET", "/v1/files/mine/f?consistency=stale", make_token())
    assert (unknown.status, unknown.code) == (503, "unavailable"), "it may be new"


INVALID_HEADERS = [
    "",
    "Bearer",
    "Basic cm9vdDpyb290",
    "Bearer secret",
    f"Token {ROOT}",
    f"Bearer {ROOT}x",
    f"Bearer {make_token()}",
    f"Bearer {AUTH.root_tokens[0]}",
    "Bearer raftfs_" + "\u00e9" * 43,
]


async def test_invalid_authorization_headers_are_rejected(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    for header in INVALID_HEADERS:
        response = await send(url, "GET", "/v1/whoami", Authorization=header)
        assert (response.status, response.code) == (401, "unauthorized"), header
    assert (await send(url, "GET", "/v1/whoami", Authorization=f"bEARER  {ROOT}")).status == 200


async def test_expired_token_is_rejected(cluster: InProcessCluster) -> None:
    url = cluster.urls[1]
    token = await new_token(url, "short", "reader:/", expires_s=0.001)
    while (response := await send(url, "GET", "/v1/files/mine/f", token)).status == 200:
        pass
    assert (response.status, response.code) == (401, "unauthorized")


async def test_token_rate_limit_is_enforced(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    token = await new_token(url, "slow", "writer:/mine", requests_per_s=1)
    while (response := await send(url, "PUT", "/v1/files/mine/g", token, b"x")).status in (200, 201):
        pass  # until two requests arrive within one second
    assert (response.status, response.code, response.json["outcome"]) == (429, "too_many_requests", "not_applied")
    assert 0 < int(response.headers["Raftfs-Retry-After-Ms"]) <= 1000
    assert (await send(url, "GET", "/v1/whoami", ROOT)).status == 200, "others are not held up"


async def test_root_reader_may_manage_only_short_lived_backup_snapshots(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    token = await new_token(url, "backup", "reader:/")
    for name, expires_s, status in (
        ("backup-1", 900, 201),
        ("backup-2", 9_000, 403),
        ("backup-3", None, 403),
        ("mine", 900, 403),
    ):
        response = await send(url, "POST", "/v1/snapshots", token, {"name": name, "expires_s": expires_s})
        assert (name, response.status) == (name, status)
    assert (await send(url, "POST", "/v1/snapshots", ROOT, {"name": "theirs"})).status == 201
    assert (await send(url, "DELETE", "/v1/snapshots/theirs", token)).status == 403
    assert (await send(url, "DELETE", "/v1/snapshots/backup-1", token)).status == 204
    lasting = {"name": "backup-before-the-upgrade"}
    assert (await send(url, "POST", "/v1/snapshots", ROOT, lasting)).status == 201
    assert (await send(url, "POST", "/v1/snapshots", token, {**lasting, "expires_s": 1})).status == 403
    assert (await send(url, "DELETE", f"/v1/snapshots/{lasting['name']}", token)).status == 403


async def test_upload_commands_require_write_permission_at_the_destination(cluster: InProcessCluster) -> None:
    """Upload ids are small numbers, so any client can guess one."""
    service = cluster.nodes["n1"].service
    started = await service.proposer.propose(UploadBegin("/theirs/big", 60_000))
    assert started.upload is not None
    upload = started.upload.id
    with service.access.acting_as(Caller("mine", [Grant("writer", "/mine")])):
        for command in (
            UploadChunk(upload, 0, ChunkRef(bytes(32), 1)),
            UploadAbort(upload),
            CommitFile("/mine/stolen", 0, upload=upload),
        ):
            with pytest.raises(errors.Forbidden, match="writer at the upload's destination"):
                await service.proposer.propose(command)


async def test_listings_and_rejections_leak_nothing_from_other_scopes(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    token = await new_token(url, "mine", "writer:/mine")
    await new_token(url, "project", "reader:/theirs/merger")
    for name, path in (("A", "/theirs/merger"), ("B", "/mine/b"), ("C", "/mine2/c"), ("D", "/mine/d")):
        assert (await send(url, "PUT", f"/v1/uploads?path={path}&upload={32 * name}", ROOT, b"x")).status == 204
    names, after = [], ""
    while after is not None:
        page = (await send(url, "GET", f"/v1/uploads?path=/mine&limit=1&after={after}", token)).json
        names += [one["name"] for one in page["uploads"]]
        after = page["next"]
        assert after in (None, *names)
    assert names == [32 * "B", 32 * "D"]
    for method, target, body in (
        ("DELETE", f"/v1/uploads/{32 * 'A'}", None),
        ("HEAD", f"/v1/uploads/{32 * 'A'}", None),
        ("PUT", f"/v1/uploads?path=/mine/a&upload={32 * 'A'}", b"x"),
        ("DELETE", "/v1/tokens/project", None),
    ):
        response = await send(url, method, target, token, body, Tus_Resumable="1.0.0")
        assert response.status == 403
        assert b"merger" not in response.body
    held = {"name": "/theirs/merger", "holder": "the chairwoman", "ttl_s": 60}
    assert (await send(url, "POST", "/v1/leases", ROOT, held)).status in (200, 201)
    response = await send(url, "PUT", "/v1/files/mine/f", token, b"x", Raftfs_Lease="/theirs/merger=4711")
    assert (response.status, b"chairwoman" in response.body) == (403, False)


async def test_response_without_an_authorization_check_is_withheld(cluster: InProcessCluster) -> None:
    """Installs a handler that forgets to declare the paths that it accesses."""

    async def forgetful(request: Request) -> Response:
        return Response(b"secret")

    node = cluster.nodes["n1"]
    handlers = node.app._handlers
    handlers["dirs", "GET"] = handlers["dirs", "GET"]._replace(run=forgetful)
    response = await send(node.url, "GET", "/v1/dirs/theirs", ROOT)
    assert (response.status, response.code) == (500, "internal")
    assert b"secret" not in response.body


async def test_audit_log_records_changes_and_rejections(
    cluster: InProcessCluster, caplog: pytest.LogCaptureFixture
) -> None:
    """There is one line per change or rejection, and a caller cannot inject lines."""
    caplog.set_level(logging.INFO, logger="raftfs.audit")
    url = cluster.urls[1]
    token = await new_token(url, "ci", "writer:/mine")
    caplog.clear()
    await send(url, "PUT", "/v1/files/mine/a%0Acaller=%22root%20token%22%1B[2J%E2%80%A8", token, b"x")
    await send(url, "GET", "/v1/files/mine/f", token)
    await send(url, "POST", "/v1/rename", token, {"from": "/mine/f", "to": "/theirs/g"})
    await send(url, "GET", "/v1/files/theirs/f", token)
    await send(url, "GET", "/v1/files/theirs/f", make_token())
    lines = [record.getMessage() for record in caplog.records if record.name == "raftfs.audit"]
    print("\n".join(lines))
    assert [(line.isprintable(), line.isascii()) for line in lines] == [(True, True)] * 4
    put, rename, read, unknown = lines
    assert put.startswith('caller="ci" address="127.0.0.1" hops="1" method="PUT" route="files" paths=["/mine/a\\n')
    assert "status=201" in put
    assert "revision=" in put
    assert 'paths=["/mine/f","/theirs/g"] status=403 error="forbidden" outcome="not_applied"' in rename
    assert 'caller="ci"' in read
    assert 'paths=["/theirs/f"] status=403' in read
    assert unknown.startswith("address=")
    assert "status=401" in unknown
    assert token not in caplog.text
    assert ROOT not in caplog.text


async def test_rejection_through_a_frontend_has_one_audit_record(
    cluster: InProcessCluster, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, logger="raftfs.audit")
    token = await new_token(cluster.urls[0], "ci", "writer:/mine")
    async with Frontend(FrontendConfig(listen=free_address(), nodes=cluster.urls)) as frontend:
        for method, target, credential, headers in (
            ("GET", "/v1/files/theirs/f", token, {}),
            ("GET", "/v1/dirs/theirs", token, {}),
            ("DELETE", "/v1/files/theirs/f", token, {}),
            ("GET", "/metrics", make_token(), {}),
            ("DELETE", "/v1/files/mine/f", token, {"Origin": "https://a.example"}),  # the frontend decides
        ):
            caplog.clear()
            status = (await send(frontend.url, method, target, credential, **headers)).status
            assert status in (401, 403)
            assert [one.audit["status"] for one in caplog.records if one.name == "raftfs.audit"] == [status], target


async def test_client_reloads_validates_and_does_not_leak_tokens(cluster: InProcessCluster, tmp_path: Path) -> None:
    url, file = cluster.urls[1], tmp_path / "token"
    read_or_create_token(file)
    async with AsyncClient(url, token=ROOT) as root, AsyncClient(url, token=f"@{file}") as client:
        with pytest.raises(errors.Unauthorized):
            await client.auth.whoami()
        await root.admin.tokens.create("kept", ["reader:/mine"], token=read_or_create_token(file))
        assert (await client.auth.whoami()).name == "kept"
        file.write_text(await root.admin.tokens.create("next", ["reader:/mine"]))
        assert (await client.auth.whoami()).name == "next", "the file is read anew"
        assert [token.name for token in await root.admin.tokens.list()] == ["kept", "next"]
        assert ROOT not in repr(root) + repr(root.options)
        assert pickle.loads(pickle.dumps(root)).options == root.options
        for grants in (["owner:/"], ["reader"], "reader:mine"):
            with pytest.raises(errors.InvalidRequest, match="is not a valid permission"):
                await root.admin.tokens.create("x", grants)
    for wrong, says in (
        (f"@{tmp_path}/none", "cannot be read"),
        ("secret", "does not contain a raftfs access token"),
        ("", "does not contain a raftfs access token"),
    ):
        with pytest.raises(errors.ConfigError, match=says):
            AsyncClient(url, token=wrong)
    with pytest.raises(errors.ConfigError, match="would be sent unencrypted"):
        AsyncClient("http://files.example:7400", token=ROOT)
