"""The checks of a file's attributes with which a node begins a write. An import makes them in its dry run too."""

from collections.abc import Mapping

from raftfs import limits
from raftfs.errors import InvalidRequest, TooLarge


def check_metadata(metadata: Mapping[str, str | None]) -> None:
    """Raise TooLarge if the metadata exceeds the limits, and InvalidRequest for an empty key or invalid UTF-8."""
    if len(metadata) > limits.METADATA_KEYS_MAX:
        raise TooLarge(f"too many metadata keys: {len(metadata)}; the limit is {limits.METADATA_KEYS_MAX}")
    size = 0
    for key, value in metadata.items():
        if not key:
            raise InvalidRequest("a metadata key is empty")
        try:
            size += len(key.encode()) + len((value or "").encode())
        except UnicodeEncodeError as error:
            raise InvalidRequest(f"metadata {key!r} is not UTF-8: {error.reason}") from None
    if size > limits.METADATA_BYTES_MAX:
        raise TooLarge(f"the metadata is {size} bytes long; the limit is {limits.METADATA_BYTES_MAX} bytes")


def check_content_type(text: str | None) -> str:
    """Return the content type, or the default for None. Raises InvalidRequest if it is not a valid header value."""
    if text is None:
        return "application/octet-stream"
    if len(text) > limits.CONTENT_TYPE_BYTES_MAX or not text.isascii() or not text.isprintable() or not text.strip():
        raise InvalidRequest(
            f"the content type must be 1 to {limits.CONTENT_TYPE_BYTES_MAX} printable ASCII characters: {text[:80]!r}"
        )
    return text
