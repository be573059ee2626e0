"""Routes for cluster status, scrubbing, health checks, metrics and the dashboard."""

from typing import Final

from raftfs import models
from raftfs.common.http import HttpMetrics, Request, Response, header_names, json_response
from raftfs.common.http.response import health_response
from raftfs.common.net.machine import is_local_connection, kernel_id
from raftfs.common.outgoing.liveness import LivenessProber
from raftfs.common.paths import ROOT
from raftfs.server.api.cluster.metrics import NodeMetrics
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import FLAG_SCHEMA, FORWARD, REVISION
from raftfs.server.dashboard.routes import page_response
from raftfs.server.service.authorization import has_role
from raftfs.server.service.caller import current_caller
from raftfs.server.service.service import Service

_VERBOSE: Final = Parameter("verbose", "Show the result of each check on its own line.", FLAG_SCHEMA)
_COMPLETE: Final = Parameter(
    "complete",
    "Also require that the node is a voter and has all its data, so that another member can be stopped. This has no "
    "effect on a frontend.",
    FLAG_SCHEMA,
)
_HEALTH_RESPONSES: Final = {
    200: ResponseSpec("All checks passed.", "text/plain"),
    503: ResponseSpec("A check failed; the response body gives the reason.", "text/plain"),
}
_HIDDEN_DAMAGE: Final = "corrupt data (its location is shown only to readers of the whole tree)"


def _without_locations(report: models.ScrubReport) -> models.ScrubReport:
    damages = [models.Damage(what=_HIDDEN_DAMAGE, repaired_from=one.repaired_from) for one in report.damages]
    return report.model_copy(update={"damages": damages})


class ClusterRoutes(RouteGroup):
    """Routes that report this node's view of the cluster. They work without a quorum."""

    def __init__(self, service: Service, metrics: HttpMetrics, liveness: LivenessProber) -> None:
        super().__init__(service)
        self._liveness = liveness  # probes the leader for the writes that this node forwards
        self._metrics, self._node_metrics = metrics, NodeMetrics(service)
        metrics.registry.register(self._node_metrics)

    @operation(
        "GET /v1/cluster",
        "Get the cluster status: members, leader, quorum and each member's replication progress.",
        responses={
            200: ResponseSpec("The cluster status, as seen by the responding node.", models.ClusterStatus, (REVISION,))
        },
    )
    async def status(self, request: Request) -> Response:
        status = await self.service.cluster.status(with_readers=has_role("reader", ROOT))
        return json_response(status, headers={header_names.REVISION: str(status.revision)})

    @operation(
        "GET /v1/cluster/leader",
        "Get the leader known to this node, without contacting other members.",
        responses={200: ResponseSpec("The leader and the members known to this node.", models.LeaderStatus)},
    )
    async def leader(self, request: Request) -> Response:
        cluster = self.service.cluster
        body = {
            "cluster_id": cluster.cluster_id,
            "identity": cluster.identity,
            "leader": cluster.leader,
            "term": self.service.context.consensus.status().term,
            "node": cluster.node_id,
            "members": cluster.members,
        }
        if request.hop_count() == 0:  # otherwise the sender would take its frontend for this node
            body["is_local"] = is_local_connection(request.peer.address, request.peer.server_address)
            body["kernel_id"] = kernel_id()
            body["serves_downloads"] = cluster.serves_downloads
        return json_response(body)

    @operation(
        "GET /v1/cluster/members",
        "List the cluster members.",
        responses={200: ResponseSpec("The list of members.", models.MemberList, (REVISION,))},
    )
    async def members(self, request: Request) -> Response:
        status = await self.service.cluster.status()
        return json_response({"members": status.members}, headers={header_names.REVISION: str(status.revision)})

    @operation(
        "GET /v1/cluster/scrub",
        "Get the results of scrubbing (checking stored data for corruption) on each member.",
        text="Without `reader:/`, the reports do not say what is corrupt, because that may name any file.",
        query=(FORWARD,),
        responses={200: ResponseSpec("The scrub report of each member.", models.ScrubReports)},
    )
    @operation(
        "POST /v1/cluster/scrub",
        "Start a full scrub on every member now.",
        query=(FORWARD,),
        responses={
            200: ResponseSpec(
                "Scrubbing has started. The body contains the scrub report of each member.", models.ScrubReports
            )
        },
    )
    async def scrub(self, request: Request) -> Response:
        found = await self.service.scrub.collect_member_reports(start=request.write)
        if not has_role("reader", ROOT):
            found = list(map(_without_locations, found))
        return json_response({"members": found})

    @operation(
        "GET /livez",
        "Check whether the process is responding (liveness probe).",
        query=(_VERBOSE,),
        responses=_HEALTH_RESPONSES,
    )
    async def livez(self, request: Request) -> Response:
        return health_response([("process", True, "the process is responding")], verbose=request.query.get("verbose"))

    @operation(
        "GET /readyz",
        "Check whether the node can serve requests (readiness probe).",
        query=(_VERBOSE, _COMPLETE),
        responses=_HEALTH_RESPONSES,
    )
    async def readyz(self, request: Request) -> Response:
        transferring = (
            self.service.replicas.waits.is_awaiting_active_transfer or self._liveness.is_any_server_transferring
        )
        cluster = self.service.cluster
        checks = await cluster.completeness_checks() if request.query.get("complete") else cluster.readiness_checks()
        return health_response(checks, verbose=request.query.get("verbose"), transferring=transferring)

    @operation(
        "GET /metrics",
        "Get metrics in the Prometheus text format.",
        responses={200: ResponseSpec("All metrics.", "text/plain")},
    )
    async def metrics(self, request: Request) -> Response:
        self._node_metrics.status = await self.service.cluster.status()
        # A token without grants is for monitoring, and only an administrator of the whole tree can create one.
        caller = current_caller()
        self._node_metrics.shows_standbys = not caller.grants or caller.has_role("reader", ROOT)
        return self._metrics.scrape_response(request.headers.get("Accept", ""))

    @operation("GET /", "Open the web dashboard.", responses={200: ResponseSpec("HTML.", "text/html")})
    async def dashboard(self, request: Request) -> Response:
        return page_response(request)
