"""Strict decoding of a request: route, path, query, deadline and body.

The path is taken verbatim from the request line and never normalised, so ``a/../b`` reaches ``raftfs.common.paths``
unchanged and is rejected there, however its dots are encoded.
"""

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, NamedTuple
from urllib.parse import unquote_to_bytes, urlencode

import msgspec
from multidict import istr

from raftfs.common.http import header_names
from raftfs.common.http.admission_ticket import Ticket
from raftfs.common.http.body import RequestBody
from raftfs.common.http.connection_shares import ConnectionShares
from raftfs.common.http.error_disclosure import Disclosure
from raftfs.common.http.interned_headers import InternedHeaders, MutableHeaders
from raftfs.common.http.proxies import NO_PROXIES, Headers, ReverseProxies
from raftfs.common.http.rate_limits import Allowance
from raftfs.common.net.tls import common_name
from raftfs.common.protocol.headers import LIBRARY_USER_AGENT
from raftfs.common.protocol.routes import ROUTES, ROUTES_WITH_SUBJECT, RequiredAccess, find_route
from raftfs.common.protocol.write_frames import FramedWrite
from raftfs.common.redaction import Secret, redact
from raftfs.errors import InvalidPath, InvalidRequest, MethodNotAllowed, PreconditionFailed, RaftfsError
from raftfs.limits import QUERY_PARAMETERS_MAX, REQUEST_DEADLINE_S_MAX

_ABSOLUTE_URL_PREFIX: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://[^/?#]*")
_BAD_ESCAPE: Final = re.compile(rb"%(?![0-9A-Fa-f]{2})")
# Read for every request; an ``istr`` key is faster to look up.
_TIMEOUT_HEADER, _FORWARDED_HEADER = istr(header_names.TIMEOUT), istr(header_names.FORWARDED)
_FLAG_VALUES: Final = {"": True, "true": True, "1": True, "false": False, "0": False}

Schema = Mapping[str, Any]
FLAG_SCHEMA: Final[Schema] = {"anyOf": [{"type": "boolean"}, {"const": ""}], "default": False}
"""The schema of a boolean query parameter. A name without a value means true."""


class ConnectionPeer(NamedTuple):
    """The remote end of a connection: the client, a reverse proxy or a forwarding server."""

    address: str = ""
    certificate: Mapping[str, Any] | None = None  # as returned by ``SSLSocket.getpeercert``
    supports_zero_copy: bool = False  # the kernel may copy to this connection from files and other sockets
    server_address: str = ""  # the IP address to which it has connected


class QueryParameters:
    """The query parameters of a request. Each may appear once, and is converted according to its JSON schema."""

    __slots__ = ("_allowed", "_values")

    def __init__(self, text: str, allowed: Mapping[str, Schema], *, strict: bool = True) -> None:
        self._allowed = allowed
        self._values: dict[str, Any] = {}
        if text.count("&") >= QUERY_PARAMETERS_MAX:
            raise InvalidRequest(f"too many query parameters; the limit is {QUERY_PARAMETERS_MAX}")
        for piece in filter(None, text.split("&")):
            raw_name, _, raw_value = piece.partition("=")
            name, value = _decode_query(raw_name), _decode_query(raw_value)
            if name not in allowed and not strict:
                continue
            if name not in allowed:
                known = ", ".join(sorted(allowed)) or "none"
                raise InvalidRequest(f"unknown query parameter {name!r}; allowed here: {known}")
            if name in self._values:
                raise InvalidRequest(f"duplicate query parameter {name!r}")
            self._values[name] = _parse_query_value(name, value, allowed[name])

    def get(self, name: str) -> Any:
        """Return a parameter's value. If it is absent, return its schema's default, or None."""
        return self._values[name] if name in self._values else self._allowed.get(name, {}).get("default")

    def __contains__(self, name: str) -> bool:
        return name in self._values


