"""A single client operation: its request, its retries through other servers, and its result or unknown outcome."""

from __future__ import annotations

import asyncio
import base64
import io
import json
import random
import ssl
import time
import uuid
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Protocol
from urllib.parse import quote

import aiohttp

from raftfs.fault_injection.checkers import history as h
from raftfs.fault_injection.nemesis import bodies
from raftfs.http import header_names
from raftfs.limits import INLINE_BYTES_MAX

TRY_S_MAX: Final = 4.0
OPERATION_S_MAX: Final = 12.0
_CONNECT_S_MAX: Final = 1.0
_GIVE_UP: Final = 0.3
"""The probability that a client does not retry a failed attempt, which leaves the outcome unknown."""

_PAUSE_S: Final = 0.1
VALUE_KEY: Final = "value"
"""The metadata key that holds a write's value, so that a listing shows which write produced each file."""

_REFUSED: Final[dict[tuple[str, int], str]] = {
    ("Create", 412): h.EXISTS,
    ("Swap", 412): h.MISMATCH,
    ("Delete", 404): h.MISSING,
    ("Rename", 404): h.MISSING,
    ("Rename", 409): h.EXISTS,
    ("Read", 404): h.MISSING,
    ("Transaction", 404): h.MISMATCH,
    ("Transaction", 409): h.MISMATCH,
    ("Transaction", 412): h.MISMATCH,
}
_DONE: Final[dict[tuple[str, int], str]] = {
    ("Write", 201): h.CREATED,
    ("Write", 200): h.REPLACED,
    ("Create", 201): h.CREATED,
    ("Swap", 200): h.REPLACED,
    ("Delete", 204): h.DELETED,
    ("Rename", 200): h.MOVED,
    ("Transaction", 200): h.DONE,
}
_UNSETTLED: Final = frozenset({502, 503, 504, 507})


