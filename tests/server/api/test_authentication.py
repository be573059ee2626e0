"""Whose word a node takes for a client's certificate, and what a route requires before its handler runs."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from multidict import CIMultiDict

from raftfs.common.http import Request, RequestBody, Response, header_names
from raftfs.common.http.request import ConnectionPeer
from raftfs.config import AuthConfig
from raftfs.errors import Forbidden, Unauthorized
from raftfs.server.api.access.authentication import Authenticator, run_as_caller
from raftfs.server.service import Service
from raftfs.server.service.caller import ALL_PERMISSIONS, Caller
from raftfs.server.state.commands import Grant, TokenCreate
from tests.support.three_services import fake_cluster

READER = [Grant("reader", "/")]


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Service]:
    async with fake_cluster(tmp_path, 1) as cluster:
        yield cluster.leader


def make_request(method: str, target: str, headers: dict[str, str] | None = None) -> Request:
    request = Request(method, target, CIMultiDict(headers or {}), RequestBody(0, data=b""), timeout_s=30)
    request.route_and_validate()
    return request


async def respond(_: Request) -> Response:
    return Response(204)


async def identify(node: Service, peer: str, *, forwards: str | None = None) -> str | None:
    """Return the caller's name, or None if it is rejected. ``forwards``: the client's certificate, or "" for none."""
    headers = {}
    if forwards is not None:
        headers[header_names.FORWARDED] = "1"
    if forwards:
        headers[header_names.CERTIFICATE] = forwards
    request = make_request("GET", "/v1/snapshots", headers)
    request.peer = ConnectionPeer(certificate={"subjectAltName": [("DNS", peer)]})
    if forwards is None:
        request.client.certificate = f"{peer}-common-name"
    authenticator = Authenticator(AuthConfig(root_tokens=["0" * 64], frontends=["frontend"]), node.access)
    try:
        await authenticator.run_authenticated(request, respond)
    except Unauthorized:
        return None
    return request.client.name


async def test_frontends_vouch_for_clients_and_only_members_for_members(node: Service) -> None:
    await node.proposer.propose(TokenCreate("app", READER))
    assert await identify(node, "n1") == "member n1"
    assert await identify(node, "n1", forwards="n1") == "member n1"
    assert await identify(node, "n1", forwards="app") == "app"
    assert await identify(node, "n1", forwards="") is None
    assert await identify(node, "frontend") is None
    assert await identify(node, "frontend", forwards="app") == "app"
    assert await identify(node, "frontend", forwards="n1") is None
    assert await identify(node, "stranger", forwards="app") is None


async def test_route_is_checked_even_if_its_handler_checks_nothing(node: Service) -> None:
    for_administrators = make_request("POST", "/v1/cluster/members")
    await run_as_caller(node.access, Caller("root", ALL_PERMISSIONS), for_administrators, respond)
    with pytest.raises(Forbidden):
        await run_as_caller(node.access, Caller("reader", READER), for_administrators, respond)
    with pytest.raises(Unauthorized):
        await run_as_caller(node.access, Caller("removed", ALL_PERMISSIONS, member="n2"), for_administrators, respond)
    with pytest.raises(Forbidden):
        await run_as_caller(node.access, Caller("nobody", []), make_request("GET", "/v1/snapshots"), respond)