class ClientInfo(msgspec.Struct):
    """The original client of a request, behind any proxies and forwarders. Used for forwarding and the audit log."""

    address: str = ""
    certificate: str | None = None  # the common name in its certificate
    folder: str = ""  # the reverse proxy's path prefix; usually empty
    unknown_host: str = ""  # a requested host name that the server does not recognise; such a request needs a token
    name: str = ""  # "" until the client is authenticated
    touched: Iterable[str] = ()  # the paths whose permissions were checked
    token: str = ""  # the name of the session or personal key, if the client is a person
    provider: str = ""  # the identity provider of a rejected sign-in
    rejection: str = ""  # why the sign-in was rejected


class AuditedItem(msgspec.Struct, frozen=True):
    """One path of a write whose paths succeed or fail separately, and therefore get an audit record each."""

    path: str
    error: RaftfsError | None
    revision: int | None


class Request(msgspec.Struct, eq=False):
    """An incoming HTTP request. Construction never fails; ``route_and_validate`` validates it."""

    # As received. After ``resolve``, ``target`` is ASCII, lacks the proxy's path prefix and can be forwarded.
    method: str
    target: str
    headers: Headers
    body: RequestBody
    timeout_s: float
    peer: ConnectionPeer = ConnectionPeer()
    client: ClientInfo = msgspec.field(default_factory=ClientInfo)
    is_head: bool = False  # the response has no body; ``method`` may be changed later
    frame_bytes_max: int | None = None  # on a multiplexed connection: the most file content that the sender accepts
    accepts_entry: bool = False  # see ``FramedRequest``
    framed_write: FramedWrite | None = None  # completes the target and the headers, until ``expand_framed_write``
    shares: ConnectionShares | None = None  # of the server that received the request
    ticket: Ticket | None = None  # its place in that server's admission control

    # Set by ``resolve``, except that ``parse_query`` sets ``query``.
    route: str = "none"  # a key of ``routes.ROUTES``; "none" until resolved
    path: str = "/"  # the route's decoded path parameter, not yet validated by ``raftfs.common.paths``
    query: QueryParameters = QueryParameters("", {})
    write: bool = False
    deadline: float = 0.0  # in event loop time

    # Set while the request is handled.
    subject: str = ""  # the member, token or snapshot concerned, for the audit log
    reveals_secrets: bool = False  # the response does, so the request is audited even if it is a read
    audited_items: list[AuditedItem] | None = None
    permission_changes: Mapping[str, list[str]] | None = None  # further fields of the audit record, such as "attach"
    is_probe: bool = False  # a server asks whether a path is public or an origin allowed, so a rejection is not audited
    allowed_origin: str = ""  # of the page on another origin that may read the response
    grants_digest: str = ""  # for the response; see ``protocol.headers.GRANTS_DIGEST``
    disclosure: Disclosure = Disclosure.ALL  # how much of an error the response may show
    spare_key: str | None = None  # idempotency key that a forwarder added, because the client sent none
    relayed: bool = False  # another node has handled and audited the request
    reserved_bytes: int = 0  # see ``RequestDispatcher.try_reserve_memory``
    share_owner: str = ""  # see ``claim_connection_share``
    arrived_s: float = msgspec.field(default_factory=time.perf_counter)
    # The event loop's clock. It is stored because looking up the loop costs a system call.
    clock: Callable[[], float] = msgspec.field(default_factory=lambda: asyncio.get_running_loop().time)
    # Completes a request that the fast path has already resolved and admitted.
    resume: Callable[[], Awaitable[Any]] | None = None

    def __post_init__(self) -> None:
        self.is_head, self.write = self.method == "HEAD", self.method in header_names.WRITE_METHODS

    def __repr__(self) -> str:
        return f"<Request {self.method} {self.route}>"  # the headers, and the target of a share link, are secret

    @property
    def required_access(self) -> RequiredAccess:
        return ROUTES[self.route].methods[self.method]

    @property
    def may_name_own_revision(self) -> bool:
        """Whether a bare ``revision`` may be a file's own. The library's is a point in time, and it sends no User-Agent
        over a multiplexed connection."""
        return self.headers.get("User-Agent", LIBRARY_USER_AGENT) != LIBRARY_USER_AGENT

    def route_and_validate(self, proxies: ReverseProxies = NO_PROXIES) -> None:
        """Route the request and validate its head. Raises NoSuchRoute, MethodNotAllowed, InvalidPath,
        InvalidRequest or PreconditionFailed."""
        raw = self.target
        if not raw.startswith("/") and (absolute := _ABSOLUTE_URL_PREFIX.match(raw)):
            raw = raw[absolute.end() :] or "/"
        if proxies.path_prefix:
            raw = self._strip_path_prefix(raw, proxies)
        self.target = raw if raw.isascii() else _escape_non_ascii(raw)
        self.route, parameter = find_route(raw.partition("?")[0] or "/")
        if parameter:
            self.path = decode_path(parameter)
        if self.route in ROUTES_WITH_SUBJECT:
            self.subject = self.path
        elif self.route == "link":
            raw = self.target = Secret(self.target)
            parameter = self.path = Secret(self.path)
            self.disclosure = Disclosure.REQUEST_ERRORS  # NONE once a node has admitted the visitor
        elif self.route in ("uploads", "upload"):
            self._apply_tus_headers()
        if self.method not in (methods := ROUTES[self.route].methods):
            raise MethodNotAllowed(f"method {self.method} is not allowed on this route; allowed: {', '.join(methods)}")
        if len(set(map(str.lower, self.headers))) != len(self.headers):
            self._merge_repeated_headers()
        self._set_identity_and_deadline(*_parse_hops_and_timeout(self.headers))

    def route_for_fast_path(self) -> None:
        """A cheaper ``route_and_validate``, for a request that is eligible for the fast path. Raises InvalidRequest."""
        self.route = "files"
        if self.framed_write is None:
            self.path = decode_path(self.target.partition("?")[0].removeprefix("/v1/files"))
        else:
            self.path = self.framed_write.path
        assert isinstance(self.headers, InternedHeaders), "fast-path requests have interned headers"
        self._set_identity_and_deadline(*_cached_hops_and_timeout(self.headers))

    def expand_framed_write(self) -> None:
        """Turn a ``FramedWrite`` into the target and headers that it stands for, which the slow path reads."""
        write = self.framed_write
        if write is None:
            return
        self.framed_write = None
        query = {"forward": "never"}
        if self.method == "PUT" or write.as_key:
            query = write.query() | query
        if self.method == "PUT":
            headers = MutableHeaders(self.headers)
            headers.extend(write.headers())  # a header that the sender has repeated is then rejected
            self.headers = headers
        self.target = f"{write.url_path()}?{urlencode(query)}"

    def _set_identity_and_deadline(self, hops: int, timeout_s: float | None) -> None:
        # On a forwarded request, the certificate belongs to the forwarder.
        if hops == 0 and self.peer.certificate is not None:
            self.client.certificate = common_name(self.peer.certificate)
        if timeout_s is not None:
            self.timeout_s = timeout_s
            # The client's clock has been running. It starts again when a body makes progress.
            if self.ticket is not None and self.ticket.waited_s and self.body.is_complete:
                self.timeout_s = max(timeout_s - round(self.ticket.waited_s, 1), timeout_s / 10)
        self.deadline = self.clock() + self.timeout_s

    def _merge_repeated_headers(self) -> None:
        """Join the repeated lines of list-valued headers. Raises InvalidRequest for a repeated single-valued one."""
        for name in header_names.LIST_VALUED:
            if len(lines := self.headers.getall(name, ())) > 1:
                joined = MutableHeaders(self.headers)
                joined[name] = ", ".join(lines)
                self.headers = joined
        for name in header_names.SINGLE_VALUED:
            if name in self.headers and len(self.headers.getall(name)) > 1:
                raise InvalidRequest(f"duplicate header {name}")

    def _strip_path_prefix(self, raw: str, proxies: ReverseProxies) -> str:
        """Return the target without the reverse proxy's path prefix, unless the proxy has already stripped it. This
        lets a proxy forward the path verbatim, without normalising it."""
        prefix = proxies.path_prefix
        if raw == prefix or raw.startswith((f"{prefix}/", f"{prefix}?")):
            self.client.folder = prefix
            return raw[len(prefix) :]
        if header_names.FORWARDED not in self.headers and proxies.is_trusted(self.peer.address):
            # The proxy has stripped the prefix. For a forwarded request, the forwarder adds it to the response.
            self.client.folder = prefix
        return raw

    def _apply_tus_headers(self) -> None:
        """Apply the method override of the tus upload protocol, for POST-only clients. A tus HEAD counts as a write,
        because it may complete a file. Raises PreconditionFailed for an unsupported tus version."""
        if self.method == "POST":
            self.method = self.headers.get("X-HTTP-Method-Override", "POST").upper()
        self.write = self.method not in ("OPTIONS", "GET")
        version = self.headers.get("Tus-Resumable", header_names.TUS_VERSION)
        if self.write and version != header_names.TUS_VERSION:
            raise PreconditionFailed(
                f"Tus-Resumable: version {version!r} is not supported; use {header_names.TUS_VERSION}"
            )

    def remaining_s(self) -> float:
        return max(0.0, self.deadline - self.clock())

    def extend_deadline(self, time_s: float) -> None:
        self.deadline += time_s

    def claim_connection_share(self, owner: str) -> None:
        """Count this request's connection towards the limit of ``owner``, which identifies its credentials. Without
        credentials or a connection of its own, it counts for nobody. Raises Overloaded."""
        if owner and self.shares is not None and self.frame_bytes_max is None and not self.share_owner:
            route = ROUTES.get(self.route)  # the gateways' routes are not in this table
            if route is not None and route.held:  # waiters must not use up the share that renews the lease
                owner = redact(f"held for {owner}")
            elif self.is_renewal:  # nor must transfers
                owner = redact(f"renewals of {owner}")
            self.shares.acquire(owner)
            self.share_owner = owner

    def release_connection_share(self) -> None:
        if self.share_owner and self.shares is not None:
            self.shares.release(self.share_owner)
            self.share_owner = ""

    @property
    def is_renewal(self) -> bool:
        """True if the request keeps a lease or an upload from expiring."""
        return (self.route == "lease" and self.method == "PATCH") or (self.route == "upload" and self.is_head)

    @property
    def is_hold(self) -> bool:
        """True if the request takes or renews a read hold in the way that the library does."""
        return self.route == "files" and self.is_head and self.query_contains("hold=true")

    @property
    def allowance(self) -> Allowance:
        if self.is_renewal:
            return "renewals"
        if self.is_hold:
            return "holds"
        return "requests"

    def hop_count(self) -> int:
        """Return the number of forwarders that the request has passed through. Raises InvalidRequest."""
        return parse_hop_count(self.headers)

    def parse_integer_header(self, header: str, maximum: int) -> int | None:
        """Return a header's value as an integer from 0 to ``maximum``, or None if absent. Raises InvalidRequest."""
        return _parse_integer_header(self.headers, header, maximum)

    def parse_query(self, allowed: Mapping[str, Schema], *, ignore_unknown: bool = False) -> None:
        """Set ``query``. Raises InvalidRequest for an unknown, repeated or invalid parameter. Share links ignore
        unknown parameters, because mail and chat programs add their own. So does the dashboard's page, to which
        identity providers redirect."""
        is_lenient = ignore_unknown or self.required_access is RequiredAccess.LINK or self.route == "page"
        self.query = QueryParameters(self._query_text, allowed, strict=not is_lenient)

    def has_parameter(self, name: str) -> bool:
        """Return True if the query has a parameter called ``name``. Works before ``parse_query``."""
        return name in self.target and any(p.partition("=")[0] == name for p in self._query_text.split("&"))

    def has_flag(self, name: str) -> bool:
        """Return True if a boolean parameter is true. Works before ``parse_query``. Raises InvalidRequest."""
        return name in self.target and QueryParameters(self._query_text, {name: FLAG_SCHEMA}, strict=False).get(name)

    def text_parameter(self, name: str) -> str:
        """Return a parameter's value, or "". Works before ``parse_query``. Raises InvalidRequest."""
        return QueryParameters(self._query_text, {name: {"type": "string"}}, strict=False).get(name) or ""

    def query_contains(self, pair: str) -> bool:
        """Return True if the unparsed query contains exactly this ``name=value`` pair. Meant for forwarders, which
        leave validation to the node that serves the request."""
        return pair in self.target and pair in self._query_text.split("&")

    @property
    def _query_text(self) -> str:
        return self.target.partition("?")[2]


