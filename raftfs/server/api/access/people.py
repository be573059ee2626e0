"""``/v1/keys`` and ``/v1/people``: a person's own personal keys, and everyone's tokens for administrators."""

import re
from typing import Final

from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import normalize
from raftfs.errors import AlreadyExists, Forbidden, InvalidRequest, NotFound
from raftfs.models import TokenEntry, TokenList
from raftfs.models.sign_in import PersonalKeyRequest
from raftfs.server.api.access.revocation import write_revocation
from raftfs.server.api.access.tokens import created_token_response, token_json
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.new_values import reject_new_mistakes
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import FLAG_SCHEMA, PERSON_SCHEMA
from raftfs.server.service import WriteOptions
from raftfs.server.service.caller import current_caller
from raftfs.server.service.proposals import request_fingerprint
from raftfs.server.state import Reader
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import CreatePersonalKey, Grant, Person, RevokePerson, TokenRevoke
from raftfs.server.state.reads.access import read_personal_tokens

_LABEL: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,49}")
_REVOKE_QUERY: Final = (
    Parameter("shares", "Also revoke the public shares and bucket policies that the person created.", FLAG_SCHEMA),
    Parameter("tokens", "Also revoke the ordinary tokens that the person created as an administrator.", FLAG_SCHEMA),
    Parameter("descendants", "Also revoke all credentials that descend from the person.", FLAG_SCHEMA),
)


class PeopleRoutes(RouteGroup):
    @operation(
        "GET /v1/keys",
        "List your personal keys.",
        text="Requires a session.",
        responses={200: ResponseSpec("The personal keys, oldest first.", TokenList)},
    )
    async def keys(self, request: Request) -> Response:
        return await self._list(request, _signed_in_person(), with_sessions=False)

    @json_write_endpoint(
        "POST /v1/keys",
        "Create a personal key.",
        text="Requires a session of a person, not one that was exchanged for a JWT.",
        body=PersonalKeyRequest,
        responses={201: ResponseSpec("The personal key exists.", TokenEntry)},
        raises=(AlreadyExists, NotFound),
    )
    async def create_key(self, request: Request, write: WriteOptions, body: PersonalKeyRequest) -> Response:
        _signed_in_person()
        if _LABEL.fullmatch(body.label) is None:
            raise InvalidRequest(
                f"invalid label {body.label[:100]!r}: use 1 to 50 characters from A-Z, a-z, 0-9 and . _ @ -, starting "
                "with a letter or a digit"
            )
        # The suffix keeps people from taking a name that an administrator or another person needs.
        request.subject, digest = f"{body.label}-{body.sha256[:8]}", bytes.fromhex(body.sha256)
        command = command_from(
            CreatePersonalKey,
            body,
            name=request.subject,
            grants=[Grant(grant.role, normalize(grant.prefix)) for grant in body.grants or ()],
            digest=digest,
            expires_ms=None if body.expires_s is None else round(body.expires_s * 1000),
        )
        await reject_new_mistakes(self.service, request, write, command)
        await self.service.proposer.write(command, write)
        return created_token_response(self.service, request, body.sha256)

    @json_write_endpoint(
        "DELETE /v1/keys/{name}",
        "Revoke one of your personal keys.",
        text="Requires a session.",
        responses={204: ResponseSpec("The personal key was revoked.")},
        raises=(NotFound,),
    )
    async def revoke_key(self, request: Request, write: WriteOptions) -> Response:
        person, command = _signed_in_person(), TokenRevoke(request.path)
        await self.service.proposer.read_barrier_as_leader(write)
        if await when_cached(self.service.proposer.find_earlier_result, write, request_fingerprint(command)) is None:
            key = self.service.reader.run_query(find_token, name=request.path)
            if key is None or key.is_session or not person.is_same(key.person):
                raise NotFound(f"you have no personal key {request.path!r}")
            await write_revocation(self.service, command, write)
        return Response(status=204)

    @operation(
        "GET /v1/people",
        "List the sessions and personal keys of all people and workloads.",
        query=(Parameter("person", "List only those of this person, given as `PROVIDER:SUB`.", PERSON_SCHEMA),),
        responses={200: ResponseSpec("The personal keys and then the sessions, each oldest first.", TokenList)},
    )
    async def list(self, request: Request) -> Response:
        person = request.query.get("person")
        return await self._list(request, None if person is None else _parse_person(person), with_sessions=True)

    @json_write_endpoint(
        "DELETE /v1/people/{name}",
        "Revoke all sessions, personal keys and share links of a person.",
        text="The name is `PROVIDER:SUB`. Requires `admin:/`. The person can sign in again, unless the provider or the "
        "bindings prevent it.",
        query=_REVOKE_QUERY,
        responses={204: ResponseSpec("The person's tokens were revoked.")},
        raises=(NotFound,),
    )
    async def revoke(self, request: Request, write: WriteOptions) -> Response:
        person, query = _parse_person(request.path), request.query
        command = RevokePerson(
            person.provider, person.subject, query.get("shares"), query.get("tokens"), query.get("descendants")
        )
        await write_revocation(self.service, command, write)
        return Response(status=204)

    async def _list(self, request: Request, person: Person | None, *, with_sessions: bool) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        now_ms = self.service.context.consensus.clocks.time_ms()
        uses = await self.service.token_use.unrecorded_uses()

        def respond(reader: Reader) -> Response:
            with reader.transaction():
                tokens = reader.run_query(read_personal_tokens, person, now_ms, is_session=False)
                tokens += (
                    reader.run_query(read_personal_tokens, person, now_ms, is_session=True) if with_sessions else []
                )
                return json_response({"tokens": [token_json(reader, token, uses) for token in tokens]})

        return await self.service.list_thread.call(respond)


def _signed_in_person() -> Person:
    token = current_caller().record
    if token is None or token.person is None or not token.is_session:
        raise Forbidden("only a session can manage personal keys: sign in with `raftfs login` or in the dashboard")
    return token.person


def _parse_person(text: str) -> Person:
    provider, _, subject = text.partition(":")
    if not provider or not subject:
        raise InvalidRequest(f"{text!r} does not identify a person: use PROVIDER:SUB, not a display name")
    return Person(provider, subject)
