"""Turns a proof of identity into a session. Nodes remember nothing between the steps of a flow."""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final

from raftfs import limits
from raftfs.common.http.rate_limits import RateLimiter
from raftfs.common.http.request import ClientInfo
from raftfs.common.redaction import redact
from raftfs.errors import (
    Forbidden,
    InvalidJwt,
    NoBinding,
    NotFound,
    PreconditionFailed,
    ProviderUnavailable,
    RaftfsError,
    SignInFailed,
)
from raftfs.models.sign_in import AuthorizationCode, SignInRequest
from raftfs.server.service.authorization import person_id
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.sign_in.claims import Claims, Match, identify_person, is_withheld, match_bindings
from raftfs.server.service.sign_in.rejections import RejectionLog
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import Person, SignIn
from raftfs.server.state.reads.access import read_bindings, read_personal_tokens
lazy from raftfs.server.service.sign_in.provider import IdentityProvider
lazy from raftfs.server.service.sign_in.verification import Jwt, quoted

log = logging.getLogger(__name__)

SESSIONS_PER_S_MAX: Final = 50  # for one person or workload

_PROVIDER_SHARE: Final = 0.8  # of a request's time, so that the caller learns why the request failed


@dataclass
class _Attempt:
    """What is known about a sign-in so far. ``claims`` are verified. ``userinfo_error``: why some may be missing."""

    provider: str | None = None
    claims: Claims | None = None
    userinfo_error: RaftfsError | None = None


class SignInService:
    def __init__(self, context: ServiceContext, proposer: Proposer) -> None:
        self._context, self._reader, self._proposer = context, context.reader, proposer
        self._rate_limiter = RateLimiter(limits.TOKENS_MAX)
        self.rejections = RejectionLog(context)
        self.providers: dict[str, IdentityProvider] = {}
        for config in context.config.auth.providers if context.config.auth else ():
            from raftfs.server.service.sign_in.provider import IdentityProvider

            self.providers[config.name] = IdentityProvider(config, context.clock.monotonic, self._time_ms)

    async def close(self) -> None:
        for provider in self.providers.values():
            await provider.close()

    def provider(self, name: str, *, for_people: bool = False) -> IdentityProvider:
        """Raises NotFound, and SignInFailed if the provider is needed ``for_people`` but is only for workloads."""
        if (found := self.providers.get(name)) is None:
            raise NotFound(
                f"node {self._context.config.id} has no identity provider {name[:100]!r} in [[auth.providers]]; it has "
                f"{', '.join(self.providers) or 'none'}"
            )
        if for_people and found.config.client_id is None:
            raise SignInFailed(
                f"the identity provider {name} has no client_id, so it only accepts the JWTs of workloads"
            )
        return found

    async def sign_in(self, request: SignInRequest, write: WriteOptions, client: ClientInfo) -> None:
        """Create the session, unless an earlier attempt of this request did. Record the person in ``client``."""
        attempt = _Attempt()
        try:
            await self._sign_in(request, write, client, attempt)
        except (SignInFailed, NoBinding, ProviderUnavailable) as error:
            self.rejections.record(error, attempt.provider, attempt.claims)
            client.provider = attempt.provider or ""
            client.rejection = error.detail[: limits.REJECTION_REASON_CHARACTERS_MAX]
            raise

    async def _sign_in(
        self, request: SignInRequest, write: WriteOptions, client: ClientInfo, attempt: _Attempt
    ) -> None:
        timeout_s = self._proposer.timeout_s(write.timeout_s)
        code = request.authorization or redact(request.device_code)
        if code is None:
            provider, claims = await self._verify_workload(request.provider, request.jwt or "", timeout_s, attempt)
            await self._proposer.read_barrier_as_leader(write)
        else:
            provider = self.provider(request.provider or "", for_people=True)
            attempt.provider = provider.config.name
            # A code works only once, so it is not spent without a quorum, or on a session that exists already.
            await self._proposer.read_barrier_as_leader(write)
            if (
                found := self._reader.run_query(find_token, digest=bytes.fromhex(request.sha256))
            ) is not None and found.is_session:
                return
            async with provider_deadline(provider, timeout_s):
                claims = await self._redeem(provider, code, attempt)
        attempt.claims = claims
        person = identify_person(provider.config.name, claims)
        client.name = person_id(person)
        with suppress(PreconditionFailed):  # a binding changed after it was read
            return await self._propose(person, claims, attempt.userinfo_error, request, timeout_s)
        await self._propose(person, claims, attempt.userinfo_error, request, timeout_s)

    async def _verify_workload(
        self, name: str | None, text: str, timeout_s: float, attempt: _Attempt
    ) -> tuple[IdentityProvider, Claims]:
        text = redact(text)
        if not self.providers:
            raise SignInFailed(f"node {self._context.config.id} has no identity provider in [[auth.providers]]")
        jwt = Jwt(text)
        issuer = jwt.claims.get("iss")
        found = (
            [self.provider(name)] if name else [one for one in self.providers.values() if one.config.issuer == issuer]
        )
        if not found:
            known = ", ".join(repr(one.config.issuer) for one in self.providers.values())
            raise InvalidJwt(f"the JWT's issuer is {quoted(issuer)}, but the configured issuers are {known}")
        if not (for_workloads := [one for one in found if one.config.audiences]):
            raise InvalidJwt(f"the identity provider {found[0].config.name} has no audiences, so it accepts no JWTs")
        candidates = [one for one in for_workloads if jwt.has_audience(one.config.audiences)] or for_workloads[:1]
        attempt.provider = candidates[0].config.name
        async with provider_deadline(candidates[0], timeout_s):
            provider = await _find_signer(candidates, jwt)
            attempt.provider = provider.config.name
            return provider, await provider.verify(jwt, provider.config.audiences)

    async def _redeem(self, provider: IdentityProvider, code: AuthorizationCode | str, attempt: _Attempt) -> Claims:
        claims, access_token = await provider.redeem(code)
        missing = match_bindings(self._reader.run_query(read_bindings, provider.config.name), claims).missing
        if missing or not identify_person(provider.config.name, claims).name:
            try:
                return await provider.add_userinfo(claims, access_token)
            except (ProviderUnavailable, SignInFailed) as error:
                attempt.userinfo_error = error
        return claims

    async def _propose(
        self,
        person: Person,
        claims: Claims,
        userinfo_error: RaftfsError | None,
        request: SignInRequest,
        timeout_s: float,
    ) -> None:
        name = person_id(person)
        is_workload = request.jwt is not None
        match = match_bindings(
            self._reader.run_query(read_bindings, person.provider), claims, is_complete=userinfo_error is None
        )
        has_keys = not is_workload and bool(
            self._reader.run_query(read_personal_tokens, person, self._time_ms(), is_session=False)
        )
        command = SignIn(
            person,
            [one.number for one in match.matched],
            bytes.fromhex(request.sha256),
            request.s3_secret,
            None if request.expires_s is None else max(1, round(request.expires_s * 1000)),
            is_workload,
            undecided=[one.number for one in match.undecided] if has_keys else [],
        )
        if not match.matched:
            if has_keys:
                with suppress(Forbidden):  # the command only revokes personal keys
                    await self._proposer.propose(command, timeout_s=timeout_s)
            raise _rejection(person, claims, match, userinfo_error)
        now_s = self._context.clock.monotonic()
        self._rate_limiter.take(name, f"signing in as {name}", SESSIONS_PER_S_MAX, now_s)
        await self._proposer.propose(command, timeout_s=timeout_s)
        if match.undecided:
            reason = "the provider withheld a claim" if userinfo_error is None else userinfo_error.detail
            log.warning("%s signed in without the bindings on %s: %s", name, ", ".join(match.missing), reason)

    def _time_ms(self) -> int:
        return self._context.consensus.clocks.time_ms()


