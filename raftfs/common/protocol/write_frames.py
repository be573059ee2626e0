"""A write or deletion of a file in structured form, which a multiplexed connection carries instead of HTTP's text.

This saves the sender from encoding, and the leader from parsing, a different target and headers for each small write.
Every ``FramedWrite`` stands for one HTTP request, so a receiver can always convert it and use its slow path.
"""

from collections.abc import Mapping
from typing import Final, Literal, TypeAlias
from urllib.parse import quote

import msgspec

from raftfs.common.protocol.headers import META_PREFIX, metadata_headers

Acl: TypeAlias = Literal["", "private", "public-read"]
DEFAULT_CONTENT_TYPE: Final = "application/octet-stream"
WRITE_TARGET: Final = "/v1/files/"
"""The target of a request that has a ``FramedWrite``. Admission control classifies the request by it."""


class FramedWrite(msgspec.Struct, array_like=True, frozen=True, forbid_unknown_fields=True):
    """The per-file fields of a PUT or DELETE; a DELETE uses only ``path`` and ``as_key``. Credentials and conditions
    remain headers, which the leader caches in parsed form. The write is never forwarded."""

    path: str
    content_type: str = DEFAULT_CONTENT_TYPE
    metadata: dict[str, str] = {}
    parents: bool | Literal["as_key"] = False
    acl: Acl = ""

    @property
    def as_key(self) -> bool:
        return self.parents == "as_key"

    def url_path(self) -> str:
        return WRITE_TARGET + quote(self.path.removeprefix("/"), safe="/")

    def query(self) -> dict[str, str]:
        query = {}
        if self.as_key:
            query["as_key"] = "true"
        elif self.parents:
            query["parents"] = "true"
        if self.acl:
            query["acl"] = self.acl
        return query

    def headers(self) -> dict[str, str]:
        """Return the headers of the equivalent PUT."""
        return {"Content-Type": self.content_type} | metadata_headers(self.metadata)


def without_framed_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers of a request that its ``FramedWrite`` and its body do not replace."""
    return {
        name: value
        for name, value in headers.items()
        if name not in ("Content-Type", "Content-Length") and not name.startswith(META_PREFIX)
    }
