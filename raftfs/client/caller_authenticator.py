"""Authenticates WebDAV clients and scrapers of metrics, whose token a gateway forwards to the nodes."""

from __future__ import annotations

import base64
import binascii
import logging
from contextvars import ContextVar
from dataclasses import fields
from typing import Any, Final

from raftfs.client.gateway_client import GatewayClient
from raftfs.client.options import Options
from raftfs.common.http.monitoring.audit import UnauthorizedByGateway
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.net.tokens import digest_of
from raftfs.errors import Forbidden, RaftfsError, Unauthorized

log = logging.getLogger(__name__)

_READY_TIMEOUT_S: Final = 1.0
_caller_token: ContextVar[str | None] = ContextVar("token", default=None)


class _CallerTokenOptions(Options):
    def read_token(self) -> str | None:
        return _caller_token.get()


class _CallerTokenClient(GatewayClient):
    def __init__(self, *given: Any, **options: Any) -> None:
        super().__init__(*given, **options)
        known = {field.name: getattr(self.options, field.name) for field in fields(Options)}
        self.options = _CallerTokenOptions(**known | {"token": None})


class CallerAuthenticator:
    """Identifies the caller of each request. ``options`` configure the gateway's connection to the cluster. A token in
    them is the gateway's own, and is never used on behalf of a caller."""

    def __init__(self, options: Options) -> None:
        self.endpoints = options.endpoints
        self.store: GatewayClient = _CallerTokenClient.from_options(options)
        """A client that sends the token that ``authenticate`` found for the current request."""
        self.own_client = None if options.token is None else GatewayClient.from_options(options)
        self._has_client_cert = options.cert is not None
        self._is_unencrypted = any(map(in_the_clear, options.endpoints))
        if self._is_unencrypted:
            log.warning(
                "passwords will not be forwarded to %s, because they would cross the network unencrypted",
                ", ".join(self.endpoints),
            )

    async def authenticate(self, authorization: str) -> str:
        """Use the token in the Authorization header for the rest of this task, and return a caller ID derived from it.
        The ID is empty without a token; nodes with access control reject such callers. Raises Unauthorized."""
        token = None if self._is_unencrypted else _extract_token(authorization)
        digest = None if token is None else digest_of(token)
        if digest is not None:
            _caller_token.set(token)
            return digest.hex()[:16]
        _caller_token.set(None)
        # The nodes would otherwise authorize a caller without a token by the gateway's own certificate.
        if self._has_client_cert and await self.has_access_control():
            raise UnauthorizedByGateway("authentication required: use an access token as the password")
        return ""

    async def verify(self, authorization: str) -> None:
        """Have the nodes check a caller who makes no other request. Raises Unauthorized, and Unavailable."""
        await self.authenticate(authorization)
        await self.store.auth.whoami()

    async def has_access_control(self) -> bool:
        """Ask the nodes whether access control is enabled. Raises Unauthorized if they reject the current caller."""
        return (await self.store.auth.whoami()).name is not None

    async def probe_for_cluster_error(self) -> str | None:
        """Return the reason why the cluster is not responding, or None if it responds."""
        _caller_token.set(None)
        try:
            await (self.own_client or self.store).probe_readiness(_READY_TIMEOUT_S)
        except (Unauthorized, Forbidden):
            return None  # a rejection is a response, so the cluster is up
        except RaftfsError as error:
            return error.detail
        return None

    async def close(self) -> None:
        await self.store.close()
        if self.own_client is not None:
            await self.own_client.close()


def _extract_token(authorization: str) -> str | None:
    """Return the bearer token or the Basic authentication password (ignoring the user name), or None."""
    scheme, _, given = authorization.strip().partition(" ")
    if scheme.lower() == "bearer":
        return given.strip()
    if scheme.lower() != "basic":
        return None
    try:
        return base64.b64decode(given, validate=True).decode().partition(":")[2].strip()
    except (binascii.Error, UnicodeDecodeError):
        return None
