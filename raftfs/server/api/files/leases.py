"""``/v1/leases`` and ``/v1/waiters``: exclusive locks with a time to live, and their queues."""

from functools import partial
from typing import Any, Final

from raftfs import limits
from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import normalize
from raftfs.errors import InvalidRequest, LeaseHeld, LeaseLost, NotFound
from raftfs.models import LeaseEntry, LeaseList, LeaseRenewal, LeaseRequest, LeaseTurn
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import int_schema
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import visible_leases
from raftfs.server.state import Lease
from raftfs.server.state.commands import LeaseAcquire, LeaseRelease, LeaseRenew

_WAITER: Final = Parameter(
    "waiter",
    "A random ID that the client chooses for this wait.",
    {"type": "string", "minLength": 1, "maxLength": limits.IDEMPOTENCY_KEY_BYTES_MAX},
    required=True,
)
_TICKET: Final = Parameter(
    "ticket", "The ticket from the last response. It restores the waiter's place, also at a new leader.", int_schema()
)
_WAIT: Final = Parameter(
    "wait",
    f"How many seconds to wait for the waiter's turn. The server responds after at most {limits.LEASE_HOLD_S_MAX:g} "
    "seconds, and at once if too many clients are waiting.",
    {"type": "number", "minimum": 0, "maximum": limits.REQUEST_DEADLINE_S_MAX, "default": 0},
)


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
        "POST /v1/leases",
        "Acquire a lease, if no one else holds it.",
        body=LeaseRequest,
        responses={201: ResponseSpec("The lease was acquired.", LeaseEntry)},
        raises=(LeaseHeld,),
    )
    async def acquire(self, request: Request, write: WriteOptions, body: LeaseRequest) -> Response:
        command = command_from(LeaseAcquire, body, name=normalize(body.name), ttl_ms=round(body.ttl_s * 1000))
        if body.if_no_waiters:
            await self.service.lease_queues.require_uncontended(command, write)
        result = await self.service.proposer.write(command, write)
        if not result.replayed:
            self.service.lease_queues.note_acquisition(command.name)
        return json_response(_lease_json(result.lease), status=201)

    @json_write_endpoint(
        "PATCH /v1/leases/{name}",
        "Renew a lease.",
        body=LeaseRenewal,
        responses={200: ResponseSpec("The lease was renewed.", LeaseEntry)},
        raises=(LeaseLost,),
    )
    async def renew(self, request: Request, write: WriteOptions, body: LeaseRenewal) -> Response:
        command = command_from(LeaseRenew, body, name=normalize(request.path), ttl_ms=round(body.ttl_s * 1000))
        result = await self.service.proposer.write(command, write)
        self.service.lease_queues.wake_first(command.name)  # a renewal can shorten the lease
        return json_response(_lease_json(result.lease))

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
        self.service.lease_queues.wake_first(command.name)
        return Response(status=204)

    @json_write_endpoint(
        "POST /v1/waiters/{name}",
        "Wait for your turn to acquire a lease.",
        text="Waiters get their turns in order of arrival. Repeat the request until `is_due` is true, and then send "
        "`POST /v1/leases`. If that fails with `lease_held`, continue to wait. A waiter whose next request is "
        f"{limits.LEASE_WAITER_SILENCE_S_MAX:g} seconds late is skipped. Clients that do not wait can overtake it, "
        "unless they set `if_no_waiters`.",
        query=(_WAITER, _TICKET, _WAIT),
        headers=(),
        responses={200: ResponseSpec("It is the waiter's turn, or the time has passed.", LeaseTurn)},
    )
    async def wait(self, request: Request, write: WriteOptions) -> Response:
        place = await self.service.lease_queues.wait(
            normalize(request.path), _waiter_id(request), request.query.get("ticket"), request.query.get("wait"), write
        )
        turn = {"is_due": place.obstacle is None, "ticket": place.ticket, "pause_s": place.pause_s}
        return json_response(turn | {"detail": place.obstacle or ""})

    @json_write_endpoint(
        "DELETE /v1/waiters/{name}",
        "Stop waiting for a lease.",
        query=(_WAITER,),
        headers=(),
        responses={204: ResponseSpec("The waiter is no longer in the queue.")},
    )
    async def leave(self, request: Request, write: WriteOptions) -> Response:
        await self.service.lease_queues.leave(normalize(request.path), _waiter_id(request), write)
        return Response(status=204)


def _waiter_id(request: Request) -> str:
    id: str = request.query.get("waiter") or ""
    if not 0 < len(id) <= limits.IDEMPOTENCY_KEY_BYTES_MAX:
        raise InvalidRequest(f"query parameter 'waiter' must have 1 to {limits.IDEMPOTENCY_KEY_BYTES_MAX} characters")
    return id


def _lease_json(lease: Lease | None) -> dict[str, Any]:
    assert lease is not None, "the state machine answers what takes a lease with it"
    return {
        "name": lease.name,
        "token": lease.token,
        "holder": lease.holder,
        "acquired_ms": lease.acquired_ms,
        "expires_ms": lease.expires_at_ms,
    }
