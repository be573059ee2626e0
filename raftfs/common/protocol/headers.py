"""The headers that clients share with servers. ``raftfs cat`` imports this module, so it imports no library."""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final
from urllib.parse import quote

ENTRY_HEADERS: Final = {
    "created_ms": "Raftfs-Created-Ms",
    "modified_ms": "Raftfs-Modified-Ms",
    "inode": "Raftfs-Inode",
    "contents_revision": "Raftfs-Contents-Revision",
}
"""Headers for the entry fields that standard HTTP lacks. All values are integers."""

FILE_ID: Final = "Raftfs-File-Id"  # absent if equal to the revision of the contents
NAMES_CHANGED_MS: Final = "Raftfs-Names-Changed-Ms"  # absent if 0

AUTH: Final = "Raftfs-Auth"  # see ``http.header_names``
AUTH_REQUIRED: Final = "required"

LIBRARY_USER_AGENT: Final = "raftfs-python"

META_PREFIX: Final = "Raftfs-Meta-"  # followed by a key of the entry's metadata

S3_KEY_SCHEME: Final = "Raftfs-S3-Key"
"""The Authorization scheme with which an S3 gateway names a key, by its token's digest, to nodes without access
control. Not part of the public API."""
ANONYMOUS_SCHEME: Final = "Raftfs-Anonymous"
"""The Authorization scheme of an S3 gateway that writes for an anonymous client. Not part of the public API."""
PROBE: Final = "Raftfs-Probe"  # from an S3 gateway; see ``Credentials.is_probe``

IN_PLACE: Final = "Raftfs-In-Place"
"""Declares that a write modifies a file instead of replacing it."""

LOOKUP: Final = "Raftfs-Lookup"
PARENT_INODE: Final = "Raftfs-Parent-Inode"
NAMES_REVISION: Final = "Raftfs-Names-Revision"
"""Mounts and ``open`` send the first with a HEAD. The response may then have the store's revision even if the path is
missing, the inode of its parent, and the revision of a directory's last change of names. ``open`` also sends the first
with its GET of the first bytes, whose ``Range`` is then ignored if the file is empty. Not part of the public API."""

ANCESTORS_REVISION: Final = "Raftfs-Ancestors-Revision"
"""May be in the response to a request with ``LOOKUP`` and no range: no directory above the path has changed its
metadata, and thus its mode or owner, after this revision."""

OBJECT_LOCK_HEADERS: Final = {
    "mode": "Raftfs-Retention-Mode",
    "retain_until_ms": "Raftfs-Retain-Until-Ms",
    "legal_hold": "Raftfs-Legal-Hold",
}
"""Headers for the fields of an entry's ``object_lock``. A version that has one always has the last header."""

PUBLIC: Final = "Raftfs-Public"  # "true", or absent

VERSION_ID: Final = "Raftfs-Version-Id"  # of an entry, or of the delete marker that a deletion has created

BUCKET_STAMP: Final = "Raftfs-Bucket-Stamp"
"""The data format, a digest that changes with the configuration and the lifecycle rules of the bucket that a request
has accessed, the setting ``encrypted_storage``, and a digest of the default CORS origins (``protocol.bucket_stamp``).
It validates an S3 gateway's cached copy of them. Not part of the public API."""

GRANTS_DIGEST: Final = "Raftfs-Grants-Digest"
"""Identifies a restricted token and its grants. In a response: they were current during the request. In a write: reject
it unless they still are. Not part of the public API."""

VERSION_SPAN: Final = "Raftfs-Version-Span"
"""In the response to a read by version ID: the fields that a ``Version`` adds to an ``Entry``, as JSON."""

WANTS_AUTHORS: Final = "Raftfs-Authors"
AUTHOR: Final = "Raftfs-Author"

EXACT_COPY: Final = "Raftfs-Exact-Copy"
"""Marks a write of a restore, an import or a replicator. Its settings are not checked for ``input_mistakes``. With
``admin:/``, quotas do not limit its staged data."""

SPARES_SETTINGS: Final = "Raftfs-Spares-Settings"
"""Rejects a transaction that removes a directory with settings of its own. Not part of the public API."""

LONG_BODY: Final = "Raftfs-Long-Body"
"""With the status 0 of a frame: no frame holds this file content, however fast the link. Not part of the public API."""

TRANSFERRING: Final = "Raftfs-Transferring"  # set by /readyz while requests wait for chunk transfers
CHECKS_ACTIONS: Final = "Raftfs-Checks-Actions"
"""Sent with a request for an S3 secret or for token hashes by clients that know grants with actions."""

_UNSAFE_KEY_CHARS: Final = re.compile(r"[^a-z0-9._-]")


def metadata_headers(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return a file's metadata as percent-encoded request headers. Raises UnicodeEncodeError."""
    return {_metadata_header(key): quote(value, safe="") for key, value in metadata.items()}


@lru_cache(256)
def _metadata_header(key: str) -> str:
    return META_PREFIX + _UNSAFE_KEY_CHARS.sub(_percent_encode, key)


def _percent_encode(match: re.Match[str]) -> str:
    return "".join(f"%{byte:02x}" for byte in match[0].encode())
