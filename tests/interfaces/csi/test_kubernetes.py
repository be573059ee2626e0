"""The Kubernetes client, in cases that a real API server does not produce on demand."""

import asyncio
import json
from collections.abc import Mapping

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftfs.interfaces.csi.kubernetes import Kubernetes, KubernetesError, Object


def thing(name: str) -> Object:
    return {"metadata": {"uid": name}, "padding": "x" * 300_000}


def page(*names: str, more: str = "") -> web.Response:
    metadata = {"resourceVersion": "7", "continue": more}
    return web.json_response(
        {"apiVersion": "v1", "kind": "ThingList", "metadata": metadata, "items": [*map(thing, names)]}
    )


async def test_a_mirror_lists_again_after_an_expired_watch_and_uses_the_rotated_token(tmp_path) -> None:
    changes = [("ADDED", thing("c")), ("DELETED", thing("a")), ("ERROR", {"code": 410})]
    watch = web.Response(text="".join(json.dumps({"type": kind, "object": one}) + "\n" for kind, one in changes))
    responses, requests = [page("a", more="next"), page("b"), watch, page("c", "d")], []
    token, states = tmp_path / "token", asyncio.Queue[list[str]]()
    token.write_text("first\n")

    async def respond(request: web.BaseRequest) -> web.Response:
        query = request.query
        requests.append((request.headers["Authorization"], query.get("continue"), query.get("resourceVersion")))
        token.write_text("second")
        return responses.pop(0) if responses else web.Response(status=503)

    def on_change(objects: Mapping[str, Object]) -> None:
        states.put_nowait(sorted(objects))

    async with RawTestServer(respond) as server, Kubernetes(str(server.make_url("")), token) as kubernetes:
        mirror = asyncio.create_task(kubernetes.mirror("/things", on_change))
        seen = [await states.get() for _ in range(4)]
        mirror.cancel()
        await asyncio.gather(mirror, return_exceptions=True)
    assert seen == [["a", "b"], ["a", "b", "c"], ["b", "c"], ["c", "d"]]
    assert requests[:3] == [("Bearer first", None, None), ("Bearer second", "next", None), ("Bearer second", None, "7")]


async def test_only_a_404_means_that_an_object_does_not_exist(tmp_path) -> None:
    async def respond(request: web.BaseRequest) -> web.Response:
        return web.Response(status=int(request.path[1:]), text="not JSON", headers={"Location": "/404"})

    (tmp_path / "token").write_text("token")
    async with RawTestServer(respond) as server, Kubernetes(str(server.make_url("")), tmp_path / "token") as kubernetes:
        assert await kubernetes.get("/404") is None
        for path, status in ("/200", 0), ("/302", 302), ("/403", 403), ("/503", 503):
            with pytest.raises(KubernetesError) as raised:
                await kubernetes.get(path)
            assert raised.value.status == status
