"""A single client operation: its request, its retries through other servers, and its result or unknown outcome."""

import asyncio
import base64
import dataclasses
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

from raftfs.common.http import header_names
from raftfs.common.outgoing.sessions import NodeResponse, prevent_implicit_retry
from raftfs.limits import INLINE_BYTES_MAX
from tests.fault_injection.checkers import history as h
from tests.fault_injection.nemesis import bodies
from tests.fault_injection.nemesis.framed_writes import NOT_LEADER_STATUS, FrameSender, send_frame

ATTEMPT_S_MAX: Final = 4.0
OPERATION_S_MAX: Final = 12.0
_CONNECT_S_MAX: Final = 1.0
_GIVE_UP_CHANCE: Final = 0.3
"""The probability that a client does not retry a failed attempt, which leaves the outcome unknown."""

_BACKOFF_S: Final = 0.1
FRAMED: Final = "write frame"
"""Counts, among the responses, the write frames that the leader has accepted or rejected."""

VALUE_KEY: Final = "value"
"""The metadata key that holds a write's value, so that a listing shows which write produced each file."""

_REJECTION_RESULTS: Final[dict[tuple[str, int], str]] = {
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
_SUCCESS_RESULTS: Final[dict[tuple[str, int], str]] = {
    ("Write", 201): h.CREATED,
    ("Write", 200): h.REPLACED,
    ("Create", 201): h.CREATED,
    ("Swap", 200): h.REPLACED,
    ("Delete", 204): h.DELETED,
    ("Rename", 200): h.MOVED,
    ("Transaction", 200): h.DONE,
}
_RETRYABLE_STATUSES: Final = frozenset({502, 503, 504, 507})


class TargetServers(Protocol):
    """The servers to which clients send requests.

    ``tls`` is the context for verifying the servers (True for the default). ``headers`` are sent with every request.
    ``initial_nodes`` are the members through which all files are read at the end.
    """

    @property
    def urls(self) -> Mapping[str, str]: ...

    @property
    def initial_nodes(self) -> Sequence[str]: ...

    @property
    def tls(self) -> ssl.SSLContext | bool: ...

    @property
    def headers(self) -> Mapping[str, str]: ...

    def pick_server(self, rng: random.Random) -> str: ...


@dataclass
class ClientResults:
    """The results of all clients. ``anomalies`` are responses that no order of operations could explain. ``rejected``
    holds the operations that certainly had no effect, which the linearizability check omits."""

    history: list[h.Operation] = field(default_factory=list)
    rejected: list[h.Operation] = field(default_factory=list)
    anomalies: list[str] = field(default_factory=list)
    outcomes: Counter[str] = field(default_factory=Counter)
    responses: Counter[str] = field(default_factory=Counter)


@dataclass(frozen=True)
class _Request:
    method: str
    path: str
    headers: dict[str, str]
    body: bytes


@dataclass(frozen=True)
class _AttemptOutcome:
    """The outcome of one attempt. ``result`` is None unless the response was definitive. ``maybe_applied`` is True if
    the write may take or have taken effect. ``invalid`` marks a nonsensical response, which is not retried."""

    result: str | None
    revision: int | None
    maybe_applied: bool
    note: str
    etag: str | None = None
    invalid: bool = False


class RecordingClient:
    """A client with its own connections that records each operation and its outcome for the checker."""

    def __init__(self, name: str, servers: TargetServers, results: ClientResults, rng: random.Random) -> None:
        self._name, self._servers, self._results, self._rng = name, servers, results, rng
        timeout = aiohttp.ClientTimeout(connect=_CONNECT_S_MAX)
        self._session = aiohttp.ClientSession(
            timeout=timeout, headers=servers.headers, middlewares=(prevent_implicit_retry,)
        )
        self._frames = FrameSender(servers.urls, servers.initial_nodes, servers.tls, rng)

    async def close(self) -> None:
        await self._frames.close()
        await self._session.close()

    async def execute(
        self, call: h.Call, *, size: int = 200, etag: str | None = None, only: str | None = None
    ) -> tuple[str | None, str | None]:
        """Execute and record an operation, only through the server ``only`` if given. Return the result and, after a
        read, the ETag; (None, None) if there was no definitive response."""
        request = _build_request(call, size, etag)
        is_read = isinstance(call, h.Read | h.Names)
        start, maybe, tries = time.monotonic(), False, []
        while True:
            server = self._frames.node
            last = None if only else await self._try_frame(call, request)
            if last is None:
                server = only or self._servers.pick_server(self._rng)
                last = await self._send_attempt(call, request, server)
            tries.append(f"{server}:{last.note}")
            maybe = maybe or last.maybe_applied
            late = time.monotonic() - start > OPERATION_S_MAX
            is_finished = last.result is not None or last.invalid or late
            if is_finished or (only is None and self._rng.random() < _GIVE_UP_CHANCE):
                break
            await asyncio.sleep(_BACKOFF_S * len(tries))
        note = " ".join(tries)
        if last.result is not None:
            self._results.outcomes["ok"] += 1
            end = time.monotonic()
            self._results.history.append(h.Operation(call, last.result, start, end, self._name, last.revision, note))
        elif maybe and not is_read:
            self._results.outcomes["unknown"] += 1
            self._results.history.append(h.Operation(call, None, start, h.NEVER, self._name, None, note))
        else:
            self._results.outcomes["fail"] += 1
            self._results.rejected.append(h.Operation(call, None, start, time.monotonic(), self._name, None, note))
        return last.result, last.etag

    async def _try_frame(self, call: h.Call, request: _Request) -> _AttemptOutcome | None:
        """Send the attempt as a write frame, or return None without any effect."""
        connection = self._frames.pick_connection(request.method, request.path)
        if connection is None:
            return None
        headers = {**self._servers.headers, **request.headers}
        try:
            response = await send_frame(connection, request.method, request.path, headers, request.body, ATTEMPT_S_MAX)
        except (aiohttp.ClientError, TimeoutError) as error:
            self._frames.try_another_node()
            self._results.responses[type(error).__name__] += 1
            return _AttemptOutcome(None, None, maybe_applied=True, note=f"frame/{type(error).__name__}")
        if response is None:
            return None
        if response.status == NOT_LEADER_STATUS:  # the library, too, concludes that the write was not applied
            self._frames.try_another_node()
            return _AttemptOutcome(None, None, maybe_applied=False, note="frame/not-leader")
        outcome = self._classify_response(call, response, response.body, self._frames.node)
        if outcome.result is None:
            self._frames.try_another_node()
        else:
            self._results.responses[FRAMED] += 1
        return dataclasses.replace(outcome, note=f"frame/{outcome.note}")

    async def _send_attempt(self, call: h.Call, request: _Request, server: str) -> _AttemptOutcome:
        data = io.BytesIO(request.body) if request.body else None
        try:
            url = self._servers.urls[server] + request.path
            async with (
                asyncio.timeout(ATTEMPT_S_MAX),
                self._session.request(
                    request.method, url, headers=request.headers, data=data, ssl=self._servers.tls
                ) as response,
            ):
                body = await response.read()
                return self._classify_response(call, response, body, server)
        except aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError:
            self._results.responses["no connection"] += 1
            return _AttemptOutcome(None, None, maybe_applied=False, note="no-connection")
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            self._results.responses[type(error).__name__] += 1
            return _AttemptOutcome(None, None, maybe_applied=True, note=type(error).__name__)

    def _classify_response(self, call: h.Call, response: NodeResponse, body: bytes, server: str) -> _AttemptOutcome:
        kind = type(call).__name__
        self._results.responses[str(response.status)] += 1
        text = response.headers.get(header_names.REVISION)
        revision = None if text is None else int(text)
        note = f"{response.status}"
        if response.status in _RETRYABLE_STATUSES:
            outcome = response.headers.get(header_names.OUTCOME)
            return _AttemptOutcome(None, None, maybe_applied=outcome != "not_applied", note=f"{note}/{outcome}")
        if response.status == 200 and isinstance(call, h.Read):
            value = bodies.verify_and_parse_value(_parent_dir(call.path), body)
            if isinstance(value, bodies.CorruptBody):
                return self._record_anomaly(call, server, value.reason)
            return _AttemptOutcome(value, revision, maybe_applied=False, note=note, etag=response.headers.get("ETag"))
        if response.status == 200 and isinstance(call, h.Names):
            return _AttemptOutcome(_parse_listing(json.loads(body)), revision, maybe_applied=False, note=note)
        result = _SUCCESS_RESULTS.get((kind, response.status))
        if result is None:
            result, revision = _REJECTION_RESULTS.get((kind, response.status)), None  # ignore a rejection's revision
        if result is None:
            return self._record_anomaly(call, server, f"answer {response.status}: {body[:300]!r}")
        return _AttemptOutcome(result, revision, maybe_applied=False, note=note)

    def _record_anomaly(self, call: h.Call, server: str, detail: str) -> _AttemptOutcome:
        self._results.anomalies.append(f"{time.monotonic():.6f} {self._name} through {server}: {call}: {detail}")
        return _AttemptOutcome(None, None, maybe_applied=True, note="wrong", invalid=True)


def _build_request(call: h.Call, size: int, etag: str | None) -> _Request:
    headers = {"Raftfs-Timeout": f"{ATTEMPT_S_MAX - 0.5:g}"}
    match call:
        case h.Read(path):
            return _Request("GET", _file_url_path(path), headers, b"")
        case h.Names(path):
            return _Request("GET", f"/v1/dirs{quote(path)}", headers, b"")
    headers[header_names.IDEMPOTENCY_KEY] = str(uuid.uuid4())
    match call:
        case h.Write(path, value) | h.Create(path, value):
            if isinstance(call, h.Create):
                headers["If-None-Match"] = "*"
            headers[header_names.META_PREFIX + VALUE_KEY] = value
            return _Request(
                "PUT", _file_url_path(path), headers, bodies.generate_file_body(_parent_dir(path), value, size)
            )
        case h.Swap(path, _, value):
            assert etag is not None
            headers |= {"If-Match": etag, header_names.META_PREFIX + VALUE_KEY: value}
            return _Request(
                "PUT", _file_url_path(path), headers, bodies.generate_file_body(_parent_dir(path), value, size)
            )
        case h.Delete(path):
            return _Request("DELETE", _file_url_path(path), headers, b"")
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
            body = {
                "if": conditions,
                "do": [_encode_transaction_operation(one, min(size, INLINE_BYTES_MAX // 2)) for one in then],
            }
            return _Request("POST", "/v1/transactions", headers, json.dumps(body).encode())
        case _:
            raise NotImplementedError(f"the HTTP API has no {call}")


def _encode_transaction_operation(change: h.Call, size: int) -> dict[str, Any]:
    match change:
        case h.Write(path, value) | h.Create(path, value):
            data = base64.b64encode(bodies.generate_file_body(_parent_dir(path), value, size)).decode()
            only = isinstance(change, h.Create)
            return {"op": "write", "path": path, "data": data, "metadata": {VALUE_KEY: value}, "if_absent": only}
        case h.Delete(path):
            return {"op": "remove", "path": path}
        case h.Rename(source, target, replace):
            return {"op": "rename", "from": source, "to": target, "replace": replace}
        case _:
            raise NotImplementedError(f"a transaction has no {change}")


def _file_url_path(path: str) -> str:
    return f"/v1/files{quote(path)}"


def _parent_dir(path: str) -> str:
    """Return a path's parent directory. File contents embed it instead of the path, which a rename may change."""
    return path.rpartition("/")[0]


def _parse_listing(body: dict[str, Any]) -> str:
    return h.format_listing((entry["path"], entry["metadata"].get(VALUE_KEY, "(none)")) for entry in body["entries"])