async def _no_hidden_retry(
    request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Stop aiohttp from silently retrying a PUT on a stale keep-alive connection, by raising an error that it does not
    handle. If the retry failed to connect, the client would not know that the first attempt had been sent."""
    try:
        return await handler(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise aiohttp.ClientConnectionError(str(error) or "connection lost") from error


class Targets(Protocol):
    """The servers to which clients send requests.

    ``tls`` is the context for verifying the servers (True for the default). ``headers`` are sent with every request.
    ``initial_nodes`` are the members through which all files are read at the end.
    """

    @property
    def urls(self) -> Mapping[str, str]: ...

    @property
    def first(self) -> Sequence[str]: ...

    @property
    def tls(self) -> ssl.SSLContext | bool: ...

    @property
    def headers(self) -> Mapping[str, str]: ...

    def pick(self, dice: random.Random) -> str:
        """Return the server for the next request."""
        ...


@dataclass
class Notes:
    """The results of all clients. ``anomalies`` are responses that are wrong in any order of operations. ``rejected``
    operations certainly had no effect, and are not checked."""

    history: list[h.Operation] = field(default_factory=list)
    refused: list[h.Operation] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)
    outcomes: Counter[str] = field(default_factory=Counter)
    answers: Counter[str] = field(default_factory=Counter)


@dataclass(frozen=True)
class _Request:
    method: str
    path: str
    headers: dict[str, str]
    body: bytes


@dataclass(frozen=True)
class _Try:
    """The outcome of one attempt. ``result`` is None unless the response was definitive. ``maybe_applied`` is True if
    the write may take or have taken effect. ``invalid`` marks a nonsensical response, which is not retried."""

    result: str | None
    revision: int | None
    maybe: bool
    said: str
    etag: str | None = None
    wrong: bool = False


class RecordingClient:
    """A client with its own connections that records each operation and its outcome for the checker."""

    def __init__(self, name: str, servers: Targets, notes: Notes, dice: random.Random) -> None:
        self._name, self._servers, self._notes, self._dice = name, servers, notes, dice
        timeout = aiohttp.ClientTimeout(total=TRY_S_MAX, connect=_CONNECT_S_MAX)
        self._session = aiohttp.ClientSession(timeout=timeout, headers=servers.headers, middlewares=(_no_hidden_retry,))

    async def close(self) -> None:
        await self._session.close()

    async def do(
        self, call: h.Call, *, size: int = 200, etag: str | None = None, only: str | None = None
    ) -> tuple[str | None, str | None]:
        """Execute and record an operation, only through the server ``only`` if given. Return the result and, after a
        read, the ETag; (None, None) if there was no definitive response."""
        request = _request(call, size, etag)
        is_read = isinstance(call, h.Read | h.Names)
        begin, maybe, tries = time.monotonic(), False, []
        while True:
            server = only or self._servers.pick(self._dice)
            done = await self._try(call, request, server)
            tries.append(f"{server}:{done.said}")
            maybe = maybe or done.maybe
            late = time.monotonic() - begin > OPERATION_S_MAX
            if done.result is not None or done.wrong or late or (only is None and self._dice.random() < _GIVE_UP):
                break
            await asyncio.sleep(_PAUSE_S * len(tries))
        note = " ".join(tries)
        if done.result is not None:
            self._notes.outcomes["ok"] += 1
            end = time.monotonic()
            self._notes.history.append(h.Operation(call, done.result, begin, end, self._name, done.revision, note))
        elif maybe and not is_read:
            self._notes.outcomes["unknown"] += 1
            self._notes.history.append(h.Operation(call, None, begin, h.NEVER, self._name, None, note))
        else:
            self._notes.outcomes["fail"] += 1
            self._notes.refused.append(h.Operation(call, None, begin, time.monotonic(), self._name, None, note))
        return done.result, done.etag

    async def _try(self, call: h.Call, request: _Request, server: str) -> _Try:
        data = io.BytesIO(request.body) if request.body else None
        try:
            async with self._session.request(
                request.method,
                self._servers.urls[server] + request.path,
                headers=request.headers,
                data=data,
                ssl=self._servers.tls,
            ) as answer:
                body = await answer.read()
                return self._understand(call, answer, body, server)
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError):
            self._notes.answers["no connection"] += 1
            return _Try(None, None, maybe=False, said="no-connection")
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            self._notes.answers[type(error).__name__] += 1
            return _Try(None, None, maybe=True, said=type(error).__name__)

    def _understand(self, call: h.Call, answer: aiohttp.ClientResponse, body: bytes, server: str) -> _Try:
        kind = type(call).__name__
        self._notes.answers[str(answer.status)] += 1
        text = answer.headers.get(header_names.REVISION)
        revision = None if text is None else int(text)
        said = f"{answer.status}"
        if answer.status in _UNSETTLED:
            outcome = answer.headers.get(header_names.OUTCOME)
            return _Try(None, None, maybe=outcome != "not_applied", said=f"{said}/{outcome}")
        if answer.status == 200 and isinstance(call, h.Read):
            value = bodies.value_of(_place(call.path), body)
            if isinstance(value, bodies.Damage):
                return self._wrong(call, server, value.text)
            return _Try(value, revision, maybe=False, said=said, etag=answer.headers.get("ETag"))
        if answer.status == 200 and isinstance(call, h.Names):
            return _Try(_listed(json.loads(body)), revision, maybe=False, said=said)
        told = _DONE.get((kind, answer.status))
        if told is None:
            told, revision = _REFUSED.get((kind, answer.status)), None  # ignore a rejection's revision
        if told is None:
            return self._wrong(call, server, f"answer {answer.status}: {body[:300]!r}")
        return _Try(told, revision, maybe=False, said=said)

    def _wrong(self, call: h.Call, server: str, what: str) -> _Try:
        self._notes.wrong.append(f"{time.monotonic():.6f} {self._name} through {server}: {call}: {what}")
        return _Try(None, None, maybe=True, said="wrong", wrong=True)


def _request(call: h.Call, size: int, etag: str | None) -> _Request:
    headers = {"Raftfs-Timeout": f"{TRY_S_MAX - 0.5:g}"}
    match call:
        case h.Read(path):
            return _Request("GET", _file(path), headers, b"")
        case h.Names(path):
            return _Request("GET", f"/v1/dirs{quote(path)}", headers, b"")
    headers[header_names.IDEMPOTENCY_KEY] = str(uuid.uuid4())
    match call:
        case h.Write(path, value) | h.Create(path, value):
            if isinstance(call, h.Create):
                headers["If-None-Match"] = "*"
            headers[header_names.META_PREFIX + VALUE_KEY] = value
            return _Request("PUT", _file(path), headers, bodies.make(_place(path), value, size))
        case h.Swap(path, _, value):
            assert etag is not None
            headers |= {"If-Match": etag, header_names.META_PREFIX + VALUE_KEY: value}
            return _Request("PUT", _file(path), headers, bodies.make(_place(path), value, size))
        case h.Delete(path):
            return _Request("DELETE", _file(path), headers, b"")
        case h.Rename(source, target, replace):
            headers["Content-Type"] = "application/json"
            move = {"from": source, "to": target, "replace": replace}
            return _Request("POST", "/v1/rename", headers, json.dumps(move).encode())
        case h.Transaction(when, then):
            headers["Content-Type"] = "application/json"
            conditions = [
                {"path": path} | ({"exists": False} if etag is None else {"revision": int(etag.strip('"r'))})
                for path, _ in when
            ]
            asked = {"if": conditions, "do": [_operation(one, min(size, INLINE_BYTES_MAX // 2)) for one in then]}
            return _Request("POST", "/v1/transactions", headers, json.dumps(asked).encode())
        case _:
            raise NotImplementedError(f"the HTTP API has no {call}")


def _operation(change: h.Call, size: int) -> dict[str, Any]:
    match change:
        case h.Write(path, value) | h.Create(path, value):
            data = base64.b64encode(bodies.make(_place(path), value, size)).decode()
            only = isinstance(change, h.Create)
            return {"op": "write", "path": path, "data": data, "metadata": {VALUE_KEY: value}, "if_absent": only}
        case h.Delete(path):
            return {"op": "remove", "path": path}
        case h.Rename(source, target, replace):
            return {"op": "rename", "from": source, "to": target, "replace": replace}
        case _:
            raise NotImplementedError(f"a transaction has no {change}")


def _file(path: str) -> str:
    return f"/v1/files{quote(path)}"


def _place(path: str) -> str:
    """Return the directory of a path. Bodies are bound to it, because files may be renamed within it."""
    return path.rpartition("/")[0]


def _listed(answer: dict[str, Any]) -> str:
    return h.listing((entry["path"], entry["metadata"].get(VALUE_KEY, "(none)")) for entry in answer["entries"])
