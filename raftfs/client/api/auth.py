"""``fs.auth``: single sign-on, sessions, and the keys that a caller creates for itself."""

import asyncio
from collections.abc import Iterable
from typing import Any, Final

from pydantic import BaseModel

from raftfs.client.api.admin.tokens import parse_grants
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import named_target
from raftfs.client.http.request import Request, json_request
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.net.tokens import digest_of, make_s3_secret, make_token, s3_token
from raftfs.common.redaction import Secret
from raftfs.errors import (
    AuthorizationPending,
    ConfigError,
    DeadlineExceeded,
    ProviderUnavailable,
    RaftfsError,
    SignInFailed,
    Unavailable,
    UnknownOutcome,
)
from raftfs.models import Grant, TokenEntry, TokenList, Whoami
from raftfs.models.sign_in import (
    AuthorizationCode,
    Credential,
    DeviceAuthorization,
    PersonalKeyRequest,
    Provider,
    ProviderDetails,
    ProviderList,
    SignInRequest,
)
from raftfs.models.temporary_keys import TemporaryKey, TemporaryKeyRequest
from raftfs.models.validation import build_model

DEVICE_POLL_FAILURES_MAX: Final = 4  # consecutive ones, after which a client gives up the device flow


class Auth[C](Namespace[C]):
    """The client's own identity: signing in and out, and personal and temporary keys."""

    @call
    async def whoami(self, *, timeout: float | None = None) -> Whoami:
        """Return the name that this client is authenticated as, and its permissions. Raises Unauthorized."""
        return await self._client._fetch_json(Request("GET", "/v1/whoami", timeout_s=timeout), Whoami)

    @call
    async def providers(self, *, timeout: float | None = None) -> list[Provider]:
        """Return the identity providers that the cluster is configured with. Requires no access token."""
        return (await self._get("/v1/providers", ProviderList, timeout)).providers

    @call
    async def provider(self, name: str, *, timeout: float | None = None) -> ProviderDetails:
        """Return an identity provider with the sign-in flows that it supports. Requires no access token. Raises
        NotFound, ProviderUnavailable."""
        return await self._get(named_target("providers", name), ProviderDetails, timeout)

    @call
    async def login_with_jwt(
        self,
        jwt: str,
        *,
        provider: str | None = None,
        expires_s: float | None = None,
        s3: bool = False,
        timeout: float | None = None,
    ) -> Credential:
        """Exchange a workload's JWT for a session. Pass the result's ``secret`` as the ``token`` of a new client.

        - ``provider``: the name of the identity provider. By default, the JWT's issuer identifies it.
        - ``expires_s``: the session's lifetime in seconds, at most the cluster setting ``session_s``.
        - ``s3``: make the session an S3 key.

        Raises InvalidJwt, JwtExpired, NoBinding, ProviderUnavailable.
        """
        return await self._sign_in(timeout, s3=s3, provider=provider, jwt=Secret(jwt.strip()), expires_s=expires_s)

    @call
    async def login_with_code(
        self,
        provider: str,
        code: str,
        *,
        code_verifier: str,
        redirect_uri: str,
        nonce: str,
        timeout: float | None = None,
    ) -> Credential:
        """Finish an authorization code flow, and return the session. ``code`` is from the provider's redirect; the
        other arguments are those of the authorization request. Raises SignInFailed, NoBinding, ProviderUnavailable."""
        authorization = build_model(
            AuthorizationCode, code=code, code_verifier=code_verifier, redirect_uri=redirect_uri, nonce=nonce
        )
        return await self._sign_in(timeout, provider=provider, authorization=authorization)

    @call
    async def login_with_device(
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
                return await self._sign_in(
                    timeout, secret=secret, provider=provider, device_code=Secret(device.device_code)
                )
            except AuthorizationPending as pending:
                interval_s += pending.retry_after_s or 0
                failures.clear()
            except (ProviderUnavailable, Unavailable, DeadlineExceeded, UnknownOutcome) as error:
                failures.append(error)
                if len(failures) == DEVICE_POLL_FAILURES_MAX:
                    raise
            except SignInFailed as error:
                if failures:  # that poll may have spent the code
                    error.detail += f" (the previous poll had failed: {failures[-1].detail})"
                raise
        if failures:
            raise failures[-1]
        raise SignInFailed(f"the code {device.user_code} expired before the sign-in was approved: sign in again")

    @call
    async def start_device_login(self, provider: str, *, timeout: float | None = None) -> DeviceAuthorization:
        """Start a device authorization flow. Show its URL and code to the person, then call ``login_with_device``.
        Raises NotFound, ProviderUnavailable, and SignInFailed if the provider does not allow this flow."""
        self._require_encrypted_endpoints()
        request = Request("POST", named_target("providers", provider) + "/device", mutation=True, timeout_s=timeout)
        return await self._fetch(request, DeviceAuthorization)

    @call
    async def logout(self, *, timeout: float | None = None) -> None:
        """Revoke the session that this client uses. Personal keys stay valid. Raises Forbidden if the client's access
        token is not a session."""
        await self._delete("/v1/session", timeout)

    @call
    async def create_key(
        self,
        label: str,
        grants: Iterable[str] = (),
        *,
        expires_s: float | None = None,
        s3: bool = False,
        timeout: float | None = None,
    ) -> Credential:
        """Create a personal key for the person who is signed in. Save its ``secret``, which cannot be shown again.

        - ``label``: the start of the key's name: up to 50 letters, digits and ``._@-``.
        - ``grants``: the key's permissions, such as ``"reader:/team"``. The default is those of the session.
        - ``expires_s``: the key's lifetime in seconds. In any case, it expires once its owner has not signed in for the
          cluster setting ``personal_key_s``.
        - ``s3``: create an S3 key.

        Raises Forbidden unless the client's access token is a person's session that has these permissions.
        """
        return await self._create_credential(
            "/v1/keys",
            PersonalKeyRequest,
            s3,
            timeout,
            label=label,
            grants=parse_grants(grants) or None,
            expires_s=expires_s,
        )

    @call
    async def list_keys(self, *, timeout: float | None = None) -> list[TokenEntry]:
        """Return the personal keys of the person who is signed in. Raises Forbidden."""
        return (await self._get("/v1/keys", TokenList, timeout)).tokens

    @call
    async def revoke_key(self, name: str, *, timeout: float | None = None) -> None:
        """Revoke a personal key of the person who is signed in, by its ``name``. Raises NotFound, Forbidden."""
        await self._delete(named_target("keys", name), timeout)

    @call
    async def create_temporary_key(
        self, expires_s: float, grants: Iterable[str | Grant] | None = None, *, timeout: float | None = None
    ) -> TemporaryKey:
        """Create a short-lived S3 key that acts as your token, and ends with it at the latest. ``grants`` restrict the
        key to those of your current permissions that they include.

        Raises Forbidden for a session, temporary key or service account, and InvalidRequest for a root token or if you
        have too many temporary keys.
        """
        secret = make_s3_secret()
        body = build_model(TemporaryKeyRequest, s3_secret=secret, expires_s=expires_s, grants=_parse(grants))
        request = json_request("POST", "/v1/temporary-keys", body, timeout)
        created = await self._client._fetch_json(request, TokenEntry)
        assert created.expires_ms is not None
        return TemporaryKey(name=created.name, secret=secret, expires_ms=created.expires_ms)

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
            secret = Secret(make_s3_secret() if s3 else make_token())
        digest = digest_of(s3_token(secret) if s3 else secret)
        assert digest is not None
        body = build_model(model, sha256=digest.hex(), s3_secret=secret if s3 else None, **fields)
        entry = await self._write("POST", target, body, TokenEntry, timeout)
        return Credential(**dict(entry), secret=str(secret))

    def _require_encrypted_endpoints(self) -> None:
        for endpoint in self._client.options.endpoints:
            if in_the_clear(endpoint):
                raise ConfigError(f"the sign-in would be sent unencrypted to {endpoint}: use https://")


def _parse(grants: Iterable[str | Grant] | None) -> list[Grant] | None:
    if grants is None:
        return None
    if isinstance(grants, str):
        return parse_grants(grants)
    return parse_grants(one if isinstance(one, str) else f"{one.role}:{one.prefix}" for one in grants)
