"""The result of a read that finds nothing, with all that an S3 gateway needs to respond to it."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from raftfs.common.protocol.headers import BUCKET_STAMP, VERSION_ID
from raftfs.errors import RaftfsError

_MISS: Final = "Raftfs-Miss"  # "file" if the node has looked for a delete marker, and otherwise "path"
_MARKER_MS: Final = "Raftfs-Marker-Ms"


class Miss(NamedTuple):
    bucket_stamp: str
    """See ``headers.BUCKET_STAMP``. It is "" if the bucket does not exist either."""
    marker_id: str | None = None
    """The delete marker that was found instead of the file, "" if there is none, and None if that is unknown.
    Invariant: it is None unless the caller has ``get`` for the path, so a gateway need not check that."""
    marker_ms: int = 0

    def headers(self) -> dict[str, str]:
        headers = {_MISS: "path" if self.marker_id is None else "file"}
        if self.bucket_stamp:
            headers[BUCKET_STAMP] = self.bucket_stamp
        if self.marker_id:
            headers[VERSION_ID] = self.marker_id
            headers[_MARKER_MS] = str(self.marker_ms)
        return headers


def parse_miss(headers: Mapping[str, str]) -> Miss | None:
    """Return None if a response describes no miss: a visitor gets no such description."""
    kind = headers.get(_MISS)
    marker_ms = headers.get(_MARKER_MS, "0")
    if kind is None or not marker_ms.isdecimal():
        return None
    marker_id = headers.get(VERSION_ID, "") if kind == "file" else None
    return Miss(headers.get(BUCKET_STAMP, ""), marker_id, int(marker_ms))


def with_miss(error: RaftfsError, miss: Miss | None) -> RaftfsError:
    """Attach a miss to the error of its read. It is no public attribute, because only gateways use it."""
    if miss is not None:
        vars(error)["_miss"] = miss
    return error


def miss_of(error: Exception) -> Miss | None:
    return vars(error).get("_miss")
