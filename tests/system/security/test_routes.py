"""Every route and method, for every role in every scope, on a node and through a frontend.

The requests are generated from ``ROUTES``, the only table by which both servers route. Each response must have the
expected status, and neither its headers nor its body may contain a planted name that the caller may not see.
"""

import itertools
import re
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from raftfs.common.protocol.routes import ROUTES, RequiredAccess, Route, find_route
from raftfs.config import FrontendConfig
from raftfs.server.frontend import Frontend
from raftfs.testing.ports import free_ports
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.canary_cluster import CANARIES, ROLES, Caller, CanaryCluster, plant_canaries
from tests.system.security.route_table import TABLE, Row, fill_in, rows_of
from tests.system.security.token_requests import AUTH, HttpResponse

SCOPES = ("/", "/team", "/team/part", "/tea")
"""Scopes above, at, below and beside the directory that the rows use."""
_numbers = itertools.count(1)


class RouteChecker:
    """Sends rows to the server at ``url``. ``seen`` collects the canaries that authorized callers were shown."""

    def __init__(self, world: CanaryCluster, url: str) -> None:
        self._world, self._url = world, url
        self.seen: set[str] = set()

    async def problems(self, method: str, row: Row, callers: Sequence[Caller]) -> list[str]:
        """Send a row as each caller, and return the problems. Forbidden callers go first and share their setup with the
        first allowed caller, whose status therefore also shows that they changed nothing."""
        found, values = list[str](), None
        for caller in sorted(callers, key=row.allowed):
            values = values or await self._prepare(row)
            target, body = fill_in(row.target, values), fill_in(row.body, values)
            response = await self._world.send(
                method, target, body, token=caller.token, headers=row.headers, url=self._url
            )
            wrong = self._check_response(row, caller, response, f"{target} {body!r} {row.headers}")
            found += [f"{method} {row.target} as {caller}: {one}" for one in wrong]
            values = None if row.allowed(caller) else values
        return found

    async def _prepare(self, row: Row) -> dict[str, Any]:
        number = f"{next(_numbers):032d}"
        values = {**self._world.values, "n": number, "r": number[::-1], "name": number[::-1][:12]}
        for method, target, body in row.before:
            await self._world.do(method, fill_in(target, values), fill_in(body, values))
        return values

    def _check_response(self, row: Row, caller: Caller, response: HttpResponse, request: str) -> Iterator[str]:
        expected = row.status if row.allowed(caller) else row.anonymous if caller.token is None else 403
        if response.status != expected:
            yield f"status {response.status} instead of {expected}: {response.body[:200]!r}"
        if response.status == 401 and response.headers.get("WWW-Authenticate") != 'Bearer realm="raftfs"':
            yield "401 without a challenge"
        for part, text in (("headers", str(response.headers)), ("body", response.body.decode("latin-1"))):
            for name, may_see in CANARIES.items():
                if name in text and name not in request:
                    if may_see(caller):
                        self.seen.add(name)
                    else:
                        yield f"{name} in the {part}"


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[CanaryCluster]:
    async with InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster, aiohttp.ClientSession() as session:
        world = CanaryCluster(session, cluster.urls[0])
        await plant_canaries(world)
        yield world


@pytest.mark.sample(1)
@pytest.mark.parametrize("server", ["node", "frontend"])
async def test_every_route_enforces_every_role_and_scope(world: CanaryCluster, server: str) -> None:
    callers = [Caller(None), await world.create_token("monitoring")]
    for number, (role, scope) in enumerate(itertools.product(ROLES, SCOPES)):
        callers.append(await world.create_token(f"caller{number}", role, scope))
    async with Frontend(FrontendConfig(listen=f"127.0.0.1:{free_ports(1)[0]}", nodes=[world.url])) as frontend:
        checker = RouteChecker(world, frontend.url if server == "frontend" else world.url)
        found = [one for _, method, row in rows_of(ROUTES) for one in await checker.problems(method, row, callers)]
    assert not found, "\n".join(found)
    assert checker.seen == set(CANARIES), "a name that nobody sees was not planted, and proves nothing"


def test_every_row_belongs_to_its_route() -> None:
    assert set(TABLE) <= {(name, method) for name, route in ROUTES.items() for method in route.methods}
    for name, _, row in rows_of(ROUTES):
        assert find_route(re.sub(r"<\w+>", 32 * "1", row.target).partition("?")[0])[0] == name, row.target


@pytest.mark.parametrize(
    "added",
    [
        {"new": Route("/v1/new", {"GET": RequiredAccess.NAME})},
        {"whoami": Route("/v1/whoami", {"DELETE": RequiredAccess.NAME})},
    ],
    ids=["route", "method"],
)
def test_route_without_a_row_fails_the_check(added: dict[str, Route]) -> None:
    with pytest.raises(AssertionError, match="has no row"):
        list(rows_of(ROUTES | added))


async def test_check_fails_if_a_caller_sees_more_than_its_scope(world: CanaryCluster) -> None:
    """A token that may read everything stands in for a server that forgets to check."""
    too_strong = replace(await world.create_token("strong", "reader", "/"), scope="/tea")
    checker = RouteChecker(world, world.url)
    found = "\n".join(await checker.problems("GET", TABLE["files", "GET"][0], [too_strong]))
    for problem in ("status 200 instead of 403", "zqTeamContent in the body", "zqTeamMetadata in the headers"):
        assert problem in found
    assert await checker.problems("GET", TABLE["follow", "GET"][0], [too_strong]) == [
        f"GET /v1/follow as reader:/tea: {name} in the body"
        for name in ("zqReplicatedPath", "zqSourceCluster", "zqTargetBucket")
    ]
