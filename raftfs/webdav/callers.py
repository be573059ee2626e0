"""Clients of the WebDAV server, and access to the store with their rights: a client's password is a token, which is
sent to the nodes."""

from __future__ import annotations

import base64
import binascii
import logging
from contextvars import ContextVar
from dataclasses import fields
from typing import Any, Final

from raftfs.client.gateway_client import DoorClient
from raftfs.client.options import Options
from raftfs.errors import Forbidden, RaftfsError, Unauthorized
from raftfs.net.addresses import in_the_clear
from raftfs.net.tokens import digest_of

log = logging.getLogger(__name__)

_READY_S_MAX: Final = 1.0
_token: ContextVar[str | None] = ContextVar("token", default=None)


class _CallersOptions(Options):
    """Options of a client library that sends the token of the request that is being answered."""

    def read_token(self) -> str | None:
        return _token.get()


class _CallersClient(DoorClient):
    def __init__(self, *given: Any, **options: Any) -> None:
        super().__init__(*given, **options)
        known = {field.name: getattr(self.options, field.name) for field in fields(Options)}
        self.options = _CallersOptions(**known | {"token": None})


class Callers:
    """Finds out which client sends a request. ``options`` say how this server reaches the cluster. They may contain a
    token of its own, which is never used for clients."""

    def __init__(self, options: Options) -> None:
        self.endpoints = options.endpoints
        self.store: DoorClient = _CallersClient.from_options(options)
        """A client library that uses the token which ``enter`` found for the present request."""
        self.own = None if options.token is None else DoorClient.from_options(options)
        self._shows_certificate = options.cert is not None
        self._is_overheard = any(map(in_the_clear, options.endpoints))
        if self._is_overheard:
            log.warning(
                "passwords will not be forwarded to %s, because they would cross the network unencrypted",
                ", ".join(self.endpoints),
            )

    async def enter(self, authorization: str) -> str:
        """Use the token in the header Authorization from now on, in this task.

        Returns a name for the client, derived from its token. It is empty for a client without a token, which nodes
        with access control refuse. Raises Unauthorized.
        """
        token = None if self._is_overheard else _token_in(authorization)
        digest = None if token is None else digest_of(token)
        if digest is not None:
            _token.set(token)
            return digest.hex()[:16]
        _token.set(None)
        # The nodes accept this server's certificate, and would accept a client without a token because of it.
        if self._shows_certificate and await self.are_asked():
            raise Unauthorized("authentication required: use an access token as the password")
        return ""

    async def are_asked(self) -> bool:
        """Return True if the nodes have access control. Raises Unauthorized if they do not accept the present
        client."""
        return (await self.store.whoami()).name is not None

    async def find_fault(self) -> str | None:
        """Return why the cluster does not answer now; None if it does."""
        _token.set(None)
        try:
            await (self.own or self.store).stat("/", timeout=_READY_S_MAX)
        except (Unauthorized, Forbidden):
            return None  # an answer, so the cluster works
        except RaftfsError as error:
            return error.detail
        return None

    async def close(self) -> None:
        await self.store.close()
        if self.own is not None:
            await self.own.close()


def _token_in(authorization: str) -> str | None:
    """Return the password of basic authentication, whatever the user name is, or a bearer token; None if there is
    neither."""
    scheme, _, given = authorization.strip().partition(" ")
    if scheme.lower() == "bearer":
        return given.strip()
    if scheme.lower() != "basic":
        return None
    try:
        return base64.b64decode(given, validate=True).decode().partition(":")[2].strip()
    except (binascii.Error, UnicodeDecodeError):
        return None
