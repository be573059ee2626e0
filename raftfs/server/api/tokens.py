"""``/v1/tokens`` and ``/v1/whoami``: tokens and client certificates, and the name and rights of the caller."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from raftfs.errors import AlreadyExists, NotFound
from raftfs.http import Request, Response, json_response
from raftfs.models import S3Secret, TokenEntry, TokenList, TokenRequest, Whoami
from raftfs.paths import ROOT, normalize
from raftfs.server.api.changes import change
from raftfs.server.api.operations import Answer, Parameter, Routes, operation
from raftfs.server.api.parameters import FLAG
from raftfs.server.service import WriteOptions
from raftfs.server.service.access import EVERYTHING, current_caller, require
from raftfs.server.state import Code, Grant, Token, TokenCreate, TokenRevoke

_SHARES: Final = Parameter(
    "shares", "Also revoke the shares that the token created, atomically. If no token has the name any more, revoke "
    "the shares of all tokens that had it.", FLAG,
)  # fmt: skip


class TokenRoutes(Routes):
    """The routes for tokens. Clients make tokens themselves, and send only their SHA-256. So a token cannot be read in
    a log, or get lost with a response."""

    @operation(
        "GET /v1/tokens", "List the tokens that you may revoke.", answers={200: Answer("By name.", TokenList)},
        query=(Parameter("hashes", "Add the SHA-256 of each token, for a second site. Needs `admin:/`.", FLAG),),
    )  # fmt: skip
    async def list(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        tokens = self.service.access.tokens()
        if not request.query.get("hashes"):
            return json_response({"tokens": list(map(self._entry, tokens))})
        require("admin", ROOT)
        return json_response({"tokens": [self._entry(t) | {"sha256": t.digest and t.digest.hex()} for t in tokens]})

    @operation("GET /v1/whoami", "Show your name and your rights.", answers={200: Answer("Name and rights.", Whoami)})
    async def whoami(self, request: Request) -> Response:
        caller = current_caller()
        name, grants = (None, EVERYTHING) if caller is None else (caller.name, caller.grants)
        return json_response({"name": name, "grants": _grants(grants)})

    @change(
        "POST /v1/tokens", "Create a token, or give rights to a client certificate.",
        text="To create or revoke a token, you must be `admin` at each path where it has rights.",
        body=TokenRequest, refuses=(AlreadyExists, NotFound),
        answers={201: Answer("It was created.", TokenEntry), 200: Answer("It existed already.", TokenEntry)},
    )  # fmt: skip
    async def create(self, request: Request, write: WriteOptions, asked: TokenRequest) -> Response:
        request.subject = asked.name
        command = TokenCreate(
            asked.name,
            [Grant(grant.role, normalize(grant.prefix)) for grant in asked.grants],
            digest=None if asked.sha256 is None else bytes.fromhex(asked.sha256),
            expires_ms=None if asked.expires_s is None else round(asked.expires_s * 1000),
            requests_per_s=asked.requests_per_s,
            s3_secret=asked.s3_secret,
        )
        result = await self.service.proposer.write(command, write)
        found = self.service.reader.token(name=asked.name)
        if found is None:
            raise NotFound(f"{asked.name} was revoked meanwhile", outcome="applied")
        return json_response(self._entry(found), status=201 if result.code is Code.CREATED else 200)

    @operation(
        "GET /v1/tokens/{name}/s3", "Return the secret with which an S3 client signs, for S3 endpoints.",
        answers={200: Answer("The secret of the key.", S3Secret)}, refuses=(NotFound,),
    )  # fmt: skip
    async def s3_secret(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        secret = self.service.access.s3_secret(request.path)
        if secret is None:
            raise NotFound(f"there is no S3 key {request.path!r}")
        return json_response({"secret": secret})

    @change(
        "DELETE /v1/tokens/{name}", "Revoke a token.", answers={204: Answer("It was revoked.")}, refuses=(NotFound,),
        query=(_SHARES,),
    )  # fmt: skip
    async def revoke(self, request: Request, write: WriteOptions) -> Response:
        """Revoke a token. After the response, the token is worth nothing, except for stale reads on nodes that have not
        applied this yet."""
        await self.service.proposer.write(TokenRevoke(request.path, request.query.get("shares")), write)
        return Response(status=204)

    def _entry(self, token: Token) -> dict[str, Any]:
        """Return the JSON fields of ``raftfs.models.TokenEntry``."""
        return {
            "name": token.name, "type": "certificate" if token.digest is None else "token",
            "grants": _grants(token.grants), "created_ms": token.created_ms, "expires_ms": token.expires_at_ms,
            "requests_per_s": token.requests_per_s, "s3": self.service.reader.s3_secret(token.name) is not None,
        }  # fmt: skip


def _grants(grants: Iterable[Grant]) -> list[dict[str, str]]:
    return [{"role": grant.role, "prefix": grant.prefix} for grant in grants]
