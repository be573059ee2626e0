"""Routes for membership changes and leadership transfer. They are writes, so the leader executes them."""

from raftfs.common.http import Request, Response, json_response
from raftfs.errors import Conflict, InvalidRequest, NotFound
from raftfs.models import Member, MemberRequest, MoveMemberRequest, NewLeader, TransferRequest
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup
from raftfs.server.api.protocol.parameters import FORCE
from raftfs.server.service import WriteOptions


class MemberRoutes(RouteGroup):
    @json_write_endpoint(
        "POST /v1/cluster/members",
        "Add a member, which becomes a voter once it has caught up.",
        headers=(),
        body=MemberRequest,
        raises=(Conflict,),
        responses={
            201: ResponseSpec("The member was added.", Member),
            200: ResponseSpec("The member already exists.", Member),
        },
    )
    async def add(self, request: Request, write: WriteOptions, body: MemberRequest) -> Response:
        request.subject = body.id
        new = await self.service.members.add(body.id, body.peer, body.url, timeout_s=request.remaining_s())
        return await self._member_response(body.id, status=201 if new else 200)

    @json_write_endpoint(
        "DELETE /v1/cluster/members/{id}",
        "Remove a member.",
        headers=(),
        query=(FORCE, Parameter("uuid", "Remove the member only if its data directory has this UUID.")),
        responses={204: ResponseSpec("The member was removed.")},
        raises=(NotFound, Conflict),
    )
    async def remove(self, request: Request, write: WriteOptions) -> Response:
        force, uuid = request.query.get("force"), request.query.get("uuid")
        await self.service.members.remove(request.path, uuid=uuid, force=force, timeout_s=request.remaining_s())
        return Response(status=204)

    @json_write_endpoint(
        "POST /v1/cluster/members/{id}/replace",
        "Replace a failed member with a node that has an empty data directory.",
        headers=(),
        query=(FORCE,),
        body=MoveMemberRequest,
        responses={200: ResponseSpec("The new member.", Member)},
        raises=(NotFound, Conflict),
    )
    async def replace(self, request: Request, write: WriteOptions, body: MoveMemberRequest) -> Response:
        await self.service.members.replace(
            request.path,
            body.peer,
            body.url,
            uuid=body.uuid,
            force=request.query.get("force"),
            timeout_s=request.remaining_s(),
        )
        return await self._member_response(request.path, status=200)

    @json_write_endpoint(
        "POST /v1/cluster/members/{id}/move",
        "Change a member's addresses, keeping its data.",
        headers=(),
        body=MoveMemberRequest,
        responses={200: ResponseSpec("The updated member.", Member)},
        raises=(NotFound, Conflict),
    )
    async def move(self, request: Request, write: WriteOptions, body: MoveMemberRequest) -> Response:
        await self.service.members.move(
            request.path, body.peer, body.url, uuid=body.uuid, timeout_s=request.remaining_s()
        )
        return await self._member_response(request.path, status=200)

    @json_write_endpoint(
        "POST /v1/cluster/leader",
        "Transfer leadership to another member.",
        headers=(),
        body=TransferRequest,
        responses={200: ResponseSpec("The new leader.", NewLeader)},
        raises=(NotFound, Conflict),
    )
    async def transfer_leadership(self, request: Request, write: WriteOptions, body: TransferRequest) -> Response:
        request.subject = body.to or ""
        await self.service.members.transfer_leadership(body.to, timeout_s=request.remaining_s())
        return json_response({"leader": self.service.cluster.leader})

    async def _member_response(self, name: str, *, status: int) -> Response:
        members = (await self.service.cluster.status()).members
        found = next((member for member in members if member.id == name), None)
        if found is None:
            raise InvalidRequest(f"{name} was removed while the request was in progress", outcome="applied")
        return json_response(found, status=status)
