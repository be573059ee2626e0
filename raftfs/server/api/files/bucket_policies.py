"""``/v1/policies``: the bucket policies of the S3 gateway. Each is stored as a public share of its bucket."""

from functools import partial

from raftfs.common import paths
from raftfs.common.http import Request, Response, json_response
from raftfs.common.net.tokens import policy_share_name
from raftfs.compatibility.formats import Since
from raftfs.errors import Forbidden, InvalidRequest, NotFound
from raftfs.models.bucket_policy import PolicyEntry, PolicyRequest, denied_reads, parse_new_policy, parse_rules
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import FRESHNESS_QUERY
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import require_role
from raftfs.server.service.caller import current_caller
from raftfs.server.state import Reader
from raftfs.server.state.commands import BucketPolicy, SetBucketPolicy
from raftfs.server.state.reads.access import read_public_shares_of


class BucketPolicyRoutes(RouteGroup):
    @operation(
        "GET /v1/policies/{name}",
        "Get the policy of an S3 bucket (a top-level directory).",
        text="The document is returned as it was set. `GET /v1/public/{path}` also has the bucket's shares and ACL.",
        query=FRESHNESS_QUERY,
        responses={200: ResponseSpec("The policy, if any.", PolicyEntry)},
    )
    async def get(self, request: Request) -> Response:
        path, now_ms = bucket_path(request), self.service.context.consensus.clocks.time_ms()
        document, _ = await self.service.files.query(
            path,
            parse_read_options(request),
            partial(read_policy_document, path, now_ms),
            needed=("get-settings", "get-policy"),
        )
        return json_response({"document": document})

    @json_write_endpoint(
        "PUT /v1/policies/{name}",
        "Replace the policy of an S3 bucket.",
        text="Requires `publish,get,list` on the bucket. The policy expires no later than your access token, so "
        "one that denies reads needs a token that does not expire.",
        body=PolicyRequest,
        raises=(NotFound,),
        responses={200: ResponseSpec("The policy was set.", PolicyEntry)},
    )
    async def set(self, request: Request, write: WriteOptions, body: PolicyRequest) -> Response:
        path = bucket_path(request)
        require_role("publish", path)
        try:
            access = parse_new_policy(body.document, path[1:])
        except ValueError as error:
            raise InvalidRequest(str(error), outcome="not_applied") from None
        if denied_reads(body.document, path[1:]) is not None:
            self._require_lasting_denial()
        policy = BucketPolicy(body.document, access.readable, access.listable, access.writable)
        try:
            await self._replace(path, policy, write)
        except Forbidden as error:
            # The state machine does not read documents, so it cannot name the statement that grants the most.
            granted = [rule for rule in parse_rules(body.document, path[1:]) if rule.is_allowed]
            if not granted:
                raise
            cause = next((rule for rule in granted if rule.is_write), granted[0])
            raise Forbidden(cause.explain(error.detail), outcome=error.outcome) from None
        return json_response({"document": body.document})

    @json_write_endpoint(
        "DELETE /v1/policies/{name}",
        "Delete the policy of an S3 bucket, and revoke the public shares in it, except one of all of it with listing.",
        responses={204: ResponseSpec("The bucket has no policy now.")},
    )
    async def delete(self, request: Request, write: WriteOptions) -> Response:
        await self._replace(bucket_path(request), None, write)
        return Response(status=204)

    def _require_lasting_denial(self) -> None:
        """Reject a ``Deny`` of reads that some member would ignore, or that would lapse by itself."""
        self.service.proposer.require_data_format(Since.DENIED_READS)
        token = current_caller().record
        if token is not None and token.expires_at_ms is not None:
            raise InvalidRequest(
                "a policy expires with the credentials that set it, and its Deny would then expose objects: set it "
                "with a token or key that does not expire",
                outcome="not_applied",
            )

    async def _replace(self, path: str, policy: BucketPolicy | None, write: WriteOptions) -> None:
        await self.service.proposer.write(bucket_policy_command(path, policy), write)


def bucket_policy_command(path: str, policy: BucketPolicy | None) -> SetBucketPolicy:
    creator = current_caller().name
    return SetBucketPolicy(policy_share_name(path), path, policy, creator)


def bucket_path(request: Request) -> str:
    path = paths.normalize(f"/{request.path}")
    if len(paths.components(path)) != 1:
        raise InvalidRequest(f"{request.path!r} is not the name of a top-level directory", outcome="not_applied")
    return path


def read_policy_document(path: str, now_ms: int, reader: Reader) -> str | None:
    shares = reader.run_query(read_public_shares_of, path, now_ms)
    return next((share.policy.document for share in shares if share.policy is not None), None)
