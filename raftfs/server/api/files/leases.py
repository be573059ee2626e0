"""``/v1/leases``: exclusive locks with a time to live."""

from __future__ import annotations

from typing import Any

from raftfs.errors import LeaseHeld, LeaseLost, NotFound
from raftfs.http import Request, Response, json_response
from raftfs.models import LeaseEntry, LeaseList, LeaseRenewal, LeaseRequest
from raftfs.paths import normalize
from raftfs.server.api.protocol.json_writes import change
from raftfs.server.api.protocol.operations import Answer, Parameter, Routes, operation
from raftfs.server.api.protocol.parameters import whole
from raftfs.server.service import WriteOptions
from raftfs.server.state import Lease, LeaseAcquire, LeaseRelease, LeaseRenew


class LeaseRoutes(Routes):
    """Routes for leases. A lease is named by a path, which need not exist; acquiring it requires write permission."""

    @operation(
        "GET /v1/leases",
        "List the leases that are currently held.",
        answers={200: Answer("The list of leases.", LeaseList)},
    )
    async def list(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        return json_response({"leases": [_entry(one) for one in self.service.access.leases()]})

    @change(
        "POST /v1/leases", "Acquire a lease, if no one else holds it.",
        body=LeaseRequest, answers={201: Answer("The lease was acquired.", LeaseEntry)}, refuses=(LeaseHeld,),
    )  # fmt: skip
    async def acquire(self, request: Request, write: WriteOptions, asked: LeaseRequest) -> Response:
        command = LeaseAcquire(normalize(asked.name), asked.holder, round(asked.ttl_s * 1000))
        return json_response(_entry((await self.service.proposer.write(command, write)).lease), status=201)

    @change(
        "PATCH /v1/leases/{name}", "Renew a lease.",
        body=LeaseRenewal, answers={200: Answer("The lease was renewed.", LeaseEntry)}, refuses=(LeaseLost,),
    )  # fmt: skip
    async def renew(self, request: Request, write: WriteOptions, asked: LeaseRenewal) -> Response:
        command = LeaseRenew(normalize(request.path), asked.token, round(asked.ttl_s * 1000))
        return json_response(_entry((await self.service.proposer.write(command, write)).lease))

    @change(
        "DELETE /v1/leases/{name}",
        "Release your own lease, or break another client's lease.",
        query=(
            Parameter(
                "token",
                "Release the lease only if it has this fencing token. If omitted, the lease is released no matter who "
                "holds it.",
                whole(1),
            ),
        ),
        answers={204: Answer("The lease was released.")},
        refuses=(LeaseLost, NotFound),
    )
    async def release(self, request: Request, write: WriteOptions) -> Response:
        command = LeaseRelease(normalize(request.path), request.query.get("token"))
        await self.service.proposer.write(command, write)
        return Response(status=204)


def _entry(lease: Lease | None) -> dict[str, Any]:
    assert lease is not None, "the state machine answers what takes a lease with it"
    return {
        "name": lease.name, "token": lease.token, "holder": lease.holder,
        "acquired_ms": lease.acquired_ms, "expires_ms": lease.expires_at_ms,
    }  # fmt: skip
