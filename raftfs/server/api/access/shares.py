"""``/v1/shares``: manages share links and public paths, which can be read without a token."""

from functools import partial
from typing import Any

from raftfs import limits
from raftfs.common.http import Request, Response, json_response
from raftfs.common.net.tokens import public_share_name, share_name
from raftfs.common.paths import normalize
from raftfs.common.redaction import Secret
from raftfs.common.thread_pool import to_thread
from raftfs.errors import AlreadyExists, NotFound, PreconditionFailed
from raftfs.models import ShareEntry, ShareList, ShareRequest
from raftfs.server.api.access.passwords import hash_password
from raftfs.server.api.access.tokens import ancestor_ids
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import require_role, revocable_shares
from raftfs.server.service.caller import current_caller
from raftfs.server.state.commands import Code, Share, ShareCreate, ShareRevoke
from raftfs.server.state.reads.access import read_share


class ShareRoutes(RouteGroup):
    """Routes for shares. As with tokens, the client generates a link's secret and sends only its SHA-256 digest."""

    @operation(
        "GET /v1/shares",
        "List the shares that you are permitted to revoke.",
        responses={200: ResponseSpec("The shares, sorted by path.", ShareList)},
        query=(
            Parameter(
                "token",
                "List only the shares that `DELETE /v1/tokens/{name}?shares` would revoke for the token with this "
                "name.",
            ),
        ),
    )
    async def list(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        now_ms = self.service.context.consensus.clocks.time_ms()
        shares = await self.service.list_thread.call(partial(revocable_shares, request.query.get("token"), now_ms))
        return json_response({"shares": [_share_json(share) for share in shares]})

    @json_write_endpoint(
        "POST /v1/shares",
        "Create a share link for a file or directory, or make it publicly readable.",
        text="Requires `publish,get,list` on the path. The link is `/s/SECRET`, where the secret is 32 random bytes "
        "that the client generates and encodes in base64url. The share expires no later than your access token.",
        body=ShareRequest,
        raises=(AlreadyExists, NotFound, PreconditionFailed),
        responses={
            201: ResponseSpec("The share was created.", ShareEntry),
            200: ResponseSpec("The share already exists.", ShareEntry),
        },
    )
    async def create(self, request: Request, write: WriteOptions, body: ShareRequest) -> Response:
        path, caller, expires_s = normalize(body.path), current_caller(), body.expires_s
        digest = None if body.sha256 is None else bytes.fromhex(body.sha256)
        if digest is not None and expires_s is None:
            expires_s = limits.SHARE_S_DEFAULT
        name = public_share_name(path) if digest is None else share_name(digest)
        request.subject = name
        require_role("publish", path)  # before the slow password hashing
        password = None
        if body.password is not None and digest is not None:
            password = await to_thread(hash_password, Secret(body.password), digest)
        command = command_from(
            ShareCreate,
            body,
            name=name,
            path=path,
            digest=digest,
            password=password,
            expires_ms=None if expires_s is None else max(1, round(expires_s * 1000)),
            creator=caller.name,
            lists=body.listing is not False,
        )
        result = await self.service.proposer.write(command, write)
        found = self.service.reader.run_query(read_share, name=name)
        if found is None:
            raise NotFound(f"the share of {path} was revoked while the request was in progress", outcome="applied")
        return json_response(_share_json(found), status=201 if result.code is Code.CREATED else 200)

    @json_write_endpoint(
        "DELETE /v1/shares/{name}",
        "Revoke a share.",
        responses={204: ResponseSpec("The share was revoked.")},
        raises=(NotFound,),
        text="The share stops working immediately.",
    )
    async def revoke(self, request: Request, write: WriteOptions) -> Response:
        await self.service.proposer.write(ShareRevoke(request.path), write)
        return Response(status=204)


def _share_json(share: Share) -> dict[str, Any]:
    return {
        "name": share.name,
        "path": share.path,
        "type": "public" if share.digest is None else "link",
        "maker": share.creator or None,
        "created_ms": share.created_ms,
        "expires_ms": share.expires_at_ms,
        "password": share.password is not None,
        "listing": share.lists,
        "policy": share.policy is not None,
        "ancestors": ancestor_ids(share.lineage),
    }
