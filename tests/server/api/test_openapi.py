"""Route declarations match the handlers. ``tests/system/conformance`` checks that responses match the document."""

from __future__ import annotations

import re
from typing import Any

import pytest

from raftfs.http import HttpMetrics, Request, Response
from raftfs.http.routes import Need
from raftfs.server.api.openapi import document
from raftfs.server.api.protocol.operations import Operation, operation, operations
from tests.server.api.calls import Api

OPERATIONS = list(operations())


def target(one: Operation) -> str:
    return re.sub(r"{\w+}", 32 * "a", one.path)


def name(one: Operation) -> str:
    return f"{one.method} {one.path}"


class Routes:
    """Responds with the method and route that the request resolved to."""

    metrics, deadline_s, audited = HttpMetrics(), 5.0, False

    async def respond(self, request: Request) -> Response:
        return Response(headers={"Route": f"{request.method} {request.route}"})


async def test_paths_lead_to_their_routes() -> None:
    api = Api(Routes())
    for one in OPERATIONS:
        answer = await api.ask(one.method, target(one))
        assert answer.headers["Route"] == f"{one.method} {one.route}", name(one)


async def test_a_parameter_that_nobody_knows_is_refused_with_those_that_are_known(api: Api) -> None:
    for one in OPERATIONS:
        if one.need is Need.LINK:
            continue  # other programs append parameters to the share links that people send
        answer = await api.ask(one.method, f"{target(one)}?nobody-knows-this=1")
        known = ", ".join(sorted(parameter.name for parameter in one.query)) or "none"
        assert answer.status == 400, name(one)
        assert answer.problem["detail"].endswith(f"; allowed here: {known}"), name(one)


async def test_it_is_served(api: Api) -> None:
    answer = await api.ask("GET", "/openapi.json")
    assert (answer.status, answer.headers["Content-Type"]) == (200, "application/json")
    assert answer.json == document()


def references(part: Any) -> set[str]:
    """Return every ``$ref`` in part of a document."""
    if isinstance(part, list):
        return {found for each in part for found in references(each)}
    if not isinstance(part, dict):
        return set()
    own = {part["$ref"]} if isinstance(part.get("$ref"), str) else set()
    return own | {found for each in part.values() for found in references(each)}


def test_every_model_is_there_and_named() -> None:
    shown = document()
    schemas = shown["components"]["schemas"]
    assert references(shown) == {f"#/components/schemas/{name}" for name in schemas}
    ids = [method["operationId"] for path in shown["paths"].values() for method in path.values()]
    assert len(ids) == len(set(ids)) == len(OPERATIONS)


def test_a_route_that_is_not_there_cannot_be_documented() -> None:
    with pytest.raises(ValueError, match=r"ROUTES has no PUT /v1/whoami"):
        operation("PUT /v1/whoami", "Become somebody else.", answers={})
