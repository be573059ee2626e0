"""A node's client for one identity provider. Every request has a timeout, a size limit and a rate limit."""

import asyncio
import base64
import hashlib
import logging
import math
import secrets
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Annotated, Any, Final, NamedTuple
from urllib.parse import quote_plus

import aiohttp
import msgspec
from joserfc.jwk import Key
from yarl import URL

from raftfs import limits
from raftfs.common.contexts import fresh_context
from raftfs.common.http.rate_limits import RateLimiter
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.outgoing.proxies import proxy_for, with_netrc_credentials
from raftfs.common.outgoing.sessions import KeepaliveConnector, read_body
from raftfs.common.redaction import Redacted, RedactedDict, Secret, redact
from raftfs.common.thread_pool import to_thread
from raftfs.errors import AuthorizationPending, ConfigError, InvalidJwt, ProviderUnavailable, SignInFailed, TooLarge
from raftfs.models.sign_in import AuthorizationCode, DeviceAuthorization
from raftfs.server.service.sign_in.claims import Claims, fill_in
from raftfs.server.service.sign_in.provider_files import KeySet, ProviderFiles, read_provider_files
from raftfs.server.service.sign_in.verification import Jwt, import_keys, quoted
lazy from raftfs.config import ProviderConfig

log = logging.getLogger(__name__)

PROVIDER_REQUEST_S_MAX: Final = 4.0  # for one request to an identity provider
PROVIDER_REQUESTS_PER_S_MAX: Final = 50  # codes that one node redeems, or device flows it starts, at one provider
PROVIDER_RETRY_S: Final = 5.0  # after a failure, the discovery document and the keys are not requested for this long
PROVIDER_RELOAD_S_MIN: Final = 10.0  # between reloads of a provider's keys that unknown keys in JWTs cause
PROVIDER_CACHE_S: Final = 300.0  # the discovery document and the keys are reloaded at their first use after this time
PROVIDER_STALE_S_MAX: Final = 3600.0  # while they cannot be reloaded, they are used up to this age

_Url = Annotated[str, msgspec.Meta(pattern=r"^https?://[!-~]+\Z")]
_Seconds = Annotated[float, msgspec.Meta(ge=0, le=86_400)]
_DEVICE_GRANT: Final = "urn:ietf:params:oauth:grant-type:device_code"
_DEVICE_INTERVAL_S: Final = 5.0  # the default of RFC 8628
_BASIC: Final = "client_secret_basic"
_POST: Final = "client_secret_post"
_CLIENT_ERRORS: Final = ("invalid_client", "unauthorized_client")
_UNDECODABLE: Final = (msgspec.DecodeError, UnicodeError, RecursionError)


class Metadata(msgspec.Struct):
    """The discovery document. Issuers for workloads have no endpoints, and some put a placeholder there."""

    issuer: str
    jwks_uri: str | None = None
    authorization_endpoint: str | None = None
    token_endpoint: str | None = None
    userinfo_endpoint: str | None = None
    device_authorization_endpoint: str | None = None
    token_endpoint_auth_methods_supported: list[str] | None = None


class _Tokens(Redacted, msgspec.Struct):
    id_token: str
    access_token: str


class _Rejection(msgspec.Struct):
    error: str
    error_description: str | None = None


class _Device(msgspec.Struct):
    device_code: str
    user_code: Annotated[str, msgspec.Meta(pattern=r"^[ -~]+\Z")]
    expires_in: _Seconds
    verification_uri: _Url | None = None
    verification_url: _Url | None = None  # Google's name for it
    verification_uri_complete: _Url | None = None
    interval: _Seconds | None = None


class _Response(NamedTuple):
    url: str
    status: int
    content_type: str
    body: bytes

    def rejection(self) -> _Rejection | None:
        """Return the OAuth error, if this is one."""
        if 400 <= self.status < 500:
            with suppress(*_UNDECODABLE):
                return msgspec.json.decode(self.body, type=_Rejection)
        return None

    def rejects_client(self) -> bool:
        rejection = self.rejection()
        return self.status in (401, 403) if rejection is None else rejection.error in _CLIENT_ERRORS


class Discovered(NamedTuple):
    files: ProviderFiles
    metadata: Metadata
    keys: list[Key]
    at_s: float