def parse_hop_count(headers: Headers) -> int:
    """Return the number of forwarders that a request has passed through. Raises InvalidRequest."""
    return _parse_integer_header(headers, _FORWARDED_HEADER, 999) or 0


def _parse_integer_header(headers: Headers, name: str, maximum: int) -> int | None:
    text = headers.get(name)
    if text is None:
        return None
    if not (is_digits(text) and int(text) <= maximum):
        raise InvalidRequest(f"{name}: {text[:80]!r} is not an integer from 0 to {maximum}")
    return int(text)


def _parse_hops_and_timeout(headers: Headers) -> tuple[int, float | None]:
    """Return the hop count, and the request's own timeout in seconds or None. Raises InvalidRequest."""
    hops, text = parse_hop_count(headers), headers.get(_TIMEOUT_HEADER)
    if text is None:
        return hops, None
    try:
        seconds = float(text)
    except ValueError:
        seconds = 0.0
    if not 0 < seconds <= REQUEST_DEADLINE_S_MAX:
        raise InvalidRequest(
            f"{header_names.TIMEOUT}: {text!r} must be a number of seconds greater than 0 and at most "
            f"{REQUEST_DEADLINE_S_MAX:g}"
        )
    return hops, seconds


_cached_hops_and_timeout: Final = lru_cache(1024)(_parse_hops_and_timeout)


