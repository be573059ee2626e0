"""Reads one small file or directory listing over a raw socket, for a process that does nothing else.

Importing ``AsyncClient`` takes ten times as long as such a request. This module makes one attempt and accepts only the
simplest response. Otherwise it returns None, and the caller falls back to ``AsyncClient``, which handles retries
and errors. It must never return different data than ``AsyncClient`` would.

Importing ``http.client`` would add a third to the imports of such a process.
"""

import json
import os
import re
import socket
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.client import connections, environment, stored_sessions
from raftfs.client.http.encoding import directory_url_path, file_url_path
from raftfs.common.net.tokens import read_token
from raftfs.common.protocol.headers import LIBRARY_USER_AGENT
from raftfs.common.redaction import Secret, SecretBytes, redact
from raftfs.errors import ConfigError
lazy from raftfs.common.net.tls import client_context

ANSWER_HEAD_BYTES_MAX: Final = 128 * 1024  # all headers of a node's response together
CLIENT_PLAIN_S_MAX: Final = 1.0  # to read a small file over a bare socket; after that, the full client reads it

_ENDPOINT: Final = re.compile(r"(https?)://([a-z0-9][a-z0-9.-]*):([0-9]{1,5})/?")
_LOOPBACK_HOSTS: Final = ("127.0.0.1", "localhost")  # tokens are never sent to other hosts without TLS
_TLS_VARIABLES: Final = (environment.CA_VARIABLE, environment.CERT_VARIABLE, environment.KEY_VARIABLE)
_HEADER: Final = re.compile(rb"([A-Za-z0-9-]+): ([ -~]*)")
_REQUIRED_HEADERS: Final = {b"content-length": rb"[0-9]{1,9}", b"raftfs-revision": rb"[0-9]+"}
_FILE_HEADERS: Final = {**_REQUIRED_HEADERS, b"etag": rb'"r[0-9]+"'}
_LISTING_HEADERS: Final = {**_REQUIRED_HEADERS, b"content-type": rb"application/json"}
_ENCODING_HEADERS: Final = {b"content-encoding", b"transfer-encoding"}


class ShortListingEntry(NamedTuple):
    """The subset of ``Entry`` that a short listing displays."""

    path: str
    name: str
    type: str


class _Server(NamedTuple):
    scheme: str
    host: str
    port: str
    token: str | None
    tls_files: tuple[str | None, ...]  # the CA, the client's certificate and its key


def try_read(path: str, endpoints: str | None = None, connection: str | None = None) -> bytes | None:
    """Return the result of ``AsyncClient(endpoints).read(path)``, or None if one simple request is not enough."""
    return _try_get(file_url_path, path, "", _FILE_HEADERS, _choose_server(endpoints, connection))


def try_list(path: str, endpoints: str | None = None, connection: str | None = None) -> list[ShortListingEntry] | None:
    """Return the result of ``AsyncClient(endpoints).list(path)``, or None if one simple request is not enough."""
    server = _choose_server(endpoints, connection)
    body = _try_get(directory_url_path, path, f"?limit={limits.PAGE_ENTRIES_DEFAULT}", _LISTING_HEADERS, server)
    if body is None:
        return None
    try:
        page = json.loads(body)
        listed = [ShortListingEntry(entry["path"], entry["name"], entry["type"]) for entry in page["entries"]]
        is_complete = page["next"] is None and all(isinstance(text, str) for entry in listed for text in entry)
    except LookupError, RecursionError, TypeError, ValueError:
        return None
    return listed if is_complete else None


def _choose_server(endpoints: str | None, name: str | None) -> _Server | None:
    """Return the server and the token that ``AsyncClient`` would use first, or None if that is not simple."""
    if endpoints is not None and "://" not in endpoints:
        return None
    try:
        saved = connections.select(endpoints, name)
    except ConfigError:
        return None
    if saved is None:
        endpoints = endpoints or os.environ.get(environment.ENDPOINTS_VARIABLE) or environment.ENDPOINT_DEFAULT
        urls = tuple(endpoints.split(","))
        token = redact(os.environ.get(environment.TOKEN_VARIABLE))
        jwt = redact(os.environ.get(environment.JWT_VARIABLE))
        tls_files = tuple(os.environ.get(name) or None for name in _TLS_VARIABLES)
    else:
        urls = saved.endpoints
        token = redact(saved.token)
        jwt = redact(saved.jwt)
        tls_files = (saved.ca, saved.cert, saved.key)
    matches = [found for url in urls if (found := _ENDPOINT.fullmatch(url.strip()))]
    if len(matches) < len(urls):
        return None
    servers = [_Server(found[1], found[2], found[3], token, tls_files) for found in matches]
    plain_hosts = [server.host for server in servers if server.scheme == "http"]
    if plain_hosts and any(tls_files):
        return None
    if token and any(host not in _LOOPBACK_HOSTS for host in plain_hosts):
        return None
    _, cert, key = tls_files
    if key and not cert:
        return None
    if not token and (jwt or _may_have_session(servers)):
        return None
    return servers[0]


