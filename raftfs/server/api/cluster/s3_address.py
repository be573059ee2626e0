"""``/v1/cluster/s3``: where clients reach the S3 gateways.

Gateways are stateless clients of the cluster and are often behind a load balancer, so only the operator knows this.
"""

from raftfs.common.http import Request, Response, json_response
from raftfs.models.buckets import S3Address
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation


class S3AddressRoute(RouteGroup):
    @operation(
        "GET /v1/cluster/s3",
        "Get the URL and region of the S3 gateways, as configured on the responding node.",
        responses={200: ResponseSpec("The URL and region.", S3Address)},
    )
    async def get(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        config = self.service.context.config
        return json_response(S3Address(url=config.s3_url, region=config.s3_region))