def _parse_query_value(name: str, text: str, schema: Schema) -> Any:
    """Convert a query parameter's text according to its schema. Raises InvalidRequest."""
    low, high = schema.get("minimum", 0), schema.get("maximum", 0)
    problem = None
    if "enum" in schema:
        if text not in schema["enum"]:
            problem = f"not one of {', '.join(schema['enum'])}"
    elif "anyOf" in schema:
        if text.lower() in _FLAG_VALUES:
            return _FLAG_VALUES[text.lower()]
        problem = "neither true nor false"
    elif schema["type"] == "integer":
        if is_digits(text) and low <= int(text) <= high:
            return int(text)
        problem = f"not an integer from {low} to {high}"
    elif schema["type"] == "number":
        with suppress(ValueError):
            if low <= float(text) <= high:
                return float(text)
        problem = f"not a number of seconds from {low} to {high:g}"
    if problem is not None:
        raise InvalidRequest(f"query parameter {name}={text!r} is {problem}")
    return text


def is_digits(text: str, length_max: int = 19) -> bool:
    """Return True for 1 to ``length_max`` decimal digits. Unlike ``int``, this accepts neither signs nor spaces."""
    return text.isascii() and text.isdigit() and len(text) <= length_max


def decode_path(raw: str) -> str:
    """Percent-decode a path. Raises InvalidPath."""
    if "#" in raw:
        raise InvalidPath("the path contains '#', which must be written as %23")
    return percent_decode(raw, "the path", InvalidPath)


