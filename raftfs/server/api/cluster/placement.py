"""``/v1/cluster/placement``: reports and changes which members hold the chunks of large files."""

from typing import Final

from raftfs import limits
from raftfs.common.http import Request, Response, json_response
from raftfs.errors import Conflict, PreconditionFailed
from raftfs.models import PlacementReport, PlacementRequest
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import FLAG_SCHEMA, int_schema
from raftfs.server.service import WriteOptions
from raftfs.server.service.cluster.placement_control import PlacementChange

_PLAN: Final = Parameter("plan", "Plan a rebalancing for the current members and disks.", FLAG_SCHEMA)
_REPLICATION_FACTOR: Final = Parameter(
    "copies",
    "Plan for this replication factor for large files; 0 keeps a replica on every member.",
    int_schema(0, limits.MEMBERS_MAX),
)
_DRAIN_MEMBERS: Final = Parameter(
    "without", "Plan to drain these members (comma-separated IDs) so that they can be removed."
)
_UNDRAIN_MEMBERS: Final = Parameter("with_members", "Plan to stop draining these members (comma-separated IDs).")
_WITNESS: Final = Parameter("witness", "Plan with this member as the witness; an empty value plans without a witness.")


class PlacementRoutes(RouteGroup):
    @operation(
        "GET /v1/cluster/placement",
        "Get the placement of large files on the members, and the cluster's capacity.",
        text="With `plan`, `copies`, `without` or `witness`, the response also shows how much data the change would "
        "move and the resulting capacity. Nothing is changed.",
        query=(_PLAN, _REPLICATION_FACTOR, _DRAIN_MEMBERS, _UNDRAIN_MEMBERS, _WITNESS),
        responses={200: ResponseSpec("The placement, as seen by the responding node.", PlacementReport)},
        raises=(Conflict,),
    )
    async def get_placement(self, request: Request) -> Response:
        copies, without = request.query.get("copies"), request.query.get("without")
        undrain = _split_member_ids(request.query.get("with_members") or "")
        members = None if without is None else _split_member_ids(without)
        desired = PlacementChange(copies, members, undrain or (), request.query.get("witness"))
        is_plan = request.query.get("plan") or desired != PlacementChange()
        return json_response(await self.service.placement_control.report(desired if is_plan else None))

    @json_write_endpoint(
        "POST /v1/cluster/placement",
        "Change the replication factor or the witness, drain members, or rebalance large files.",
        headers=(),
        text="Each member then fetches the chunks that are assigned to it, and evicts its surplus replicas once the "
        "other members have them.",
        body=PlacementRequest,
        raises=(Conflict, PreconditionFailed),
        responses={200: ResponseSpec("The previous placement, with the new placement as its `plan`.", PlacementReport)},
    )
    async def change_placement(self, request: Request, write: WriteOptions, body: PlacementRequest) -> Response:
        desired = PlacementChange(body.copies, body.without, body.with_members or (), body.witness)
        return json_response(
            await self.service.placement_control.apply(desired, body.number, timeout_s=write.timeout_s)
        )


def _split_member_ids(text: str) -> list[str]:
    return [name for name in text.split(",") if name]
