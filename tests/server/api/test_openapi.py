"""Route declarations match the handlers. ``tests/system/conformance`` checks that responses match the document."""

import re
from typing import Any
from urllib.parse import urlencode

import pytest

from raftfs.common.http import HttpMetrics, Request, Response
from raftfs.common.protocol.routes import ROUTES, RequiredAccess
from raftfs.server.api.openapi import document
from raftfs.server.api.protocol.operations import ApiOperation, all_operations, operation
from raftfs.server.api.protocol.parameters import FORWARD
from tests.server.api.calls import ApiDriver

OPERATIONS = list(all_operations())


def sample_target(one: ApiOperation) -> str:
    return re.sub(r"{\w+}", 32 * "a", one.path)


def describe(one: ApiOperation) -> str:
    return f"{one.method} {one.path}"


class RouteEchoApp:
    """Responds with the method and route that the request resolved to."""

    metrics, deadline_s, has_audit_log = HttpMetrics(), 5.0, False

    async def respond(self, request: Request) -> Response:
        return Response(headers={"Route": f"{request.method} {request.route}"})


async def test_every_declared_path_resolves_to_its_route() -> None:
    api = ApiDriver(RouteEchoApp())
    for one in OPERATIONS:
        response = await api.send(one.method, sample_target(one))
        assert response.headers["Route"] == f"{one.method} {one.route}", describe(one)


async def test_every_operation_rejects_an_unknown_parameter_and_lists_the_allowed_ones(api: ApiDriver) -> None:
    for one in OPERATIONS:
        if one.required_access is RequiredAccess.LINK or one.route == "page":
            continue  # mail programs append parameters to share links, and identity providers to the dashboard's URL
        response = await api.send(one.method, f"{sample_target(one)}?nobody-knows-this=1")
        known = ", ".join(sorted(parameter.name for parameter in one.query)) or "none"
        assert response.status == 400, describe(one)
        assert response.problem["detail"].endswith(f"; allowed here: {known}"), describe(one)


async def test_openapi_document_is_served(api: ApiDriver) -> None:
    response = await api.send("GET", "/openapi.json")
    assert (response.status, response.headers["Content-Type"]) == (200, "application/json")
    assert response.json == document()


def collect_refs(part: Any) -> set[str]:
    """Return every ``$ref`` in part of a document."""
    if isinstance(part, list):
        return {found for each in part for found in collect_refs(each)}
    if not isinstance(part, dict):
        return set()
    own = {part["$ref"]} if isinstance(part.get("$ref"), str) else set()
    return own | {found for each in part.values() for found in collect_refs(each)}


def test_references_match_the_schemas_and_operation_ids_are_unique() -> None:
    spec = document()
    schemas = spec["components"]["schemas"]
    referenced = schemas.keys() - {"WatchEvent"}  # OpenAPI 3.1 cannot give server-sent events a schema
    assert collect_refs(spec) == {f"#/components/schemas/{name}" for name in referenced}
    ids = [method["operationId"] for path in spec["paths"].values() for method in path.values()]
    assert len(ids) == len(set(ids)) == len(OPERATIONS)


def test_declaring_an_unknown_route_raises() -> None:
    with pytest.raises(ValueError, match=r"ROUTES has no PUT /v1/whoami"):
        operation("PUT /v1/whoami", "Become somebody else.", responses={})


async def test_sending_the_documented_defaults_changes_nothing(api: ApiDriver) -> None:
    """Generated clients send them all."""
    for one in OPERATIONS:
        defaults = {each.name: str(each.schema["default"]).lower() for each in one.query if "default" in each.schema}
        if not defaults or one.route == "watch":
            continue
        body = {} if one.body else b""
        await api.send(one.method, sample_target(one), body)  # so that both requests below are repetitions
        implicit = await api.send(one.method, sample_target(one), body)
        explicit = await api.send(one.method, f"{sample_target(one)}?{urlencode(defaults)}", body)
        assert explicit.status == implicit.status, describe(one)
        if explicit.status == 400:
            assert explicit.problem == implicit.problem, describe(one)


async def test_max_staleness_is_accepted_with_every_consistency(api: ApiDriver) -> None:
    for consistency in ("linearizable", "bounded", "stale"):
        assert (await api("GET", f"dirs/?consistency={consistency}&max_staleness=600"))[0] == 200


async def test_encoded_absolute_path_is_accepted_but_an_empty_component_is_not(api: ApiDriver) -> None:
    assert (await api("PUT", "files/%2Fa%2Fb?parents", b"x"))[1]["path"] == "/a/b"
    for target in ("files/%2fa/b", "dirs/%2F", "history/%2Fa%2Fb", "archive/%2Fa", "history-policies/%2Fa"):
        assert (await api("GET", target))[0] == 200, target
    for path in ("/a", "%2F%2Fa", "%2F/a", "%2F%2F"):
        assert (await api("DELETE", f"dirs/{path}?recursive"))[1]["code"] == "invalid_path", path


async def test_only_anonymous_downloads_of_public_files_ignore_unknown_parameters(api: ApiDriver) -> None:
    await api("PUT", "files/logo?acl=public-read", b"x")
    await api("PUT", "files/private", b"x")
    assert await api("GET", "files/logo?v=2") == (200, b"x")
    assert (await api("GET", "files/logo?v=2&revision=x"))[0] == 400
    assert (await api("GET", "files/logo?v=2", Authorization="Bearer raftfs_x"))[0] == 400
    assert (await api("DELETE", "files/logo?v=2"))[0] == 400
    assert (await api("GET", "files/private?v=2"))[0] == 400


def test_direct_methods_exist_and_their_writes_can_forbid_forwarding() -> None:
    declared = {(one.route, one.method): one for one in all_operations()}
    for name, route in ROUTES.items():
        for method in f"{route.quick} {route.slow}".split():
            assert FORWARD in declared[name, method].query or method in ("GET", "HEAD"), (name, method)
