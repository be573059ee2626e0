"""``/v1/tokens`` and ``/v1/whoami``: manages tokens and client certificates, and reports the caller's permissions."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftfs.common.http import Request, Response, header_names, json_response
from raftfs.common.net.tokens import digest_of, s3_token
from raftfs.common.paths import ROOT, normalize
from raftfs.common.protocol.headers import CHECKS_ACTIONS
from raftfs.common.redaction import RedactedDict, redact
from raftfs.errors import AlreadyExists, NotFound, PreconditionFailed
from raftfs.models import S3Secret, TokenEntry, TokenList, TokenRequest, Whoami
from raftfs.models.temporary_keys import TemporaryKeyRequest
from raftfs.server.api.access.revocation import require_replacement_ends_links, write_revocation
from raftfs.server.api.access.s3_keys import restriction_of
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.new_values import reject_new_mistakes
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import FLAG_SCHEMA
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import person_id, require_role, revocable_tokens
from raftfs.server.service.caller import current_caller
from raftfs.server.service.service import Service
from raftfs.server.service.token_use import last_use_ms
from raftfs.server.state import Reader
from raftfs.server.state.access.ancestors import person_ancestor_id, without_importers
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import Ancestor, Code, CreateDependentKey, Grant, Token, TokenCreate, TokenRevoke
from raftfs.server.state.reads.access import read_s3_secret

_REVOKE_SHARES: Final = Parameter(
    "shares",
    "Also revoke the public shares and bucket policies that the token created, atomically. If no token has this name "
    "any longer, revoke the shares of all tokens that previously had it.",
    FLAG_SCHEMA,
)
_REVOKE_DESCENDANTS: Final = Parameter(
    "descendants",
    "Also revoke the tokens, keys, shares and bindings that any token with this name created, directly or through "
    "others, as far as you are permitted to revoke them. This is atomic, and works after the token was revoked, too.",
    FLAG_SCHEMA,
)
_DISABLED: Final = Parameter("disabled", "Also find keys that are disabled or have expired.", FLAG_SCHEMA)
_TEMPORARY_NAME_DIGITS: Final = 20


class TokenRoutes(RouteGroup):
    """Routes for tokens. Clients send only a new token's SHA-256, so it is never logged or lost with a response."""

    @operation(
        "GET /v1/tokens",
        "List the access tokens that you are permitted to revoke.",
        responses={200: ResponseSpec("The tokens, sorted by name.", TokenList)},
        query=(
            Parameter(
                "hashes",
                "Include the SHA-256 hash of each token, for replication to a standby cluster. Requires `admin:/`.",
                FLAG_SCHEMA,
            ),
        ),
    )
    async def list(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        with_hashes = request.query.get("hashes")
        if with_hashes:
            require_role("admin", ROOT)
        uses = {} if with_hashes else await self.service.token_use.unrecorded_uses()

        def respond(reader: Reader) -> Response:
            entries = []
            with reader.transaction():
                for token in revocable_tokens(reader):
                    if with_hashes and token.has_changing_grants:
                        continue  # a copy by its hash would be a token with fixed grants
                    entry = token_json(reader, token, uses)
                    if with_hashes:
                        entry["sha256"] = token.digest and token.digest.hex()
                    entries.append(entry)
            return json_response({"tokens": entries})

        return await self.service.list_thread.call(respond)

    @operation(
        "GET /v1/whoami",
        "Get the caller's name and permissions.",
        responses={200: ResponseSpec("The caller's name and permissions.", Whoami)},
    )
    async def whoami(self, request: Request) -> Response:
        caller = current_caller()
        if caller.record is not None and caller.record.has_changing_grants:
            await self.service.access.require_valid_caller(request.remaining_s())
        request.grants_digest = caller.grants_digest()
        name = None if caller.is_trusted else caller.name
        found: dict[str, Any] = {"name": name, "grants": grants_json(caller.grants)}
        if (token := caller.record) is not None and token.person is not None:
            found |= {"name": token.name, "expires_ms": token.expires_at_ms, **_person_json(token)}
        return json_response(found)

    @json_write_endpoint(
        "POST /v1/tokens",
        "Create an access token, or grant permissions to a client certificate.",
        text="To create or revoke a token, you need the `admin` role on every path on which the token has permissions. "
        "The new token expires no later than yours, and shares your rate limit, unless yours is an issuer.",
        body=TokenRequest,
        raises=(AlreadyExists, NotFound, PreconditionFailed),
        responses={
            201: ResponseSpec("The token was created.", TokenEntry),
            200: ResponseSpec("The token already exists.", TokenEntry),
        },
    )
    async def create(self, request: Request, write: WriteOptions, body: TokenRequest) -> Response:
        request.subject = body.name
        request.permission_changes = {"grants": [f"{grant.role}:{grant.prefix}" for grant in body.grants]}
        digest = None if body.sha256 is None else bytes.fromhex(body.sha256)
        chosen_digest = None if body.s3_secret is None else _chosen_key_digest(body.name, body.s3_secret)
        is_secret_chosen = chosen_digest is not None and digest in (None, chosen_digest)
        command = command_from(
            TokenCreate,
            body,
            grants=[Grant(grant.role, normalize(grant.prefix)) for grant in body.grants],
            digest=chosen_digest if is_secret_chosen else digest,
            expires_ms=None if body.expires_s is None else round(body.expires_s * 1000),
            is_secret_chosen=is_secret_chosen,
            replace=bool(body.replace or body.rotate),
            is_issuer=bool(body.issuer),
            is_rotation=bool(body.rotate),
        )
        await reject_new_mistakes(self.service, request, write, command)
        await require_replacement_ends_links(self.service, command, write)
        result = await self.service.proposer.write(command, write)
        found = self.service.reader.run_query(find_token, name=body.name)
        if found is None:
            raise NotFound(f"{body.name} was revoked while the request was in progress", outcome="applied")
        return json_response(token_json(self.service.reader, found), status=201 if result.code is Code.CREATED else 200)

    @json_write_endpoint(
        "POST /v1/temporary-keys",
        "Create a temporary S3 key that acts as your token.",
        text="It never exceeds your token's current permissions, and ends with your token at the latest. Root tokens, "
        "sessions, service accounts and temporary keys cannot create one.",
        body=TemporaryKeyRequest,
        raises=(AlreadyExists, NotFound),
        responses={201: ResponseSpec("The key exists. Its name is the access key ID.", TokenEntry)},
    )
    async def create_temporary_key(self, request: Request, write: WriteOptions, body: TemporaryKeyRequest) -> Response:
        digest = digest_of(s3_token(body.s3_secret))
        assert digest is not None
        restriction = None
        if body.grants is not None:
            restriction = [Grant(grant.role, normalize(grant.prefix)) for grant in body.grants]
        command = command_from(
            CreateDependentKey,
            body,
            name=f"temporary_{digest.hex()[:_TEMPORARY_NAME_DIGITS]}",
            digest=digest,
            restriction=restriction,
            expires_ms=round(body.expires_s * 1000),
            is_temporary=True,
        )
        await self.service.proposer.write(command, write)
        return created_token_response(self.service, request, digest.hex())

    @operation(
        "GET /v1/tokens/{name}/s3",
        "Get the secret of an S3 key, which S3 gateways use to verify signatures.",
        headers=(Parameter(CHECKS_ACTIONS, "Must be sent if the key is restricted to actions or by a policy."),),
        responses={200: ResponseSpec("The secret of the S3 key.", S3Secret)},
        raises=(NotFound,),
        query=(_DISABLED,),
    )
    async def s3_secret(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        if request.query.get("disabled"):
            secret = redact(self.service.reader.run_query(read_s3_secret, request.path))
        else:
            secret = redact(self.service.access.s3_secret(request.path))
        if secret is None:
            raise NotFound(f"there is no S3 key {request.path!r}")
        data_format = self.service.reader.applied_position().format
        headers = {header_names.DATA_FORMAT: str(data_format)}
        if current_caller().is_trusted:
            headers[header_names.CHECKS_S3_KEYS] = "true"
        token = self.service.reader.run_query(find_token, name=request.path)
        restriction = None if token is None else restriction_of(token)
        if restriction is not None and CHECKS_ACTIONS not in request.headers:
            # An older gateway would not check the actions that only S3 tells apart.
            raise NotFound(f"the S3 key {request.path!r} has actions or a policy: upgrade the gateway to use it")
        is_chosen = token is not None and token.digest == _chosen_key_digest(token.name, secret)
        found = RedactedDict(secret=str(secret), chosen=is_chosen, restriction=restriction)
        return json_response(found, headers=headers)

    @json_write_endpoint(
        "DELETE /v1/tokens/{name}",
        "Revoke an access token and its share links.",
        text="Requires the `admin` role on every path on which the token has permissions. For a user, or for a key or "
        "session of someone else, it requires `admin:/`.",
        responses={204: ResponseSpec("The token was revoked.")},
        raises=(NotFound,),
        query=(_REVOKE_SHARES, _REVOKE_DESCENDANTS),
    )
    async def revoke(self, request: Request, write: WriteOptions) -> Response:
        """Revoke a token. After the response, it works only for stale reads on lagging nodes."""
        command = TokenRevoke(request.path, request.query.get("shares"), request.query.get("descendants"))
        await write_revocation(self.service, command, write)
        return Response(status=204)


def token_json(reader: Reader, token: Token, unrecorded_uses: Mapping[int, int] | None = None) -> dict[str, Any]:
    found: dict[str, Any] = {
        "name": token.name,
        "type": "certificate" if token.digest is None else "token",
        "grants": grants_json(token.grants),
        "created_ms": token.created_ms,
        "expires_ms": token.expires_at_ms,
        "requests_per_s": token.requests_per_s,
        "s3": reader.run_query(read_s3_secret, token.name) is not None,
        "last_used_ms": last_use_ms(reader, token.id, unrecorded_uses or {}),
    }
    if token.creator is not None:
        found["created_by"] = person_id(token.creator)
    if token.person is not None and not token.is_session:
        found["label"] = token.name.rpartition("-")[0]
    found |= {"issuer": token.is_issuer, "parent": token.parent_name or None}
    found |= {"policies": token.policies, "disabled": token.is_disabled}
    lineage = token.lineage
    if token.person is not None:
        lineage = [*lineage, Ancestor(person_ancestor_id(token.person))]
    return found | lineage_json(lineage) | _person_json(token)


def lineage_json(lineage: Sequence[Ancestor]) -> dict[str, Any]:
    creators = without_importers(lineage)
    importers = [one for one in lineage if one.is_importer]
    return {
        "creator": creators[-1].id if creators else None,
        "imported_by": importers[-1].id if importers else None,
        "ancestors": ancestor_ids(lineage),
    }


def ancestor_ids(lineage: Sequence[Ancestor]) -> list[str]:
    return list(dict.fromkeys(one.id for one in lineage))


def created_token_response(service: Service, request: Request, sha256: str) -> Response:
    """Return the response to a request that has created the session, personal key or temporary key with this hash."""
    if (found := service.reader.run_query(find_token, digest=bytes.fromhex(sha256))) is None:
        raise NotFound("the new token was revoked while the request was in progress", outcome="applied")
    request.subject = found.name
    return json_response(token_json(service.reader, found), status=201)


def _person_json(token: Token) -> dict[str, Any]:
    if token.person is None:
        return {}
    kind = "session" if token.is_session else "personal_key"
    return {"kind": kind, "person": person_id(token.person), "display_name": token.person.name or None}


def _chosen_key_digest(name: str, secret: str) -> bytes | None:
    secret = redact(secret)
    return digest_of(s3_token(secret, name))


def grants_json(grants: Iterable[Grant]) -> list[dict[str, str]]:
    return [{"role": grant.role, "prefix": grant.prefix} for grant in grants]
