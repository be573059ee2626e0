"""Authenticates WebDAV clients and scrapers of metrics, whose token a gateway forwards to the nodes."""

import base64
import binascii
import logging
from typing import Final

from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.credentials import Credentials
from raftfs.client.options import Options
from raftfs.common.http.monitoring.audit import UnauthorizedByGateway
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.net.tokens import digest_of
from raftfs.common.redaction import Secret, redact
from raftfs.errors import Forbidden, RaftfsError, Unauthorized
from raftfs.models import Whoami

log = logging.getLogger(__name__)

_READY_TIMEOUT_S: Final = 1.0


class CallerAuthenticator:
    """Identifies the caller of each request. ``options`` configure the gateway's connection to the cluster. A token in
    them is the gateway's own, and is never used on behalf of a caller. ``client``: one that has these options already,
    and whose connections to share."""

    def __init__(self, options: Options, client: GatewayClient | None = None) -> None:
        self.endpoints = options.endpoints
        self._client = client or GatewayClient._from_options(options)
        self._without_token = self._client.acting_as(Credentials())
        self.own_client = None if options.token is None else self._client
        self._has_client_cert = options.cert is not None
        self._is_unencrypted = any(map(in_the_clear, options.endpoints))
        if self._is_unencrypted:
            log.warning(
                "passwords will not be forwarded to %s, because they would cross the network unencrypted",
                ", ".join(self.endpoints),
            )

    def track_members(self) -> None:
        self._client.track_members()

    async def authenticate(self, authorization: str) -> tuple[GatewayClient, str]:
        """Return a client that sends the token in the Authorization header, and a caller ID derived from that token.
        The ID is empty without a token; nodes with access control reject such callers. Raises Unauthorized."""
        authorization = redact(authorization)
        token = None if self._is_unencrypted else redact(_extract_token(authorization))
        digest = None if token is None else digest_of(token)
        if digest is not None:  # so it is a literal token, and names no file
            return self._client.acting_as(Credentials(token)), digest.hex()[:16]
        # The nodes would otherwise authorize a caller without a token by the gateway's own certificate.
        if self._has_client_cert and await self._without_token.has_access_control():
            raise UnauthorizedByGateway("authentication required: use an access token as the password")
        return self._without_token, ""

    async def verify(self, authorization: str) -> Whoami:
        """Have the nodes identify a caller. Raises Unauthorized, and Unavailable."""
        authorization = redact(authorization)
        store, _ = await self.authenticate(authorization)
        return await store.auth.whoami()

    async def probe_for_cluster_error(self) -> str | None:
        """Return the reason why the cluster is not responding, or None if it responds."""
        try:
            await (self.own_client or self._without_token).probe_readiness(_READY_TIMEOUT_S)
        except Unauthorized, Forbidden:
            return None  # a rejection is a response, so the cluster is up
        except RaftfsError as error:
            return error.detail
        return None

    async def close(self) -> None:
        await self._client.close()


def _extract_token(authorization: str) -> str | None:
    """Return the bearer token or the Basic authentication password (ignoring the user name), or None."""
    scheme, _, given = authorization.strip().partition(" ")
    given = Secret(given)
    if scheme.lower() == "bearer":
        return given.strip()
    if scheme.lower() != "basic":
        return None
    try:
        return base64.b64decode(given, validate=True).decode().partition(":")[2].strip()
    except binascii.Error, UnicodeDecodeError:
        return None
