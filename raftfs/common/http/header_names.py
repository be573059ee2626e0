"""The HTTP header names of the API, and the ETag format."""

from typing import Final
from urllib.parse import quote

from raftfs.common.protocol import headers

_DETAIL_CHARACTERS_MAX: Final = 1000

REVISION: Final = "Raftfs-Revision"
STALE: Final = "Raftfs-Stale"
AGE_MS: Final = "Raftfs-Age-Ms"
TIMEOUT: Final = "Raftfs-Timeout"
FORWARDED: Final = "Raftfs-Forwarded"
LEADER: Final = "Raftfs-Leader"
ERROR: Final = "Raftfs-Error"
DETAIL: Final = "Raftfs-Detail"
"""The percent-encoded detail of a server error, for responses to HEAD, which have no body."""
OUTCOME: Final = "Raftfs-Outcome"
ENTRY_TYPE: Final = "Raftfs-Type"
APPEND: Final = "Raftfs-Append"
OFFSET: Final = "Raftfs-Offset"
LAST_EVENT_ID: Final = "Last-Event-ID"
LEASE: Final = "Raftfs-Lease"
META_PREFIX: Final = headers.META_PREFIX
IDEMPOTENCY_KEY: Final = "Idempotency-Key"
REPLAYED: Final = "Idempotent-Replayed"
ACL_ONLY: Final = "Raftfs-Acl-Only"  # from the S3 gateway: only ACLs count; see ``has_public_acl``
LIFECYCLE_VERSION: Final = "Raftfs-Lifecycle-Version"  # likewise; sent for a directory that has lifecycle rules
CHECKS_S3_KEYS: Final = "Raftfs-Checks-S3-Keys"
"""Sent with the secret of an S3 key if all nodes reject requests that name a revoked key with ``S3_KEY_SCHEME``."""
DATA_FORMAT: Final = "Raftfs-Data-Format"  # likewise sent with the secret: the active data format
REPR_DIGEST: Final = "Repr-Digest"
CERTIFICATE: Final = "Raftfs-Certificate"
"""Set by a forwarder: the common name in the client's certificate. Trusted only if the node recognises the forwarder's
own certificate."""
CLIENT: Final = "Raftfs-Client"
"""Set by a forwarder: the client's address, for the audit log. Trusted under the same condition as ``CERTIFICATE``."""
PATH_PREFIX: Final = "Raftfs-Folder"
"""Set by a forwarder: the path prefix under which a reverse proxy exposes the API."""
AUTH: Final = headers.AUTH
"""Set to ``required`` by a forwarder or gateway if a request came from a network, so a node must authenticate it."""
AUTH_REQUIRED: Final = headers.AUTH_REQUIRED
HOST: Final = "Raftfs-Host"
"""Set by a forwarder together with ``Raftfs-Auth``: a host name that the forwarder does not recognise as its own."""

RETRY_AFTER_MS: Final = "Raftfs-Retry-After-Ms"  # Retry-After only allows whole seconds

TUS_VERSION: Final = "1.0.0"
TUS_HEADERS: Final = {"Tus-Resumable": TUS_VERSION, "Tus-Version": TUS_VERSION}
"""Headers added to every response of the upload routes."""

DOWNLOAD_COOKIE: Final = "raftfs_download"
"""A cookie that carries a token for browser downloads, which cannot send an Authorization header. The dashboard scopes
it to one file or archive and to one minute. It is accepted only for GET and HEAD of files and archives."""

HOPS_MAX: Final = 3  # a frontend may be behind another frontend; more hops indicate a loop

HOP_BY_HOP: Final = frozenset(
    {
        "connection",
        "keep-alive",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    }
)
"""Headers that apply to a single connection and are never forwarded (RFC 9110, 7.6.1)."""

END_TO_END: Final = frozenset({"if-match", "if-none-match", "idempotency-key", "repr-digest", "range", "if-range",
                               "content-type", "authorization", "raftfs-append", "raftfs-offset", "tus-resumable",
                               "upload-length", "upload-offset", "upload-metadata", "upload-checksum", "upload-concat",
                               "upload-defer-length", "last-event-id", "raftfs-lease",
                               "x-http-method-override"})  # fmt: skip
"""Headers that affect a request's result. They are forwarded even if ``Connection`` lists them."""

LIST_VALUED: Final = ("If-Match", "If-None-Match", "Accept")
"""Headers whose repeated lines are joined into one list (RFC 9110, 5.3)."""

SINGLE_VALUED: Final = ("Idempotency-Key", "If-Range", "If-Modified-Since", "If-Unmodified-Since",
               "Range", "Repr-Digest", "Content-Encoding", "Raftfs-Timeout", "Raftfs-Forwarded", "Authorization",
               "Raftfs-Certificate", "Raftfs-Append", "Raftfs-Offset", "Tus-Resumable", "Upload-Length",
               "Upload-Offset", "Upload-Metadata", "Upload-Checksum", "X-HTTP-Method-Override",
               "Last-Event-ID", "Raftfs-Lease")  # fmt: skip
"""Headers that must not be repeated, because ignoring one of the values could change the request's effect."""


WRITE_METHODS: Final = frozenset({"PUT", "POST", "PATCH", "DELETE"})


def etag(revision: int) -> str:
    """Return the strong ETag of a file version. It is derived from the revision, so it is the same on every node."""
    return f'"r{revision}"'


def quote_detail(detail: str) -> str:
    """Percent-encode and truncate an error's detail for the ``Raftfs-Detail`` header."""
    return quote(detail, safe=" ,:;/()", errors="backslashreplace")[:_DETAIL_CHARACTERS_MAX].strip()
