"""``/v1/locks`` and ``/v1/delegations``: byte-range locks, and delegations that let a client grant them locally."""

from typing import Any

from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import normalize
from raftfs.errors import InvalidRequest, LeaseHeld, LeaseLost
from raftfs.models import DelegationList, DelegationRequest, DelegationReturn, LockList, LockRequest
from raftfs.server.api.files.writing import revision_headers
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import PATH_SCHEMA, REVISION, int_schema
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import has_role
from raftfs.server.state import Claim
from raftfs.server.state.commands import Delegate, DelegatedLock, FileLock, ReturnDelegation, SetFileLock
from raftfs.server.state.locking.leases import REDACTED_HOLDER


class FileLockRoutes(RouteGroup):
    """Routes for the advisory locks behind a mount's POSIX locks. Each lock is released with its lease."""

    @operation(
        "GET /v1/locks",
        "List the locks on a file.",
        query=(
            Parameter("path", "The path of the file.", PATH_SCHEMA | {"minLength": 1}, required=True),
            Parameter("inode", "The file's inode number, as in `POST /v1/locks`.", int_schema()),
            Parameter("revision", "With `inode`, a revision at which the file had the given path.", int_schema()),
        ),
        responses={200: ResponseSpec("The locks, sorted by position in the file.", LockList)},
    )
    async def list(self, request: Request) -> Response:
        if not (path := request.query.get("path")):
            raise InvalidRequest("query parameter 'path' is required")
        locks = await self.service.locking.list_locks(
            normalize(path), request.remaining_s(), request.query.get("inode"), request.query.get("revision")
        )
        return json_response({"locks": list(map(_lock_json, locks))})

    @json_write_endpoint(
        "POST /v1/locks",
        "Lock or unlock a byte range of a file.",
        text="Requires the `writer` role on the lease's name. On the file, a read lock under your own lease requires "
        "`reader`; a write lock, or a lock under another client's lease, requires `writer`. If another client "
        "holds a delegation for the file, the request waits until it is returned.",
        body=LockRequest,
        responses={204: ResponseSpec("The range was locked or unlocked.", None, (REVISION,))},
        raises=(LeaseHeld, LeaseLost),
    )
    async def set_lock(self, request: Request, write: WriteOptions, body: LockRequest) -> Response:
        command = command_from(SetFileLock, body, path=normalize(body.path), lease=_lease_claim(body), kind=body.type)
        done = await self.service.locking.set_lock(command, write, body.revision)
        return Response(status=204, headers=revision_headers(done))

    @json_write_endpoint(
        "POST /v1/delegations",
        "Acquire a delegation, which lets a client grant all locks on a file locally.",
        text="Other clients' lock requests for the file wait until the delegation is returned or its lease expires. "
        "The holder must therefore poll for recalls several times per second.",
        body=DelegationRequest,
        responses={204: ResponseSpec("The delegation was granted.", None, (REVISION,))},
        raises=(LeaseHeld, LeaseLost),
    )
    async def delegate(self, request: Request, write: WriteOptions, body: DelegationRequest) -> Response:
        command = command_from(Delegate, body, path=normalize(body.path), lease=_lease_claim(body))
        done = await self.service.locking.delegate_locks(command, write, body.revision)
        return Response(status=204, headers=revision_headers(done))

    @operation(
        "GET /v1/delegations",
        "List a lease's delegations and whether they have been recalled.",
        query=(
            Parameter("lease", "The name of the lease.", PATH_SCHEMA | {"minLength": 1}, required=True),
            Parameter("token", "The fencing token of the lease.", int_schema(), required=True),
        ),
        responses={
            200: ResponseSpec(
                "The delegations, sorted by path. The list is empty if the lease is no longer held.", DelegationList
            )
        },
    )
    async def list_delegations(self, request: Request) -> Response:
        name, token = request.query.get("lease"), request.query.get("token")
        if not name or token is None:
            raise InvalidRequest("query parameters 'lease' and 'token' are required")
        found = await self.service.locking.list_delegations(Claim(normalize(name), token), request.remaining_s())
        return json_response(
            {
                "delegations": [
                    {"path": one.path, "number": one.number, "recalled": is_recalled}
                    | ({} if one.inode is None else {"inode": one.inode})
                    for one, is_recalled in found
                ]
            }
        )

    @json_write_endpoint(
        "POST /v1/delegations/return",
        "Return a delegation, together with the locks that were granted under it.",
        body=DelegationReturn,
        responses={204: ResponseSpec("The lease no longer holds the delegation.")},
        raises=(LeaseLost,),
    )
    async def return_delegation(self, request: Request, write: WriteOptions, body: DelegationReturn) -> Response:
        locks = [DelegatedLock(one.owner, one.type == "write", one.start, one.stop) for one in body.locks or ()]
        command = command_from(
            ReturnDelegation,
            body,
            path=normalize(body.path),
            lease=_lease_claim(body),
            locks=None if body.locks is None else locks,
        )
        await self.service.proposer.write(command, write)
        return Response(status=204)


def _lock_json(lock: FileLock) -> dict[str, Any]:
    """Return a ``LockEntry`` as JSON, hiding the holder if the caller may not read its lease."""
    fields = {"type": "write" if lock.is_write else "read", "start": lock.start, "stop": lock.stop}
    if not has_role("reader", lock.lease):
        return fields | {"lease": "", "token": 0, "owner": 0, "holder": REDACTED_HOLDER}
    return fields | {"lease": lock.lease, "token": lock.token, "owner": lock.owner, "holder": lock.holder}


def _lease_claim(body: LockRequest | DelegationRequest) -> Claim:
    return Claim(normalize(body.lease), body.token)
