"""``/v1/cluster/cors``: the origins whose pages may use this API, and S3 buckets without CORS rules."""

from raftfs.common.http import Request, Response, json_response
from raftfs.models import CorsOrigins, CorsRequest
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.new_values import reject_new_mistakes
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.service import WriteOptions
from raftfs.server.state.commands import SetCorsOrigins
from raftfs.server.state.reads.access import read_cors_origins


class CorsRoutes(RouteGroup):
    @operation(
        "GET /v1/cluster/cors",
        "Get the allowed CORS origins.",
        responses={200: ResponseSpec("The origins; none if the default is off.", CorsOrigins)},
    )
    async def get(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        return json_response({"origins": self.service.reader.run_query(read_cors_origins)})

    @json_write_endpoint(
        "PUT /v1/cluster/cors",
        "Set the origins whose pages may use this API, and S3 buckets without CORS rules.",
        text="Requires the `admin` role on `/`.",
        body=CorsRequest,
        responses={200: ResponseSpec("The origins were set.", CorsOrigins)},
    )
    async def set(self, request: Request, write: WriteOptions, body: CorsRequest) -> Response:
        command = SetCorsOrigins(body.origins)
        await reject_new_mistakes(self.service, request, write, command)
        await self.service.proposer.write(command, write)
        return json_response({"origins": body.origins})