def percent_decode(raw: str, what: str, error: type[InvalidRequest] = InvalidRequest) -> str:
    """Decode ``raw``, called ``what`` in messages. Raises ``error`` for a malformed escape or invalid UTF-8."""
    if "%" not in raw and raw.isascii():
        return raw
    # aiohttp decodes bytes that are not UTF-8 to lone surrogates; this restores the bytes.
    data = raw.encode("utf-8", "surrogateescape")
    if _BAD_ESCAPE.search(data):
        raise error(f"{what} contains a '%' that is not followed by two hexadecimal digits (write it as %25)")
    try:
        return unquote_to_bytes(data).decode("utf-8")
    except UnicodeDecodeError as wrong:
        raise error(f"{what} is not UTF-8: {wrong.reason} at byte {wrong.start}") from None


def _decode_query(raw: str) -> str:
    if "%" not in raw and "+" not in raw and raw.isascii():
        return raw
    try:
        return unquote_to_bytes(raw.replace("+", " ").encode("utf-8", "surrogateescape")).decode("utf-8")
    except UnicodeDecodeError as error:
        raise InvalidRequest(f"the query is not UTF-8: {error.reason}") from None


def _escape_non_ascii(raw: str) -> str:
    data = raw.encode("utf-8", "surrogateescape")
    return "".join(chr(byte) if byte < 0x80 else f"%{byte:02X}" for byte in data)
