"""``fs.admin.tokens``, and the parser of grants."""

import builtins
from collections.abc import Iterable
from typing import Any

from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import flag_query_params, named_target
from raftfs.client.http.request import Request
from raftfs.common import permissions
from raftfs.common.net.tokens import (
    CHOSEN_S3_SECRET,
    CHOSEN_S3_SECRET_RULE,
    digest_of,
    make_s3_secret,
    make_token,
    s3_token,
)
from raftfs.common.protocol.headers import CHECKS_ACTIONS
from raftfs.common.redaction import Secret
from raftfs.errors import ConfigError, InvalidRequest, NotFound
from raftfs.models import Grant, S3Secret, TokenEntry, TokenList, TokenRequest
from raftfs.models.validation import build_model


class Tokens[C](Namespace[C]):
    """Access tokens, S3 keys, client certificates, and the credentials of people."""

    @call
    async def create(
        self,
        name: str,
        grants: Iterable[str] = (),
        *,
        token: str | None = None,
        expires_s: float | None = None,
        requests_per_s: int = 0,
        s3: bool = False,
        replace: bool = False,
        issuer: bool = False,
        timeout: float | None = None,
    ) -> str:
        """Create an access token and return it. Save it: the servers store only its SHA-256 hash, so it cannot be shown
        again.

        - ``grants``: the token's permissions. ``"writer:/builds"`` grants the role ``writer`` on ``/builds`` and
          everything below it. The roles are ``reader``, ``writer`` and ``admin``.
        - ``token``: register this previously generated token instead of generating a new one. With ``s3``, this is the
          secret key of your choice: 8 to 128 printable ASCII characters.
        - ``expires_s``: the token's lifetime in seconds. None means that it never expires.
        - ``requests_per_s``: the token's rate limit on each node. 0 means unlimited.
        - ``s3``: create an S3 access key with the ID ``name`` instead, and return its secret key. ``s3_secret``
          can retrieve the secret key later.
        - ``replace``: if a different token has this name, revoke it and its service accounts in the same step. Its
          share links stay valid only if the grants and limits stay the same.
        - ``issuer``: the tokens that it creates may outlive it and exceed its rate limit. Only an unrestricted
          administrator can allow that.

        The new token expires no later than yours, and shares your rate limit, unless yours is an issuer.

        Raises AlreadyExists, Forbidden.
        """
        is_secret_chosen = s3 and token is not None
        if token is None:
            token = Secret(make_s3_secret() if s3 else make_token())
        credential = {"s3_secret": token if s3 else None, "replace": replace or None, "issuer": issuer or None}
        if is_secret_chosen:
            if not CHOSEN_S3_SECRET.fullmatch(token):
                raise InvalidRequest(CHOSEN_S3_SECRET_RULE)
        elif (digest := digest_of(s3_token(token) if s3 else token)) is not None:
            credential["sha256"] = digest.hex()
        else:
            raise ConfigError("this is not a valid raftfs access token: omit it to have one generated")
        await self._register_credential(name, grants, expires_s, requests_per_s, timeout, **credential)
        return str(token)

    @call
    async def rotate(self, name: str, secret: str, *, timeout: float | None = None) -> None:
        """Give the S3 key ``name`` a new secret of 8 to 128 printable ASCII characters, in one step. The old secret and
        its temporary keys stop working. The key keeps its permissions, expiry, share links and service accounts, so
        revoke a stolen key instead.

        Raises NotFound, Forbidden, and PreconditionFailed for a user or service account.
        """
        if not CHOSEN_S3_SECRET.fullmatch(secret):
            raise InvalidRequest(CHOSEN_S3_SECRET_RULE)
        tokens = (await self._get("/v1/tokens", TokenList, timeout)).tokens
        key = next((one for one in tokens if one.name == name and one.s3), None)
        if key is None:
            raise NotFound(f"there is no S3 key {name!r}", outcome="not_applied")
        grants = [f"{grant.role}:{grant.prefix}" for grant in key.grants]
        await self._register_credential(
            name, grants, None, key.requests_per_s, timeout, s3_secret=secret, rotate=True, issuer=key.issuer
        )

    @call
    async def list(self, *, timeout: float | None = None) -> builtins.list[TokenEntry]:
        """Return the access tokens and certificates that you have permission to revoke, sorted by name."""
        return (await self._get("/v1/tokens", TokenList, timeout)).tokens

    @call
    async def revoke(
        self, name: str, *, shares: bool = False, descendants: bool = False, timeout: float | None = None
    ) -> None:
        """Revoke an access token or certificate, with its share links. The servers reject all further requests that
        use it.

        ``shares``: atomically also revoke the public shares and bucket policies that it created, which
        ``shares.list(token=name)`` returns. If the token no longer exists, revoke those of any earlier token with this
        name.

        ``descendants``: atomically also revoke the tokens, keys, shares and bindings that any token with this name
        created, directly or through others, as far as you may revoke them.

        Raises NotFound, Forbidden.
        """
        query = flag_query_params(shares=shares, descendants=descendants)
        await self._delete(named_target("tokens", name), timeout, query)

    @call
    async def s3_secret(self, name: str, *, disabled: bool = False, timeout: float | None = None) -> str:
        """Return the secret key of the S3 access key ``name``. S3 gateways use it to verify signatures.
        ``disabled``: also find a key that is disabled or has expired. Raises NotFound, Forbidden."""
        target = named_target("tokens", name) + "/s3"
        query = flag_query_params(disabled=disabled)
        request = Request("GET", target, query=query, headers={CHECKS_ACTIONS: "true"}, timeout_s=timeout)
        return (await self._fetch(request, S3Secret)).secret

    @call
    async def allow_certificate(
        self,
        name: str,
        grants: Iterable[str] = (),
        *,
        expires_s: float | None = None,
        requests_per_s: int = 0,
        issuer: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Authorize clients that present a client certificate with the common name ``name``. The other arguments are
        the same as for ``create``. ``list`` and ``revoke`` also apply to certificates."""
        await self._register_credential(
            name, grants, expires_s, requests_per_s, timeout, certificate=True, issuer=issuer or None
        )

    @call
    async def list_person(
        self, person: str | None = None, *, timeout: float | None = None
    ) -> builtins.list[TokenEntry]:
        """Return the personal keys and sessions of a person, given as ``PROVIDER:SUB``, or of everyone. ``list``
        does not include them. Raises Forbidden without ``admin:/``."""
        return (await self._get("/v1/people", TokenList, timeout, person=person)).tokens

    @call
    async def revoke_person(
        self,
        person: str,
        *,
        shares: bool = False,
        tokens: bool = False,
        descendants: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Revoke all sessions, personal keys and share links of a person, given as ``PROVIDER:SUB``. The person can
        sign in again for as long as the provider and a binding allow it.

        - ``shares``: also revoke the public shares and bucket policies that the person created.
        - ``tokens``: also revoke the ordinary tokens that the person created as an administrator.
        - ``descendants``: also revoke all tokens, keys, shares and bindings that descend from the person.

        Raises NotFound, Forbidden.
        """
        query = flag_query_params(shares=shares, tokens=tokens, descendants=descendants)
        await self._delete(named_target("people", person), timeout, query)

    async def _register_credential(
        self,
        name: str,
        grants: Iterable[str],
        expires_s: float | None,
        requests_per_s: int,
        timeout: float | None,
        **credential: Any,
    ) -> None:
        """Register a token or certificate. ``credential`` holds the request fields that identify it to the servers."""
        body = build_model(
            TokenRequest,
            name=name,
            grants=parse_grants(grants),
            expires_s=expires_s,
            requests_per_s=requests_per_s,
            **credential,
        )
        await self._write("POST", "/v1/tokens", body, TokenEntry, timeout)


def parse_grants(grants: Iterable[str]) -> list[Grant]:
    """Parse grants such as ``writer:/builds`` and ``get,put:/builds``. Raises InvalidRequest."""
    if isinstance(grants, str):
        grants = [grants]
    parsed = []
    for text in grants:
        role, _, prefix = text.partition(":")
        invalid = (
            f"{text!r} is not a valid permission: use ROLE:PATH, such as writer:/builds or reader:/, or ACTIONS:PATH, "
            "such as get,put:/builds"
        )
        if not prefix.startswith("/"):
            raise InvalidRequest(invalid)
        try:
            permissions.actions_of(role)
        except InvalidRequest as error:
            raise InvalidRequest(f"{invalid}; {error.detail}") from None
        parsed.append(build_model(Grant, role=role, prefix=prefix))
    return parsed
