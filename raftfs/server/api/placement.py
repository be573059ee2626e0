"""The routes for the placement of large contents: which members hold them, and how much the cluster can hold."""

from __future__ import annotations

from typing import Final

from raftfs import limits
from raftfs.errors import Conflict, PreconditionFailed
from raftfs.http import Request, Response, json_response
from raftfs.models import PlacementReport, PlacementRequest
from raftfs.server.api.changes import change
from raftfs.server.api.operations import Answer, Parameter, Routes, operation
from raftfs.server.api.parameters import FLAG, whole
from raftfs.server.service import WriteOptions
from raftfs.server.service.placing import Wish

_PLAN: Final = Parameter("plan", "Plan with the members and disks as they are now.", FLAG)
_COPIES: Final = Parameter(
    "copies", "Plan for so many copies of each large content; 0: one on every member.", whole(0, limits.MEMBERS_MAX)
)
_WITHOUT: Final = Parameter("without", "Plan without these members, which are to be removed: their ids, with commas.")
_WITH: Final = Parameter("with_members", "Plan with these members, which are draining now: their ids, with commas.")


class PlacementRoutes(Routes):
    @operation(
        "GET /v1/cluster/placement", "Show which members hold large contents, and how much the cluster can hold.",
        text="With `plan`, `copies` or `without`, the answer says what a change would move, and the capacity after it.",
        query=(_PLAN, _COPIES, _WITHOUT, _WITH),
        answers={200: Answer("As the node that answers sees it.", "PlacementReport")},
        refuses=(Conflict,),
    )  # fmt: skip
    async def show(self, request: Request) -> Response:
        copies, without = request.query.get("copies"), request.query.get("without")
        kept = _names(request.query.get("with_members") or "")
        if not (request.query.get("plan") or copies is not None or without is not None or kept):
            return json_response(await self.service.placing.report())
        members = None if without is None else _names(without)
        return json_response(await self.service.placing.report(Wish(copies, members, kept)))

    @change(
        "POST /v1/cluster/placement", "Change on which members large contents lie.", headers=(),
        text="The members then fetch what they should have, and give up the rest when the others have it.",
        body=PlacementRequest, refuses=(Conflict, PreconditionFailed),
        answers={200: Answer("What was there before, and as its plan what holds from now on.", PlacementReport)},
    )  # fmt: skip
    async def place(self, request: Request, write: WriteOptions, asked: PlacementRequest) -> Response:
        wish = Wish(asked.copies, asked.without, asked.with_members or ())
        return json_response(await self.service.placing.place(wish, asked.number, timeout_s=write.timeout_s))


def _names(text: str) -> list[str]:
    return [name for name in text.split(",") if name]
