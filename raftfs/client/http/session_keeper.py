"""Provides the token of a client that was given none: the session that ``raftfs login`` stored, or one for which the
workload's JWT is exchanged. Gateways never have a keeper, because they send requests on behalf of others."""

import asyncio
import math
import os
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, TypeAlias

from raftfs import models
from raftfs.client import stored_sessions
from raftfs.client.http.credentials import Credentials
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import parse_model
from raftfs.client.http.retry import NOT_SENT, AttemptFailure, CallDeadline
from raftfs.client.options import Options
from raftfs.common.net.tokens import digest_of, make_token, read_jwt
from raftfs.common.redaction import Secret, redact
from raftfs.errors import DeadlineExceeded, Forbidden, NotFound, RaftfsError, Unauthorized, Unavailable, UnknownOutcome
from raftfs.models.validation import build_model

SESSION_RENEW_S_MAX: Final = 2.0  # how long a request waits for the renewal of a session that is still valid
SESSION_RENEW_RETRY_S: Final = 30.0  # after such a renewal has failed
SIGN_OUT_S_MAX: Final = 1.0  # how long closing a client waits for the revocation of its workload's session

SESSION_ENDED: Final = "your session has expired or was revoked: run `raftfs login`"

Fetch: TypeAlias = Callable[[Request], Awaitable[bytes]]
"""Sends a request without the session, and returns the response body."""


def _uses_session(request: Request) -> bool:
    """Return False for the requests of a sign-in, which must work although the session has expired."""
    is_sign_in = request.target == "/v1/session" and request.method == "POST"
    return not is_sign_in and not request.target.startswith("/v1/providers")


async def fetch_cluster_identity(fetch: Fetch, options: Options, timeout_s: float | None = None) -> str | None:
    response = await fetch(Request("GET", "/v1/cluster/leader", timeout_s=timeout_s))
    return parse_model(models.LeaderStatus, response, options.endpoints[0]).identity


