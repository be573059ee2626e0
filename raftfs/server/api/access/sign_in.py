"""``/v1/providers`` and ``/v1/session``: signing in with an identity provider, and signing out."""

from functools import cached_property
from typing import Any, Final

from raftfs import limits
from raftfs.common.http import Request, Response, json_response, problem_response
from raftfs.common.http.rate_limits import AddressRateLimiter
from raftfs.errors import (
    AlreadyExists,
    AuthorizationPending,
    Forbidden,
    InvalidJwt,
    InvalidRequest,
    JwtExpired,
    NoBinding,
    NotFound,
    ProviderUnavailable,
    SignInFailed,
)
from raftfs.models import TokenEntry
from raftfs.models.sign_in import DeviceAuthorization, ProviderDetails, ProviderList, RejectedSignInList, SignInRequest
from raftfs.server.api.access.tokens import created_token_response
from raftfs.server.api.protocol.json_writes import check_no_body, json_write_endpoint
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_lease_claim
from raftfs.server.service import WriteOptions
from raftfs.server.service.caller import NODE, CallerScope, current_caller
from raftfs.server.service.sign_in.sessions import provider_deadline
from raftfs.server.state.commands import TokenRevoke
lazy from raftfs.config import ProviderConfig

SIGN_IN_REQUESTS_PER_S_MAX: Final = 20  # for one IP address

_FLOW_ERRORS: Final = (NotFound, ProviderUnavailable, SignInFailed)


class SignInRoutes(RouteGroup):
    @cached_property
    def _rate_limiter(self) -> AddressRateLimiter:
        """For requests that reach a provider, so that one client cannot use up the provider's rate limit."""
        return AddressRateLimiter(SIGN_IN_REQUESTS_PER_S_MAX)

    @operation(
        "GET /v1/providers",
        "List the identity providers.",
        text="No provider is contacted.",
        responses={200: ResponseSpec("The identity providers of this node.", ProviderList)},
    )
    async def providers(self, request: Request) -> Response:
        found = self.service.sign_in.providers.values()
        return json_response({"providers": [_provider_json(one.config) for one in found]})

    @operation(
        "GET /v1/providers/{name}",
        "Get the sign-in flows that an identity provider supports.",
        responses={200: ResponseSpec("The identity provider.", ProviderDetails)},
        raises=(NotFound, ProviderUnavailable),
    )
    async def provider(self, request: Request) -> Response:
        provider = self.service.sign_in.provider(request.path)
        async with provider_deadline(provider, request.remaining_s()):
            metadata = (await provider.discover(allow_stale=False)).metadata
        is_for_people = provider.config.client_id is not None
        has_device_flow = provider.config.device_flow and metadata.device_authorization_endpoint is not None
        flows = {
            "authorization_endpoint": metadata.authorization_endpoint if is_for_people else None,
            "device_flow": is_for_people and has_device_flow,
        }
        return json_response(_provider_json(provider.config) | flows)

    @operation(
        "POST /v1/providers/{name}/device",
        "Start a device authorization flow.",
        responses={200: ResponseSpec("The flow has started.", DeviceAuthorization)},
        raises=_FLOW_ERRORS,
    )
    async def device(self, request: Request) -> Response:
        check_no_body(request)
        provider = self.service.sign_in.provider(request.path, for_people=True)
        self._rate_limiter.count(request.client.address)
        async with provider_deadline(provider, request.remaining_s()):
            return json_response((await provider.start_device_flow()).model_dump())

    @json_write_endpoint(
        "POST /v1/session",
        "Sign in: exchange an authorization code, a device code or a JWT for a session.",
        text="The session gets the permissions of all bindings that match. Repeat a request with the same `sha256` to "
        "retry it. The client must check the `state` of an authorization code flow itself.",
        body=SignInRequest,
        bytes_max=4 * limits.JWT_BYTES_MAX,
        headers=(),
        responses={201: ResponseSpec("The session exists.", TokenEntry)},
        raises=(
            *_FLOW_ERRORS,
            InvalidJwt,
            JwtExpired,
            AuthorizationPending,
            NoBinding,
            AlreadyExists,
        ),
    )
    async def sign_in(self, request: Request, write: WriteOptions, body: SignInRequest) -> Response:
        request.subject = (body.provider or "JWT")[: limits.QUOTED_CLAIM_CHARACTERS_MAX]
        if parse_lease_claim(request) is not None:  # a rejection would reveal the lease's holder
            raise InvalidRequest("a sign-in cannot depend on a lease")
        if body.jwt is None:
            self._rate_limiter.count(request.client.address)
        try:
            with CallerScope(NODE):  # the client has no permissions yet; the node vouches for the claims it verifies
                await self.service.sign_in.sign_in(body, write, request.client)
        except AuthorizationPending as error:
            slow_down = {"Retry-After": f"{error.retry_after_s:g}"} if error.retry_after_s else None
            return problem_response(error, write=True, headers=slow_down)
        return created_token_response(self.service, request, body.sha256)

    @json_write_endpoint(
        "DELETE /v1/session",
        "Sign out: revoke the session that sends this request.",
        responses={204: ResponseSpec("The session was revoked.")},
    )
    async def sign_out(self, request: Request, write: WriteOptions) -> Response:
        session = current_caller().record
        if session is None or not session.is_session:
            raise Forbidden("only a session can sign out: other access tokens are revoked by their name")
        request.subject = session.name
        await self.service.proposer.write(TokenRevoke(session.name), write)
        return Response(status=204)

    @operation(
        "GET /v1/rejected-sign-ins",
        "List the latest rejected sign-ins, with their claims.",
        text=f"Each node keeps the last {limits.SIGN_IN_REJECTIONS_MAX} with claims, and as many without, until it "
        "restarts. The responding node collects them from all members.",
        responses={200: ResponseSpec("The rejected sign-ins.", RejectedSignInList)},
    )
    async def rejections(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        return json_response((await self.service.sign_in.rejections.collect()).model_dump())


def _provider_json(config: ProviderConfig) -> dict[str, Any]:
    return {
        "name": config.name,
        "title": config.title or config.name,
        "issuer": config.issuer,
        "client_id": config.client_id,
        "scopes": config.scopes,
        "audiences": config.audiences,
    }
