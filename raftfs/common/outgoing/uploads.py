"""Named, resumable uploads. The cluster keeps the bytes received, so a retry sends only the rest, to any node."""

from collections.abc import Mapping

from raftfs.common.net.tokens import make_upload_name


class NamedUpload:
    """The sender's state of a resumable upload. The cluster has the bytes before ``offset``."""

    def __init__(self, name: str | None = None) -> None:
        self.name, self.offset = name or make_upload_name(), 0

    @property
    def target(self) -> str:
        """The upload's URL path. HEAD returns the number of durable bytes, and DELETE discards them."""
        return f"/v1/uploads/{self.name}"

    @property
    def query(self) -> dict[str, str]:
        """The query parameters with which a PUT of the file resumes the upload."""
        return {"upload": self.name, "offset": str(self.offset)}


def parse_upload_offset(headers: Mapping[str, str]) -> int:
    """Return the number of durable bytes from an upload response's headers. The result is 0 if the upload has not
    started, has expired or was already committed; in the last case, the idempotency key of the next PUT reveals it."""
    value = headers.get("Upload-Offset", "")
    return int(value) if value.isascii() and value.isdecimal() else 0
