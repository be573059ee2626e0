"""``/v1/locks`` and ``/v1/delegations``: locks on ranges of a file, and the right to decide them."""

from __future__ import annotations

from raftfs.errors import InvalidRequest, LeaseHeld, LeaseLost
from raftfs.http import Request, Response, json_response
from raftfs.models import DelegationList, DelegationRequest, DelegationReturn, LockList, LockRequest
from raftfs.paths import normalize
from raftfs.server.api.changes import change
from raftfs.server.api.operations import Answer, Parameter, Routes, operation
from raftfs.server.api.parameters import REVISION, whole
from raftfs.server.api.writing import revision_headers
from raftfs.server.service import WriteOptions
from raftfs.server.state import Claim, Delegate, GiveBack, LockSet, OwnLock


class LockRoutes(Routes):
    """Locks as mounts need them for POSIX locks. They are advisory: they only bind clients that ask for locks. A lock
    belongs to a lease and ends with it."""

    @operation(
        "GET /v1/locks", "List the locks on a file.",
        query=(Parameter("path", "The path of the file.", required=True),),
        answers={200: Answer("All of them, by position.", LockList)},
    )  # fmt: skip
    async def list(self, request: Request) -> Response:
        if not (asked := request.query.get("path")):
            raise InvalidRequest("which file? The query parameter 'path' names it")
        locks = await self.service.locking.locks(normalize(asked), request.remaining_s())
        return json_response({"locks": [
            {"type": "write" if lock.is_write else "read", "start": lock.start, "stop": lock.stop, "lease": lock.lease,
             "token": lock.token, "owner": lock.owner, "holder": lock.holder}
            for lock in locks
        ]})  # fmt: skip

    @change(
        "POST /v1/locks", "Lock a range of a file, or unlock it.",
        text="If the locks of the file are delegated, this waits until they are given back.",
        body=LockRequest, answers={204: Answer("The range is locked or unlocked.", None, (REVISION,))},
        refuses=(LeaseHeld, LeaseLost),
    )  # fmt: skip
    async def set(self, request: Request, write: WriteOptions, asked: LockRequest) -> Response:
        command = LockSet(normalize(asked.path), _claim(asked), asked.owner, asked.type, asked.start, asked.stop)
        return Response(status=204, headers=revision_headers(await self.service.locking.set(command, write)))

    @change(
        "POST /v1/delegations", "Decide all locks of a file without asking.",
        text="Until it is given back or its lease ends, other clients' requests for these locks wait. So the delegate "
        "has to ask for recalls several times a second.",
        body=DelegationRequest, answers={204: Answer("The locks are delegated.", None, (REVISION,))},
        refuses=(LeaseHeld, LeaseLost),
    )  # fmt: skip
    async def delegate(self, request: Request, write: WriteOptions, asked: DelegationRequest) -> Response:
        command = Delegate(normalize(asked.path), _claim(asked), asked.number)
        return Response(status=204, headers=revision_headers(await self.service.proposer.write(command, write)))

    @operation(
        "GET /v1/delegations", "List the delegations of a lease, and which of them are recalled.",
        query=(
            Parameter("lease", "The name of the lease.", required=True),
            Parameter("token", "Its fencing token.", whole(), required=True),
        ),
        answers={200: Answer("All of them, by path; none if the lease is over.", DelegationList)},
    )  # fmt: skip
    async def delegations(self, request: Request) -> Response:
        name, token = request.query.get("lease"), request.query.get("token")
        if not name or token is None:
            raise InvalidRequest("which lease? The query parameters 'lease' and 'token' name it")
        found = await self.service.locking.delegations(Claim(normalize(name), token), request.remaining_s())
        return json_response({"delegations": [
            {"path": one.path, "number": one.number, "recalled": is_recalled} for one, is_recalled in found
        ]})  # fmt: skip

    @change(
        "POST /v1/delegations/return", "Give a delegation back, with the locks that were decided under it.",
        body=DelegationReturn, answers={204: Answer("The lease has no such delegation any more.")},
        refuses=(LeaseLost,),
    )  # fmt: skip
    async def give_back(self, request: Request, write: WriteOptions, asked: DelegationReturn) -> Response:
        locks = [OwnLock(one.owner, one.type == "write", one.start, one.stop) for one in asked.locks or ()]
        command = GiveBack(normalize(asked.path), _claim(asked), asked.number, None if asked.locks is None else locks)
        await self.service.proposer.write(command, write)
        return Response(status=204)


def _claim(asked: LockRequest | DelegationRequest) -> Claim:
    return Claim(normalize(asked.lease), asked.token)
