"""Names of HTTP headers, and the ETag, for nodes and frontends."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote

_DETAIL_CHARACTERS_MAX: Final = 1000

REVISION: Final = "Raftfs-Revision"
STALE: Final = "Raftfs-Stale"
AGE_MS: Final = "Raftfs-Age-Ms"
TIMEOUT: Final = "Raftfs-Timeout"
FORWARDED: Final = "Raftfs-Forwarded"
LEADER: Final = "Raftfs-Leader"
ERROR: Final = "Raftfs-Error"
DETAIL: Final = "Raftfs-Detail"
"""The percent-encoded explanation of a server error in a response to HEAD, which has no body."""
OUTCOME: Final = "Raftfs-Outcome"
ENTRY_TYPE: Final = "Raftfs-Type"
APPEND: Final = "Raftfs-Append"
OFFSET: Final = "Raftfs-Offset"
LAST_EVENT_ID: Final = "Last-Event-ID"
LEASE: Final = "Raftfs-Lease"
META_PREFIX: Final = "Raftfs-Meta-"
IDEMPOTENCY_KEY: Final = "Idempotency-Key"
REPLAYED: Final = "Idempotent-Replayed"
REPR_DIGEST: Final = "Repr-Digest"
CERTIFICATE: Final = "Raftfs-Certificate"
"""From forwarder to node: the common name of the client's certificate. Counts only if it comes from a forwarder that
the node knows by its own certificate."""
CLIENT: Final = "Raftfs-Client"
"""From forwarder to node: the client's address, for the audit log. Counts like the certificate."""
FOLDER: Final = "Raftfs-Folder"
"""From forwarder to node: the folder in which a proxy shows the API to the client."""
AUTH: Final = "Raftfs-Auth"
"""From forwarder to node, with the value ``required``: the request came from a network, so only a node with
authentication may answer it."""
REQUIRED: Final = "required"
HOST: Final = "Raftfs-Host"
"""From forwarder to node, beside ``Raftfs-Auth``: a host name that the forwarder does not know as its own."""

RETRY_AFTER_MS: Final = "Raftfs-Retry-After-Ms"  # in milliseconds, as Retry-After has whole seconds only

TUS_VERSION: Final = "1.0.0"
TUS_HEADERS: Final = {"Tus-Resumable": TUS_VERSION, "Tus-Version": TUS_VERSION}
"""Headers of every response about uploads."""

UPLOAD_NAME: Final = re.compile(r"[A-Za-z0-9_-]{22,64}")  # at least 16 random bytes, in base64

PAGE_PREFIX: Final = "/ui/"  # path of the files that the dashboard loads

DOWNLOAD_COOKIE: Final = "raftfs_download"
"""Cookie with a token, for downloads by the browser itself, which cannot send an Authorization header. The dashboard
sets it for the path of one file or archive and for one minute. Only GET and HEAD of files and archives accept it."""

HOPS_MAX: Final = 3  # a frontend may be behind another one; more forwarders are a loop

HOP_BY_HOP: Final = frozenset({"connection", "keep-alive", "proxy-authenticate", "proxy-authorization",
                               "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade"})  # fmt: skip
"""Headers about a single connection, which are never forwarded (RFC 9110, 7.6.1)."""

END_TO_END: Final = frozenset({"if-match", "if-none-match", "idempotency-key", "repr-digest", "range", "if-range",
                               "content-type", "authorization", "raftfs-append", "raftfs-offset", "tus-resumable",
                               "upload-length", "upload-offset", "upload-metadata", "upload-checksum", "upload-concat",
                               "upload-defer-length", "last-event-id", "raftfs-lease",
                               "x-http-method-override"})  # fmt: skip
"""Headers that change the effect or the response of a request: they are forwarded even if ``Connection`` names them."""

LISTS: Final = ("If-Match", "If-None-Match", "Accept")
"""Headers with lists: several lines of them are read as one (RFC 9110, 5.3)."""

ONCE: Final = ("Idempotency-Key", "If-Range", "If-Modified-Since", "If-Unmodified-Since",
               "Range", "Repr-Digest", "Content-Encoding", "Raftfs-Timeout", "Raftfs-Forwarded", "Authorization",
               "Raftfs-Certificate", "Raftfs-Append", "Raftfs-Offset", "Tus-Resumable", "Upload-Length",
               "Upload-Offset", "Upload-Metadata", "Upload-Checksum", "X-HTTP-Method-Override",
               "Last-Event-ID", "Raftfs-Lease")  # fmt: skip
"""Headers that change the effect of a request. If one is there twice, the request is refused, as one of the two would
be ignored."""


WRITES: Final = frozenset({"PUT", "POST", "PATCH", "DELETE"})


def etag(revision: int) -> str:
    """Return the strong ETag of a file version. It is the same on every node, unlike one that is made of a local file's
    times."""
    return f'"r{revision}"'


def quote_detail(detail: str) -> str:
    """Return the explanation of an error as the value of a header."""
    return quote(detail, safe=" ,:;/()", errors="backslashreplace")[:_DETAIL_CHARACTERS_MAX].strip()
