"""The ``AsyncClient`` methods for single sign-on: sessions, personal keys and bindings."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import quote

from pydantic import BaseModel

from raftfs import limits
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.api.cluster import parse_grants
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import Model
from raftfs.compatibility.formats import Since
from raftfs.errors import (
    AuthorizationPending,
    ConfigError,
    DeadlineExceeded,
    NoSuchRoute,
    ProviderUnavailable,
    RaftfsError,
    SignInFailed,
    Unavailable,
    UnknownOutcome,
    UpgradeUnfinished,
)
from raftfs.models import TokenEntry, TokenList
from raftfs.models.binding_conditions import BindingCondition, all_conditions, as_fields, parse_condition
from raftfs.models.sign_in import (
    AuthorizationCode,
    Binding,
    BindingList,
    BindingRequest,
    Credential,
    DeviceAuthorization,
    PersonalKeyRequest,
    Provider,
    ProviderDetails,
    ProviderList,
    RejectedSignInList,
    SignInRequest,
)
from raftfs.models.validation import build_model
from raftfs.net.addresses import in_the_clear
from raftfs.net.tokens import digest_of, make_s3_secret, make_token, s3_token


class SignInMixin(BaseClientMixin):
    async def providers(self, *, timeout: float | None = None) -> list[Provider]:
        """Return the identity providers that the cluster is configured with. Requires no access token."""
        return (await self._fetch_sign_in(Request("GET", "/v1/providers", timeout_s=timeout), ProviderList)).providers

    async def provider(self, name: str, *, timeout: float | None = None) -> ProviderDetails:
        """Return an identity provider with the sign-in flows that it supports. Requires no access token. Raises
        NotFound, ProviderUnavailable."""
        return await self._fetch_sign_in(
            Request("GET", _url_path("providers", name), timeout_s=timeout), ProviderDetails
        )

    async def sign_in_with_jwt(
        self, jwt: str, *, provider: str | None = None, expires_s: float | None = None, s3: bool = False,
        timeout: float | None = None,
    ) -> Credential:  # fmt: skip
        """Exchange a workload's JWT for a session. Pass the result's ``secret`` as the ``token`` of a new client.

        - ``provider``: the name of the identity provider. By default, the JWT's issuer identifies it.
        - ``expires_s``: the session's lifetime in seconds, at most the cluster setting ``session_s``.
        - ``s3``: make the session an S3 key.

        Raises InvalidJwt, JwtExpired, NoBinding, ProviderUnavailable.
        """
        return await self._sign_in(timeout, s3=s3, provider=provider, jwt=jwt.strip(), expires_s=expires_s)

    async def sign_in_with_code(
        self, provider: str, code: str, *, code_verifier: str, redirect_uri: str, nonce: str,
        timeout: float | None = None,
    ) -> Credential:  # fmt: skip
        """Finish an authorization code flow, and return the session. ``code`` is from the provider's redirect; the
        other arguments are those of the authorization request. Raises SignInFailed, NoBinding, ProviderUnavailable."""
        authorization = build_model(
            AuthorizationCode, code=code, code_verifier=code_verifier, redirect_uri=redirect_uri, nonce=nonce
        )
        return await self._sign_in(timeout, provider=provider, authorization=authorization)

    async def device_authorization(self, provider: str, *, timeout: float | None = None) -> DeviceAuthorization:
        """Start a device authorization flow. Show its URL and code to the person, then call ``sign_in_with_device``.
        Raises NotFound, ProviderUnavailable, and SignInFailed if the provider does not allow this flow."""
        self._require_encrypted_endpoints()
        request = Request("POST", _url_path("providers", provider) + "/device", mutation=True, timeout_s=timeout)
        return await self._fetch_sign_in(request, DeviceAuthorization)

    async def sign_in_with_device(
        self, provider: str, device: DeviceAuthorization, *, timeout: float | None = None
    ) -> Credential:
        """Wait until the person has approved a device authorization, and return the session. ``timeout`` applies to
        each poll, and a few polls in a row may fail. Raises SignInFailed if it is denied or expires, NoBinding,
        ProviderUnavailable."""
        loop, interval_s = asyncio.get_running_loop(), device.interval_s
        end_s = loop.time() + device.expires_s
        secret = make_token()  # the same in all polls, so that a session is found after its response was lost
        failures: list[RaftfsError] = []
        while loop.time() < end_s:
            await asyncio.sleep(interval_s * 2 ** len(failures))  # RFC 8628, section 3.5
            try:
                return await self._sign_in(timeout, secret=secret, provider=provider, device_code=device.device_code)
            except AuthorizationPending as pending:
                interval_s += pending.retry_after_s or 0
                failures.clear()
            except (ProviderUnavailable, Unavailable, DeadlineExceeded, UnknownOutcome) as error:
                failures.append(error)
                if len(failures) == limits.DEVICE_POLL_FAILURES_MAX:
                    raise
            except SignInFailed as error:
                if failures:  # that poll may have spent the code
                    error.detail += f" (the previous poll had failed: {failures[-1].detail})"
                raise
        if failures:
            raise failures[-1]
        raise SignInFailed(f"the code {device.user_code} expired before the sign-in was approved: sign in again")

    async def sign_out(self, *, timeout: float | None = None) -> None:
        """Revoke the session that this client uses. Personal keys stay valid. Raises Forbidden if the client's access
        token is not a session."""
        await self._delete_sign_in("/v1/session", timeout)

    async def key_create(
        self, label: str, grants: Iterable[str] = (), *, expires_s: float | None = None, s3: bool = False,
        timeout: float | None = None,
    ) -> Credential:  # fmt: skip
        """Create a personal key for the person who is signed in. Save its ``secret``, which cannot be shown again.

        - ``label``: the start of the key's name: up to 50 letters, digits and ``._@-``.
        - ``grants``: the key's permissions, such as ``"reader:/team"``. The default is those of the session.
        - ``expires_s``: the key's lifetime in seconds. In any case, it expires once its owner has not signed in for the
          cluster setting ``personal_key_s``.
        - ``s3``: create an S3 key.

        Raises Forbidden unless the client's access token is a person's session that has these permissions.
        """
        return await self._create_credential(
            "/v1/keys", PersonalKeyRequest, s3, timeout, label=label, grants=parse_grants(grants) or None,
            expires_s=expires_s,
        )  # fmt: skip

    async def key_list(self, *, timeout: float | None = None) -> list[TokenEntry]:
        """Return the personal keys of the person who is signed in. Raises Forbidden."""
        return (await self._fetch_sign_in(Request("GET", "/v1/keys", timeout_s=timeout), TokenList)).tokens

    async def key_revoke(self, name: str, *, timeout: float | None = None) -> None:
        """Revoke a personal key of the person who is signed in, by its ``name``. Raises NotFound, Forbidden."""
        await self._delete_sign_in(_url_path("keys", name), timeout)

    async def binding_set(
        self,
        name: str,
        provider: str,
        claim: str | None = None,
        value: str | None = None,
        grants: Iterable[str] = (),
        *,
        conditions: Iterable[str | BindingCondition] = (),
        trust_claims: bool = False,
        timeout: float | None = None,
    ) -> Binding:
        """Create or replace a binding, which gives ``grants`` to everyone whose claims at ``provider`` meet all of its
        conditions. Changing a binding revokes the sessions and personal keys that depend on it. Check the ``warnings``
        of the result.

        - ``claim``, ``value``: the claim must equal the value, or be a list that contains it.
        - ``conditions``: other conditions, such as ``"event_name=push"`` or, for a prefix, ``"ref^=refs/tags/v"``.
        - ``trust_claims``: allow names and addresses that people can edit at some providers, such as ``upn``.

        Raises Forbidden without ``admin:/``.
        """
        parsed = [parse_condition(one) if isinstance(one, str) else one for one in conditions]
        claim, value, others = as_fields(all_conditions(claim, value, parsed))
        # Fields that are None are not sent, so older servers accept whatever they can enforce.
        body = build_model(
            BindingRequest,
            provider=provider,
            claim=claim or None,
            value=value or None,
            conditions=others or None,
            grants=parse_grants(grants),
            trust_claims=trust_claims or None,
        )
        return await self._fetch_sign_in(json_request("PUT", _url_path("bindings", name), body, timeout), Binding)

    async def binding_list(self, *, timeout: float | None = None) -> list[Binding]:
        """Return the bindings, sorted by name. Raises Forbidden without ``admin:/``."""
        return (await self._fetch_sign_in(Request("GET", "/v1/bindings", timeout_s=timeout), BindingList)).bindings

    async def binding_delete(self, name: str, *, timeout: float | None = None) -> None:
        """Delete a binding, and revoke the sessions and personal keys that depend on it. Raises NotFound, Forbidden."""
        await self._delete_sign_in(_url_path("bindings", name), timeout)

    async def rejected_sign_ins(self, *, timeout: float | None = None) -> RejectedSignInList:
        """Return the latest rejected sign-ins of all nodes, with their reasons and verified claims. Raises Forbidden
        without ``admin:/``."""
        return await self._fetch_sign_in(Request("GET", "/v1/rejected-sign-ins", timeout_s=timeout), RejectedSignInList)

    async def person_tokens(self, person: str | None = None, *, timeout: float | None = None) -> list[TokenEntry]:
        """Return the personal keys and sessions of a person, given as ``PROVIDER:SUB``, or of everyone. ``token_list``
        does not include them. Raises Forbidden without ``admin:/``."""
        request = Request("GET", "/v1/people", query={} if person is None else {"person": person}, timeout_s=timeout)
        try:
            return (await self._fetch_json(request, TokenList)).tokens
        except NoSuchRoute:
            await self._require_format_below(Since.SIGN_IN, "sessions and personal keys", timeout)
            return []

    async def person_revoke(
        self,
        person: str,
        *,
        shares: bool = False,
        tokens: bool = False,
        descendants: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Revoke all sessions and personal keys of a person, given as ``PROVIDER:SUB``. The person can sign in again
        for as long as the provider and a binding allow it.

        - ``shares``: also revoke the share links and public paths that the person created.
        - ``tokens``: also revoke the ordinary tokens that the person created as an administrator.
        - ``descendants``: also revoke all tokens, keys, shares and bindings that descend from the person. This needs
          data format 6.

        Raises NotFound, Forbidden.
        """
        flags = {"shares": shares, "tokens": tokens, "descendants": descendants}
        query = {name: "true" for name, is_set in flags.items() if is_set}
        await self._delete_sign_in(_url_path("people", person), timeout, query=query)

    async def _sign_in(self, timeout: float | None, *, s3: bool = False, **fields: Any) -> Credential:
        self._require_encrypted_endpoints()
        return await self._create_credential("/v1/session", SignInRequest, s3, timeout, **fields)

    async def _create_credential(
        self,
        target: str,
        model: type[BaseModel],
        s3: bool,
        timeout: float | None,
        secret: str | None = None,
        **fields: Any,
    ) -> Credential:
        if secret is None:
            secret = make_s3_secret() if s3 else make_token()
        digest = digest_of(s3_token(secret) if s3 else secret)
        assert digest is not None
        body = build_model(model, sha256=digest.hex(), s3_secret=secret if s3 else None, **fields)
        entry = await self._fetch_sign_in(json_request("POST", target, body, timeout), TokenEntry)
        return Credential(**dict(entry), secret=secret)

    async def _fetch_sign_in(self, request: Request, model: type[Model]) -> Model:
        try:
            return await self._fetch_json(request, model)
        except NoSuchRoute:
            raise _older_release_error() from None

    async def _delete_sign_in(self, target: str, timeout: float | None, query: Mapping[str, str] | None = None) -> None:
        try:
            await self._send_delete(target, timeout, query=query)
        except NoSuchRoute:
            raise _older_release_error() from None

    def _require_encrypted_endpoints(self) -> None:
        for endpoint in self.options.endpoints:
            if in_the_clear(endpoint):
                raise ConfigError(f"the sign-in would be sent unencrypted to {endpoint}: use https://")


def _url_path(collection: str, name: str) -> str:
    return f"/v1/{collection}/{quote(name, safe='')}"


def _older_release_error() -> UpgradeUnfinished:
    detail = "single sign-on requires a newer release of raftfs on all members and frontends"
    return UpgradeUnfinished(detail, outcome="not_applied")