async def _find_signer(candidates: list[IdentityProvider], jwt: Jwt) -> IdentityProvider:
    """Kubernetes clusters often have the same issuer, and differ only in their keys. If none has signed the JWT, return
    the provider whose error explains that best."""
    if len(candidates) == 1:
        return candidates[0]
    fallback = candidates[-1]
    for provider in candidates:
        try:
            if await provider.has_signed(jwt):
                return provider
        except ProviderUnavailable:
            fallback = provider
    return fallback


def _rejection(person: Person, claims: Claims, match: Match, userinfo_error: RaftfsError | None) -> RaftfsError:
    if match.undecided and userinfo_error is not None:
        return userinfo_error
    hint = ""
    if withheld := [name for name in match.missing if is_withheld(claims, name)]:
        hint = f" ({person.provider} withheld the claim {', '.join(withheld)}, probably because of its size)"
    elif match.missing:
        hint = f" ({person.provider} reported no {', '.join(match.missing)})"
    shown = f" ({person.name})" if person.name else ""
    return NoBinding(
        f"{person_id(person)}{shown} was authenticated, but no binding grants any permission{hint}: ask an "
        "administrator for access"
    )


@asynccontextmanager
async def provider_deadline(provider: IdentityProvider, timeout_s: float) -> AsyncIterator[None]:
    """Raise ProviderUnavailable shortly before a request with this timeout would time out."""
    try:
        async with asyncio.timeout(timeout_s * _PROVIDER_SHARE):
            yield
    except TimeoutError:
        raise provider.unavailable(f"{provider.config.issuer} did not respond in time") from None