def _try_get(
    to_target: Callable[[str], str], path: str, query: str, required: Mapping[bytes, bytes], server: _Server | None
) -> bytes | None:
    """Send one GET and return the body, or None. ``required`` maps mandatory response headers to value patterns."""
    if server is None:
        return None
    try:
        token = read_token(server.token) if server.token else None
        head = _encode_request(to_target(path) + query, f"{server.host}:{server.port}", token)
        with _connect(server) as connection:
            ends_s = time.monotonic() + CLIENT_PLAIN_S_MAX  # only now, because DNS may have been slow
            connection.sendall(head)
            return _receive_body(connection, required, ends_s)
    except OSError, OverflowError, ValueError:  # ValueError: an invalid path, port or token
        return None


def _connect(server: _Server) -> socket.socket:
    """Raises OSError, also for a certificate that is not trusted."""
    address = (server.host, int(server.port))
    if server.scheme == "http":
        return socket.create_connection(address, CLIENT_PLAIN_S_MAX)
    ca, cert, key = (None if name is None else Path(name) for name in server.tls_files)
    context = client_context(ca, cert, key)
    with socket.create_connection(address, CLIENT_PLAIN_S_MAX) as plain:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # or the request waits for the handshake's ACK
        return context.wrap_socket(plain, server_hostname=server.host)


def _may_have_session(servers: list[_Server]) -> bool:
    """Return True if a stored session may apply to one of these servers."""
    schemes = tuple(f"{server.scheme}://" for server in servers)
    return any(url.startswith(schemes) for session in stored_sessions.load_all() for url in session.endpoints)


def _encode_request(target: str, address: str, token: str | None) -> bytes:
    """Encode the request as ``Transport`` would send it."""
    lines = [
        f"GET {target} HTTP/1.1",
        f"Host: {address}",
        f"User-Agent: {LIBRARY_USER_AGENT}",
        "Accept: */*",
        "Accept-Encoding: identity",
        f"Raftfs-Timeout: {CLIENT_PLAIN_S_MAX * 0.9:.3f}",
    ]
    if token is not None:
        lines.append(Secret(f"Authorization: Bearer {token}"))
    return SecretBytes("\r\n".join([*lines, "", ""]).encode("ascii"))


def _receive_body(connection: socket.socket, required: Mapping[bytes, bytes], ends_s: float) -> bytes | None:
    """Return the response body, or None. Raises OSError if it is truncated or late."""
    received = bytearray()
    size: int | None = None
    start = 0
    while size is None or len(received) < start + size:
        connection.settimeout(max(ends_s - time.monotonic(), 0.001))
        piece = connection.recv(limits.WRITE_SLICE_BYTES)
        if not piece:
            raise ConnectionError("the response was truncated")
        received += piece
        if size is None and (end := received.find(b"\r\n\r\n")) >= 0:
            size, start = _parse_body_length(bytes(received[:end]), required), end + 4
            if size is None:
                return None
        elif size is None and len(received) > ANSWER_HEAD_BYTES_MAX:
            return None
    return bytes(received[start:]) if len(received) == start + size else None


def _parse_body_length(head: bytes, required: Mapping[bytes, bytes]) -> int | None:
    """Return the Content-Length in a response ``head``, or None unless the response is small and needs no decoding."""
    status, *lines = head.split(b"\r\n")
    fields = [match.groups() for line in lines if (match := _HEADER.fullmatch(line))]
    headers = {name.lower(): value for name, value in fields}
    if status != b"HTTP/1.1 200 OK" or len(headers) < len(lines) or headers.keys() & _ENCODING_HEADERS:
        return None
    if not all(re.fullmatch(form, headers.get(name, b"")) for name, form in required.items()):
        return None
    size = int(headers[b"content-length"])
    return size if size <= limits.CLIENT_PLAIN_BYTES_MAX else None