class SessionKeeper:
    """The session that all transports of one client share. ``token`` is None while there is none."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._credentials = Credentials()
        self._due_s = -math.inf  # the monotonic time at which to look for a new token
        self._signed_in_pid: int | None = None  # the process that exchanged the JWT
        self._lock = asyncio.Lock()
        self._lock_owner: tuple[int, asyncio.AbstractEventLoop] | None = None

    def __repr__(self) -> str:
        return f"<SessionKeeper, {'no' if self.token is None else 'with a'} session>"

    @property
    def is_due(self) -> bool:
        return time.monotonic() >= self._due_s

    @property
    def token(self) -> str | None:
        return redact(self._credentials.token)

    def current(self) -> Credentials:
        return self._credentials

    async def attempt_in_session[T](
        self, request: Request, attempt: Callable[[Credentials], Awaitable[T]], fetch: Fetch, deadline: CallDeadline
    ) -> T:
        """Make an attempt with the session's token. If that is rejected, try once more with a new one."""
        if not _uses_session(request):
            return await attempt(Credentials())
        if self.is_due:
            await _sign_in_for(request, self.refresh(fetch, deadline.left_s(asyncio.get_running_loop().time())))
        token = self.token
        was_sent = request.pending is not None and not request.pending.is_claimed  # maybe with an older token
        try:
            return await attempt(self._credentials)
        except AttemptFailure as failure:
            if not isinstance(failure.error, Unauthorized):
                raise
            replacing = self.replace(token, fetch, deadline.left_s(asyncio.get_running_loop().time()))
            if await _sign_in_for(request, replacing) or was_sent:
                if request.body is not None and not request.body.can_replay:
                    raise
                return await attempt(self._credentials)
            if self._options.jwt is not None or self.token is None:  # it is not a stored session
                raise
            if not request.mutation and self._options.cert is None:  # a certificate would be another identity
                try:
                    return await attempt(Credentials())  # the path may be public
                except AttemptFailure as anonymous:
                    # A share may hide an entry that the session could read, so NotFound proves nothing.
                    if not isinstance(anonymous.error, Unauthorized | Forbidden | NotFound):
                        raise
            failure.error.detail = SESSION_ENDED
            failure.error.is_session_ended = True
            raise

    async def refresh(self, fetch: Fetch, timeout_s: float) -> None:
        """Get the first token, or renew one that is still valid. A failed renewal is not an error, and is repeated
        later: the session has half of its lifetime left."""
        if self.token is None:
            await self.replace(None, fetch, timeout_s)
            return
        self._due_s = time.monotonic() + SESSION_RENEW_RETRY_S
        with suppress(RaftfsError):
            await self.replace(self.token, fetch, min(timeout_s / 2, SESSION_RENEW_S_MAX))

    async def replace(self, old: str | None, fetch: Fetch, timeout_s: float) -> bool:
        """Get a token in place of ``old``, and return True if there is another one. Raises the error of the sign-in."""
        loop = asyncio.get_running_loop()
        if self._lock_owner != (owner := (os.getpid(), loop)):
            self._lock, self._lock_owner = asyncio.Lock(), owner
        end_s = loop.time() + timeout_s
        try:
            async with asyncio.timeout_at(end_s):
                await self._lock.acquire()
        except TimeoutError:
            raise DeadlineExceeded("the deadline passed during the sign-in") from None
        try:
            if self.token == old:  # otherwise a concurrent call has replaced it
                left_s = max(end_s - loop.time(), 0.001)
                if self._options.jwt is None:
                    await self._load_stored_session(fetch, left_s)
                else:
                    await self._exchange_jwt(Secret(self._options.jwt), fetch, left_s)
        finally:
            self._lock.release()
        return self.token != old

    async def sign_out(self, fetch: Fetch) -> None:
        """Try to revoke a session that this process got for a JWT, so that those of short commands do not pile up."""
        if self._signed_in_pid == os.getpid():
            self._signed_in_pid = None
            headers = {"Authorization": Secret(f"Bearer {self.token}")}
            with suppress(RaftfsError, RuntimeError):  # RuntimeError: a concurrent call has closed the client
                await fetch(Request("DELETE", "/v1/session", headers=headers, mutation=True, timeout_s=SIGN_OUT_S_MAX))

    async def _load_stored_session(self, fetch: Fetch, timeout_s: float) -> None:
        options = self._options
        stored = sorted(stored_sessions.load_all(), key=lambda one: one.connection is None)  # the connection's first
        found = [one for one in stored if one.applies_to(options.endpoints, options.cert, options.connection)]
        if found:  # the same URL may lead to another cluster by now, as with a forwarded port
            cluster = await fetch_cluster_identity(fetch, options, timeout_s)
            found = [one for one in found if one.cluster == cluster]
        self._credentials = Credentials(found[0].token if found else None)
        self._due_s = math.inf

    async def _exchange_jwt(self, given: str, fetch: Fetch, timeout_s: float) -> None:
        token = Secret(make_token())
        sent_s = time.monotonic()
        digest = digest_of(token)
        assert digest is not None
        body = build_model(models.sign_in.SignInRequest, jwt=read_jwt(given), sha256=digest.hex())
        try:
            response = await fetch(json_request("POST", "/v1/session", body, timeout_s))
        except UnknownOutcome as error:  # the caller would take it for the outcome of its own request
            raise Unavailable(f"the sign-in with the JWT did not finish: {error.detail}") from None
        entry = parse_model(models.TokenEntry, response, self._options.endpoints[0])
        lifetime_s = math.inf if entry.expires_ms is None else (entry.expires_ms - entry.created_ms) / 1000
        self._credentials = Credentials(token)
        self._due_s = sent_s + lifetime_s / 2
        self._signed_in_pid = os.getpid()


async def _sign_in_for[T](request: Request, signing_in: Awaitable[T]) -> T:
    """Await a call of the keeper. Its error is that of an attempt of ``request`` that was never sent."""
    try:
        return await signing_in
    except RaftfsError as error:
        error.outcome = "not_applied" if request.mutation else None
        raise AttemptFailure(error, NOT_SENT._replace(retryable=False)) from None
