"""Verifies JWTs. ``joserfc`` checks the signatures; only keys that the issuer has published are ever used."""

import warnings
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Any, Final, TypeGuard

import msgspec
from joserfc import jws
from joserfc.errors import JoseError, SecurityWarning
from joserfc.jwk import JWKRegistry, Key, RSAKey

from raftfs import limits
from raftfs.errors import InvalidJwt, JwtExpired

JWT_CLOCK_SKEW_S_MAX: Final = 60  # tolerated between the provider's clock and the cluster time
PROVIDER_KEYS_MAX: Final = 100  # further keys of a provider are ignored

ALGORITHMS: Final = (
    "RS256",
    "RS384",
    "RS512",
    "PS256",
    "PS384",
    "PS512",
    "ES256",
    "ES384",
    "ES512",
    "EdDSA",
    "Ed25519",
)
"""No HMAC: its key would be the client secret, so everyone who knows that secret could sign in as anyone."""
_RSA_BITS_MIN: Final = 2048
_LOGOUT_EVENT: Final = "http://schemas.openid.net/event/backchannel-logout"
_MALFORMED: Final = (JoseError, ValueError, TypeError, LookupError, AttributeError, RecursionError)
"""What ``joserfc`` and the JSON decoders raise for input of the wrong shape."""
_REGISTRY: Final = jws.JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
_REGISTRY.max_header_length = limits.JWT_BYTES_MAX  # some issuers include their certificate chain
_REGISTRY.max_payload_length = limits.PROVIDER_RESPONSE_BYTES_MAX  # an ID token may contain a picture
warnings.filterwarnings("ignore", category=SecurityWarning)  # about the name "EdDSA", and keys that are skipped here


def import_keys(entries: Sequence[Any]) -> list[Key]:
    """Return the usable public keys of a JWKS. Others are skipped, as RFC 7517 requires."""
    keys = []
    for entry in entries[:PROVIDER_KEYS_MAX]:
        with suppress(*_MALFORMED):
            key = JWKRegistry.import_key(entry)
            is_weak = isinstance(key, RSAKey) and key.public_key.key_size < _RSA_BITS_MIN
            if key.key_type != "oct" and not is_weak:
                keys.append(key)
    return keys


class Jwt:
    """A parsed JWT. Its ``claims`` are untrusted until its signature and ``check_claims`` have passed. Raises
    InvalidJwt."""

    def __init__(self, text: str) -> None:
        try:
            self._signed = jws.extract_compact(text.strip().encode("ascii"), registry=_REGISTRY)
            self.claims = msgspec.json.decode(self._signed.payload, type=dict[str, Any])
            algorithm, self.key_id = self._signed.protected["alg"], self._signed.protected.get("kid")
        except (*_MALFORMED, msgspec.DecodeError):
            raise InvalidJwt("this is not a signed JWT: expected three base64url parts, separated by dots") from None
        if algorithm not in ALGORITHMS:
            raise InvalidJwt(f"the JWT's algorithm {quoted(algorithm)} is not accepted; use {', '.join(ALGORITHMS)}")

    def is_signed_by(self, keys: Sequence[Key]) -> bool:
        for key in keys:
            if self.key_id is None or key.kid in (None, self.key_id):
                with suppress(*_MALFORMED):  # such as a key of another type
                    if jws.validate_compact(self._signed, key, registry=_REGISTRY):
                        return True
        return False

    def has_audience(self, accepted: Collection[str]) -> bool:
        audience = self.claims.get("aud")
        return any(one in accepted for one in (audience if isinstance(audience, list) else [audience]))

    def check_claims(self, audiences: Sequence[str], now_s: float) -> None:
        """Raise InvalidJwt or JwtExpired unless the JWT is meant for one of ``audiences``, and is valid now."""
        if not self.has_audience(audiences):
            accepted = " or ".join(map(repr, audiences))
            raise InvalidJwt(f"the JWT's audience is {quoted(self.claims.get('aud'))}, but must be {accepted}")
        if self._is_event():
            raise InvalidJwt("the JWT reports an event, such as a logout, and is no proof of identity")
        expiry_s, start_s, subject = self.claims.get("exp"), self.claims.get("nbf", 0), self.claims.get("sub")
        if not (_is_time(expiry_s) and _is_time(start_s)):
            raise InvalidJwt("the JWT has no valid validity period: exp is required, and exp and nbf must be times")
        if expiry_s <= now_s:
            raise JwtExpired(f"the JWT expired {now_s - expiry_s:.0f} s ago, according to the cluster's clock")
        if start_s > now_s + JWT_CLOCK_SKEW_S_MAX:
            raise InvalidJwt(f"the JWT becomes valid only in {start_s - now_s:.0f} s, according to the cluster's clock")
        if not (
            isinstance(subject, str) and subject.isprintable() and 0 < len(subject.encode()) <= limits.CLAIM_BYTES_MAX
        ):
            raise InvalidJwt(f"the JWT's subject (sub) must be printable text of 1 to {limits.CLAIM_BYTES_MAX} bytes")

    def _is_event(self) -> bool:
        kind = str(self._signed.protected.get("typ")).lower().removeprefix("application/")
        events = self.claims.get("events")
        return kind in ("logout+jwt", "secevent+jwt") or (isinstance(events, dict) and _LOGOUT_EVENT in events)


def quoted(value: object) -> str:
    """Return foreign text or JSON for an error message: short, and without control characters."""
    return "missing" if value is None else repr(value)[: limits.QUOTED_CLAIM_CHARACTERS_MAX]


def _is_time(value: Any) -> TypeGuard[float]:
    return type(value) in (int, float) and 0 <= value <= limits.CLOCK_MS_MAX
