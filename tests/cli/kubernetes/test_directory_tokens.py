"""The setup Job's tokens for existing directories, with a real store and a stand-in for the Kubernetes API server."""

import base64
import json
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftfs.client import AsyncClient
from raftfs.errors import Unauthorized
from raftfs.interfaces.csi.kubernetes import Kubernetes, Object
from raftfs_cli.kubernetes.directory_tokens import reconcile_directory_tokens
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.token_requests import AUTH, ROOT


async def test_the_tokens_follow_the_list_and_a_revoked_one_never_returns(tmp_path: Path) -> None:
    secrets: dict[str, Object] = {}

    async def respond(request: web.BaseRequest) -> web.Response:
        if request.method == "POST":
            secret = json.loads(await request.text())
            secret["metadata"]["uid"] = "uid"
            is_new = secrets.setdefault(secret["metadata"]["name"], secret) is secret
            return web.json_response(secret, status=201 if is_new else 409)
        name = request.path.rpartition("/")[2]
        if name not in secrets:
            return web.Response(status=404)
        return web.json_response(secrets.pop(name) if request.method == "DELETE" else secrets[name])

    async def reconcile(**grants: str) -> dict[str, str]:
        """Return the token in each entry's Secret."""
        await reconcile_directory_tokens(root, api, "tokens", grants, print)
        return {name: base64.b64decode(secrets[f"directory-{name}"]["data"]["token"]).decode() for name in grants}

    async def grants_of(token: str) -> list[str]:
        async with AsyncClient(cluster.urls, token=token) as client:
            return [f"{grant.role}:{grant.prefix}" for grant in (await client.auth.whoami()).grants]

    (tmp_path / "service-account").write_text("token")
    async with (
        InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster,
        AsyncClient(cluster.urls, token=ROOT) as root,
        RawTestServer(respond) as server,
        Kubernetes(str(server.make_url("")), tmp_path / "service-account") as api,
    ):
        await root.admin.tokens.create("kubernetes-csi", ["admin:/volumes"])
        first = await reconcile(a="writer:/a", b="reader:/b")
        assert await grants_of(first["a"]) == ["writer:/a"]
        assert await reconcile(a="reader:/a") == {"a": first["a"]}
        assert await grants_of(first["a"]) == ["reader:/a"]

        del secrets["directory-a"]
        second = await reconcile(a="reader:/a", b="reader:/b")
        for name in "a", "b":
            assert await grants_of(second[name]) == [f"reader:/{name}"]
            with pytest.raises(Unauthorized):
                await grants_of(first[name])

        await reconcile()
        assert [token.name for token in await root.admin.tokens.list()] == ["kubernetes-csi"]
