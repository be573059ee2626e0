"""``/v1/locks`` and ``/v1/delegations``: byte-range locks, and delegations that let a client grant them locally."""

from __future__ import annotations

from typing import Any

from raftfs.errors import InvalidRequest, LeaseHeld, LeaseLost
from raftfs.http import Request, Response, json_response
from raftfs.models import DelegationList, DelegationRequest, DelegationReturn, LockList, LockRequest
from raftfs.paths import normalize
from raftfs.server.api.files.writing import revision_headers
from raftfs.server.api.protocol.json_writes import change
from raftfs.server.api.protocol.operations import Answer, Parameter, Routes, operation
from raftfs.server.api.protocol.parameters import REVISION, whole
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import may
from raftfs.server.state import Claim, Delegate, GiveBack, Lock, LockSet, OwnLock
from raftfs.server.state.locking.leases import ANOTHER_CLIENT


class LockRoutes(Routes):
    """Routes for the advisory locks behind a mount's POSIX locks. Each lock is released with its lease."""

    @operation(
        "GET /v1/locks", "List the locks on a file.",
        query=(
            Parameter("path", "The path of the file.", required=True),
            Parameter("inode", "The file's inode number, as in `POST /v1/locks`.", whole()),
            Parameter("revision", "With `inode`, a revision at which the file had the given path.", whole()),
        ),
        answers={200: Answer("The locks, sorted by position in the file.", LockList)},
    )  # fmt: skip
    async def list(self, request: Request) -> Response:
        if not (asked := request.query.get("path")):
            raise InvalidRequest("query parameter 'path' is required")
        locks = await self.service.locking.locks(
            normalize(asked), request.remaining_s(), request.query.get("inode"), request.query.get("revision")
        )
        return json_response({"locks": list(map(_entry, locks))})

    @change(
        "POST /v1/locks",
        "Lock or unlock a byte range of a file.",
        text="Requires the `writer` role on the lease's name. On the file, a read lock under your own lease requires "
        "`reader`; a write lock, or a lock under another client's lease, requires `writer`. If another client "
        "holds a delegation for the file, the request waits until it is returned.",
        body=LockRequest,
        answers={204: Answer("The range was locked or unlocked.", None, (REVISION,))},
        refuses=(LeaseHeld, LeaseLost),
    )
    async def set(self, request: Request, write: WriteOptions, asked: LockRequest) -> Response:
        command = LockSet(
            normalize(asked.path), _claim(asked), asked.owner, asked.type, asked.start, asked.stop, asked.inode
        )
        done = await self.service.locking.set(command, write, asked.revision)
        return Response(status=204, headers=revision_headers(done))

    @change(
        "POST /v1/delegations",
        "Acquire a delegation, which lets a client grant all locks on a file locally.",
        text="Other clients' lock requests for the file wait until the delegation is returned or its lease expires. "
        "The holder must therefore poll for recalls several times per second.",
        body=DelegationRequest,
        answers={204: Answer("The delegation was granted.", None, (REVISION,))},
        refuses=(LeaseHeld, LeaseLost),
    )
    async def delegate(self, request: Request, write: WriteOptions, asked: DelegationRequest) -> Response:
        command = Delegate(normalize(asked.path), _claim(asked), asked.number, asked.inode)
        done = await self.service.locking.delegate(command, write, asked.revision)
        return Response(status=204, headers=revision_headers(done))

    @operation(
        "GET /v1/delegations",
        "List a lease's delegations and whether they have been recalled.",
        query=(
            Parameter("lease", "The name of the lease.", required=True),
            Parameter("token", "The fencing token of the lease.", whole(), required=True),
        ),
        answers={
            200: Answer(
                "The delegations, sorted by path. The list is empty if the lease is no longer held.", DelegationList
            )
        },
    )
    async def delegations(self, request: Request) -> Response:
        name, token = request.query.get("lease"), request.query.get("token")
        if not name or token is None:
            raise InvalidRequest("query parameters 'lease' and 'token' are required")
        found = await self.service.locking.delegations(Claim(normalize(name), token), request.remaining_s())
        return json_response({"delegations": [
            {"path": one.path, "number": one.number, "recalled": is_recalled}
            | ({} if one.inode is None else {"inode": one.inode})
            for one, is_recalled in found
        ]})  # fmt: skip

    @change(
        "POST /v1/delegations/return", "Return a delegation, together with the locks that were granted under it.",
        body=DelegationReturn, answers={204: Answer("The lease no longer holds the delegation.")},
        refuses=(LeaseLost,),
    )  # fmt: skip
    async def give_back(self, request: Request, write: WriteOptions, asked: DelegationReturn) -> Response:
        locks = [OwnLock(one.owner, one.type == "write", one.start, one.stop) for one in asked.locks or ()]
        command = GiveBack(
            normalize(asked.path), _claim(asked), asked.number, None if asked.locks is None else locks, asked.inode
        )
        await self.service.proposer.write(command, write)
        return Response(status=204)


def _entry(lock: Lock) -> dict[str, Any]:
    """Return a ``LockEntry`` as JSON, hiding the holder if the caller may not read its lease."""
    shown = {"type": "write" if lock.is_write else "read", "start": lock.start, "stop": lock.stop}
    if not may("reader", lock.lease):
        return shown | {"lease": "", "token": 0, "owner": 0, "holder": ANOTHER_CLIENT}
    return shown | {"lease": lock.lease, "token": lock.token, "owner": lock.owner, "holder": lock.holder}


def _claim(asked: LockRequest | DelegationRequest) -> Claim:
    return Claim(normalize(asked.lease), asked.token)