class IdentityProvider:
    """``monotonic_s`` times the cache and the rate limit, and ``time_ms`` is the cluster time. All coroutines may raise
    ProviderUnavailable, and those that redeem or request a code also SignInFailed and TooManyRequests."""

    def __init__(self, config: ProviderConfig, monotonic_s: Callable[[], float], time_ms: Callable[[], int]) -> None:
        self.config, self._monotonic_s, self._time_ms = config, monotonic_s, time_ms
        self._discovered: Discovered | None = None
        self._loading: asyncio.Task[None] | None = None
        self._failure, self._retry_s = "", -math.inf  # why the last load failed, and when the next one may start
        self._reload_s = -math.inf  # when an unknown key may next cause a load
        self._rate_limiter = RateLimiter(1)

    async def close(self) -> None:
        if self._loading is not None:
            self._loading.cancel()
            await asyncio.wait([self._loading])

    async def discover(self, *, allow_stale: bool = True) -> Discovered:
        """Return the discovery document and the keys, loading them unless they are cached."""
        if self._cached(PROVIDER_CACHE_S) is None:
            await self._load_once()
        if (found := self._cached(PROVIDER_STALE_S_MAX if allow_stale else PROVIDER_CACHE_S)) is None:
            raise ProviderUnavailable(self._failure, outcome="not_applied")
        return found

    def _cached(self, age_s_max: float) -> Discovered | None:
        found = self._discovered
        return found if found is not None and self._monotonic_s() - found.at_s < age_s_max else None

    async def verify(self, jwt: Jwt, audiences: Sequence[str]) -> Claims:
        """Return the claims of a valid JWT. Raises InvalidJwt."""
        name, issuer = self.config.name, jwt.claims.get("iss")
        if issuer != self.config.issuer:
            raise InvalidJwt(f"the JWT's issuer is {quoted(issuer)}, but that of {name} is {self.config.issuer!r}")
        if not await self.has_signed(jwt):
            if self._failure:
                raise ProviderUnavailable(f"{self._failure}; no cached key matches the JWT", outcome="not_applied")
            raise InvalidJwt(f"the JWT's signature matches no key of {name}; its key ID is {quoted(jwt.key_id)}")
        jwt.check_claims(audiences, self._time_ms() / 1000)
        return jwt.claims

    async def has_signed(self, jwt: Jwt) -> bool:
        if jwt.is_signed_by((await self.discover()).keys):
            return True
        if self._loading is not None or self._monotonic_s() >= self._reload_s:  # the keys may have been rotated
            self._reload_s = self._monotonic_s() + PROVIDER_RELOAD_S_MIN
            await self._load_once()
        return jwt.is_signed_by((await self.discover()).keys)

    async def start_device_flow(self) -> DeviceAuthorization:
        """Some providers require PKCE in this flow too. Its verifier is put before the device code, so that any node
        can finish the flow."""
        if not self.config.device_flow:
            raise SignInFailed(f"the device flow is turned off for the identity provider {self.config.name}")
        if (url := (await self.discover()).metadata.device_authorization_endpoint) is None:
            raise SignInFailed(f"the identity provider {self.config.name} does not support the device flow")
        verifier = secrets.token_urlsafe(32)
        challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).rstrip(b"=").decode()
        form = {"scope": " ".join(self.config.scopes), "code_challenge": challenge, "code_challenge_method": "S256"}
        if self.config.client_auth == "auto":  # some providers look for it only here, even with Basic authentication
            form["client_id"] = self.config.client_id or ""
        try:
            found = await self._post_as_client(url, form, _Device)
        except AuthorizationPending:  # slow_down
            raise SignInFailed(f"the identity provider {self.config.name} allows no more device flows now") from None
        if (page := found.verification_uri or found.verification_url) is None:
            raise self.unavailable(f"the response from {url} has no verification_uri")
        return DeviceAuthorization(
            device_code=f"{verifier}.{found.device_code}",
            user_code=found.user_code,
            verification_uri=page,
            verification_uri_complete=found.verification_uri_complete,
            expires_s=found.expires_in,
            interval_s=found.interval or _DEVICE_INTERVAL_S,
        )

    async def redeem(self, code: AuthorizationCode | str) -> tuple[Claims, str]:
        """Redeem an authorization code or a device code. Return the claims of the ID token, and the access token.
        Raises AuthorizationPending."""
        if isinstance(code, str):
            verifier, _, device_code = code.partition(".")
            form = RedactedDict({"grant_type": _DEVICE_GRANT, "device_code": device_code, "code_verifier": verifier})
        else:
            form = RedactedDict({"grant_type": "authorization_code", **code.model_dump(exclude={"nonce"})})
        if (url := (await self.discover()).metadata.token_endpoint) is None:
            raise SignInFailed(f"the identity provider {self.config.name} has no token endpoint")
        tokens, client_id = await self._post_as_client(url, form, _Tokens), self.config.client_id or ""
        claims = await self.verify(Jwt(tokens.id_token), [client_id])
        if claims.get("azp", client_id) != client_id:
            raise InvalidJwt(f"the ID token was issued to the client {quoted(claims['azp'])}, not to {client_id!r}")
        if not isinstance(code, str) and claims.get("nonce") != code.nonce:
            raise InvalidJwt("the ID token's nonce is not that of this sign-in: sign in again")
        return claims, Secret(tokens.access_token)

    async def add_userinfo(self, claims: Claims, access_token: str) -> Claims:
        """Return the claims of an ID token, plus those that only the userinfo endpoint reports."""
        discovered = await self.discover()
        if (url := discovered.metadata.userinfo_endpoint) is None:
            return claims
        accept = "application/json, application/jwt"
        response = await self._request(url, discovered.files.tls, f"Bearer {access_token}", accept=accept)
        if response.status == 200 and response.content_type == "application/jwt":
            found = await self._verify_userinfo(Jwt(response.body.decode(errors="replace")))
        else:
            found = self._decode(response, dict[str, Any])
        if found.get("sub") != claims["sub"]:
            raise SignInFailed(f"the userinfo of {self.config.name} describes another subject than its ID token")
        return fill_in(claims, found)

    async def _verify_userinfo(self, jwt: Jwt) -> Claims:
        """Unlike an ID token, a signed response has no expiry, and some providers omit its issuer and audience."""
        is_other_issuer = jwt.claims.get("iss", self.config.issuer) != self.config.issuer
        is_other_client = "aud" in jwt.claims and not jwt.has_audience([self.config.client_id or ""])
        if is_other_issuer or is_other_client or not await self.has_signed(jwt):
            raise InvalidJwt(f"the signed userinfo of {self.config.name} has a wrong issuer, audience or signature")
        return jwt.claims

    async def _load_once(self) -> None:
        """Wait for a load, unless one failed recently. Concurrent callers share one load, which outlives them."""
        if self._loading is None and self._monotonic_s() >= self._retry_s:
            self._loading = asyncio.create_task(
                self._load_and_record(), name=f"provider {self.config.name}", context=fresh_context()
            )
        if self._loading is not None:
            await asyncio.shield(self._loading)

    async def _load_and_record(self) -> None:
        try:
            self._discovered, self._failure = await self._load(), ""
        except (ProviderUnavailable, ConfigError) as error:
            if error.detail != self._failure:
                log.warning("%s", error.detail)
            self._failure, self._retry_s = error.detail, self._monotonic_s() + PROVIDER_RETRY_S
        finally:
            self._loading = None

    async def _load(self) -> Discovered:
        config = self.config
        files, metadata = await to_thread(read_provider_files, config), Metadata(config.issuer)
        if files.keys is None or config.client_id is not None:
            url = f"{config.issuer.rstrip('/')}/.well-known/openid-configuration"
            metadata = self._decode(await self._request(url, files.tls), Metadata)
        if metadata.issuer != config.issuer:
            raise self.unavailable(
                f"it reports the issuer {quoted(metadata.issuer)}, but {config.issuer!r} is configured"
            )
        if config.client_id is not None and metadata.authorization_endpoint is not None:
            self._require_secure(metadata.authorization_endpoint)
        if (keys := files.keys) is None:
            if metadata.jwks_uri is None:
                raise self.unavailable("its discovery document has no jwks_uri: set keys_file")
            published = self._decode(await self._request(metadata.jwks_uri, files.tls), KeySet)
            if not (keys := import_keys(published.keys)):
                raise self.unavailable(f"{metadata.jwks_uri} has no usable public key: let it sign with RS256 or ES256")
        return Discovered(files, metadata, keys, self._monotonic_s())

    async def _post_as_client[T](self, url: str, form: dict[str, str], model: type[T]) -> T:
        discovered = await self.discover()
        method, *alternatives = self._client_auth_methods(discovered)
        response = await self._post_with(method, url, form, discovered.files)
        if alternatives and response.rejects_client():  # a client may be registered for only one of the methods
            second = await self._post_with(alternatives[0], url, form, discovered.files)
            if not second.rejects_client():
                response = second
        if (rejection := response.rejection()) is not None:
            raise self._rejection_error(rejection)
        return self._decode(response, model)

    def _client_auth_methods(self, discovered: Discovered) -> list[str]:
        if discovered.files.client_secret is None:
            return ["none"]
        if self.config.client_auth != "auto":
            return [self.config.client_auth]
        advertised = discovered.metadata.token_endpoint_auth_methods_supported or [_BASIC, _POST]
        return [method for method in (_BASIC, _POST) if method in advertised] or [_POST]

    async def _post_with(self, method: str, url: str, form: dict[str, str], files: ProviderFiles) -> _Response:
        name = self.config.name
        self._rate_limiter.take(name, f"sign-in with {name}", PROVIDER_REQUESTS_PER_S_MAX, self._monotonic_s())
        client_id = self.config.client_id or ""
        secret = redact(files.client_secret or "")
        if method == _BASIC:  # Okta rejects a request that also names the client in the form
            credentials = redact(base64.b64encode(f"{quote_plus(client_id)}:{quote_plus(secret)}".encode()).decode())
            return await self._request(url, files.tls, f"Basic {credentials}", form=form)
        form = RedactedDict({**form, "client_id": client_id})
        if method == _POST:
            form["client_secret"] = secret
        return await self._request(url, files.tls, form=form)

    async def _request(
        self,
        url: str,
        tls: ssl.SSLContext,
        authorization: str | None = None,
        *,
        form: Mapping[str, str] | None = None,
        accept: str = "application/json",
    ) -> _Response:
        """Send a GET request, or a POST request with ``form``. Redirects are not followed."""
        authorization = redact(authorization)
        self._require_secure(url)
        headers = {"Accept": accept, "Accept-Encoding": "identity"}
        if authorization is not None:
            headers["Authorization"] = authorization
        method, may_use_proxy = "GET" if form is None else "POST", url.startswith("https://")
        connector = KeepaliveConnector(ssl=tls)
        try:
            target = URL(url)
            proxy = await to_thread(proxy_for, target) if may_use_proxy else None
            if may_use_proxy and authorization is None:
                target = await to_thread(with_netrc_credentials, target)
            async with (
                asyncio.timeout(PROVIDER_REQUEST_S_MAX),
                aiohttp.ClientSession(connector=connector, auto_decompress=False) as session,
                session.request(
                    method, target, data=form, headers=headers, allow_redirects=False, proxy=proxy
                ) as response,
            ):
                body = await read_body(response, limits.PROVIDER_RESPONSE_BYTES_MAX, TooLarge)
                return _Response(url, response.status, response.content_type, body)
        except TimeoutError:
            raise self.unavailable(f"{url} did not respond within {PROVIDER_REQUEST_S_MAX:g} s") from None
        except aiohttp.ClientConnectorCertificateError as error:
            reason = getattr(error.certificate_error, "verify_message", "")
            raise self.unavailable(f"the certificate of {url} is not trusted ({reason}): check the key ca") from None
        except aiohttp.ClientResponseError as error:  # its text would include a proxy's password
            raise self.unavailable(f"the request to {url} failed: {quoted(error.message)}") from None
        except (aiohttp.ClientError, OSError, ValueError, TooLarge, ConfigError) as error:
            raise self.unavailable(f"the request to {url} failed: {error}") from None

    def _decode[T](self, response: _Response, model: type[T]) -> T:
        if response.status != 200:
            raise self.unavailable(f"{response.url} responded with status {response.status}")
        try:
            return msgspec.json.decode(response.body, type=model, strict=False)
        except _UNDECODABLE as error:
            raise self.unavailable(f"the response from {response.url} is invalid: {error}") from None

    def _require_secure(self, url: str) -> None:
        """Plain HTTP is allowed only on loopback, and only for an issuer that uses it itself."""
        schemes = ("https://", "http://") if self.config.issuer.startswith("http://") else "https://"
        with suppress(ValueError):
            if url.isprintable() and url.startswith(schemes) and not in_the_clear(url):
                return
        raise self.unavailable(f"its discovery document names {quoted(url)}, which is not an https:// URL")

    def _rejection_error(self, rejection: _Rejection) -> SignInFailed | AuthorizationPending:
        if rejection.error in ("authorization_pending", "slow_down"):
            return AuthorizationPending(retry_after_s=_DEVICE_INTERVAL_S if rejection.error == "slow_down" else None)
        is_configuration = rejection.error in (*_CLIENT_ERRORS, "invalid_scope")
        reason = ": ".join(filter(None, (rejection.error, rejection.error_description)))
        advice = (
            "check client_id, client_secret_file, client_auth, scopes and the client's registration"
            if is_configuration
            else "sign in again"
        )
        return SignInFailed(
            f"the identity provider {self.config.name} rejected the sign-in with {quoted(reason)}: {advice}"
        )

    def unavailable(self, reason: str) -> ProviderUnavailable:
        return ProviderUnavailable(
            f"the identity provider {self.config.name} is unavailable: {reason}", outcome="not_applied"
        )
