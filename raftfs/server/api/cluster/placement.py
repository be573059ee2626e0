"""``/v1/cluster/placement``: reports and changes which members hold the chunks of large files."""

from __future__ import annotations

from typing import Final

from raftfs import limits
from raftfs.errors import Conflict, PreconditionFailed
from raftfs.http import Request, Response, json_response
from raftfs.models import PlacementReport, PlacementRequest
from raftfs.server.api.protocol.json_writes import change
from raftfs.server.api.protocol.operations import Answer, Parameter, Routes, operation
from raftfs.server.api.protocol.parameters import FLAG, whole
from raftfs.server.service import WriteOptions
from raftfs.server.service.cluster.placement_control import Wish

_PLAN: Final = Parameter("plan", "Plan a rebalancing for the current members and disks.", FLAG)
_COPIES: Final = Parameter(
    "copies",
    "Plan for this replication factor for large files; 0 keeps a replica on every member.",
    whole(0, limits.MEMBERS_MAX),
)
_WITHOUT: Final = Parameter("without", "Plan to drain these members (comma-separated IDs) so that they can be removed.")
_WITH: Final = Parameter("with_members", "Plan to stop draining these members (comma-separated IDs).")


class PlacementRoutes(Routes):
    @operation(
        "GET /v1/cluster/placement",
        "Get the placement of large files on the members, and the cluster's capacity.",
        text="With `plan`, `copies` or `without`, the response also shows how much data the change would move and the "
        "resulting capacity. Nothing is changed.",
        query=(_PLAN, _COPIES, _WITHOUT, _WITH),
        answers={200: Answer("The placement, as seen by the responding node.", "PlacementReport")},
        refuses=(Conflict,),
    )
    async def show(self, request: Request) -> Response:
        copies, without = request.query.get("copies"), request.query.get("without")
        kept = _names(request.query.get("with_members") or "")
        if not (request.query.get("plan") or copies is not None or without is not None or kept):
            return json_response(await self.service.placing.report())
        members = None if without is None else _names(without)
        return json_response(await self.service.placing.report(Wish(copies, members, kept)))

    @change(
        "POST /v1/cluster/placement",
        "Change the replication factor, drain members, or rebalance large files.",
        headers=(),
        text="Each member then fetches the chunks that are assigned to it, and evicts its surplus replicas once the "
        "other members have them.",
        body=PlacementRequest,
        refuses=(Conflict, PreconditionFailed),
        answers={200: Answer("The previous placement, with the new placement as its `plan`.", PlacementReport)},
    )
    async def place(self, request: Request, write: WriteOptions, asked: PlacementRequest) -> Response:
        wish = Wish(asked.copies, asked.without, asked.with_members or ())
        return json_response(await self.service.placing.place(wish, asked.number, timeout_s=write.timeout_s))


def _names(text: str) -> list[str]:
    return [name for name in text.split(",") if name]
