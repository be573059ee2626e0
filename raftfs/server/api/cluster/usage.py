"""``/v1/cluster/usage``: what uses the disk of each member."""

from raftfs import limits
from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import ROOT
from raftfs.models.monitoring import UsageReport
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.service.authorization import require_role


class UsageRoute(RouteGroup):
    @operation(
        "GET /v1/cluster/usage",
        "Get what uses the disk of each member: files, history, snapshots, unfinished uploads and more.",
        text="Requires the `admin` role on `/`, and works without a quorum and on full disks.",
        responses={200: ResponseSpec("The usage of each member.", UsageReport)},
    )
    async def get_usage(self, request: Request) -> Response:
        require_role("admin", ROOT)
        wait_s = min(request.remaining_s() / 2, limits.USAGE_WAIT_S_MAX)
        return json_response(UsageReport(members=await self.service.disk_usage.collect_member_reports(wait_s)))
