"""``/v1/leases``: exclusive locks with a time to live."""

from __future__ import annotations

from functools import partial
from typing import Any

from raftfs.errors import LeaseHeld, LeaseLost, NotFound
from raftfs.http import Request, Response, json_response
from raftfs.models import LeaseEntry, LeaseList, LeaseRenewal, LeaseRequest
from raftfs.paths import normalize
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import int_schema
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import visible_leases
from raftfs.server.state import Lease, LeaseAcquire, LeaseRelease, LeaseRenew


class LeaseRoutes(RouteGroup):
    """Routes for leases. A lease is named by a path, which need not exist; acquiring it requires write permission."""

    @operation(
        "GET /v1/leases",
        "List the leases that are currently held.",
        responses={200: ResponseSpec("The list of leases.", LeaseList)},
    )
    async def list(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        leases = await self.service.list_thread.call(partial(visible_leases, self.service.access.lease_time_ms()))
        return json_response({"leases": [_lease_json(one) for one in leases]})

    @json_write_endpoint(
        "POST /v1/leases", "Acquire a lease, if no one else holds it.",
        body=LeaseRequest, responses={201: ResponseSpec("The lease was acquired.", LeaseEntry)}, raises=(LeaseHeld,),
    )  # fmt: skip
    async def acquire(self, request: Request, write: WriteOptions, body: LeaseRequest) -> Response:
        command = LeaseAcquire(normalize(body.name), body.holder, round(body.ttl_s * 1000))
        return json_response(_lease_json((await self.service.proposer.write(command, write)).lease), status=201)

    @json_write_endpoint(
        "PATCH /v1/leases/{name}", "Renew a lease.",
        body=LeaseRenewal, responses={200: ResponseSpec("The lease was renewed.", LeaseEntry)}, raises=(LeaseLost,),
    )  # fmt: skip
    async def renew(self, request: Request, write: WriteOptions, body: LeaseRenewal) -> Response:
        command = LeaseRenew(normalize(request.path), body.token, round(body.ttl_s * 1000))
        return json_response(_lease_json((await self.service.proposer.write(command, write)).lease))

    @json_write_endpoint(
        "DELETE /v1/leases/{name}",
        "Release your own lease, or break another client's lease.",
        query=(
            Parameter(
                "token",
                "Release the lease only if it has this fencing token. If omitted, the lease is released no matter who "
                "holds it.",
                int_schema(1),
            ),
        ),
        responses={204: ResponseSpec("The lease was released.")},
        raises=(LeaseLost, NotFound),
    )
    async def release(self, request: Request, write: WriteOptions) -> Response:
        command = LeaseRelease(normalize(request.path), request.query.get("token"))
        await self.service.proposer.write(command, write)
        return Response(status=204)


def _lease_json(lease: Lease | None) -> dict[str, Any]:
    assert lease is not None, "the state machine answers what takes a lease with it"
    return {
        "name": lease.name, "token": lease.token, "holder": lease.holder,
        "acquired_ms": lease.acquired_ms, "expires_ms": lease.expires_at_ms,
    }  # fmt: skip
