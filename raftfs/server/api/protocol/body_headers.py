"""Rejects headers that give a request's body another meaning than the route's. Ignoring them would store the wrong
bytes, and report success."""

from raftfs.common.http import header_names
from raftfs.common.http.proxies import Headers
from raftfs.errors import InvalidRequest
from raftfs.server.api.protocol.entry_fields import is_append_request


def reject_encoded_body(headers: Headers) -> None:
    if headers.get("Content-Encoding", "identity").lower() != "identity":
        raise InvalidRequest("Content-Encoding is not supported: data is stored and returned unchanged")


def reject_content_range(headers: Headers) -> None:
    if "Content-Range" in headers:
        raise InvalidRequest(
            "Content-Range is not supported: use PUT to replace the whole file, or PATCH to append to it"
        )


def require_whole_plain_body(headers: Headers) -> None:
    """Raise InvalidRequest for headers that imply an encoded or partial body."""
    reject_encoded_body(headers)
    reject_content_range(headers)
    # The drafts of resumable uploads use structured booleans: "?0" is false, and "?1" is true.
    for name, if_partial in (("Upload-Complete", "0"), ("Upload-Incomplete", "1")):
        value = headers.get(name, "").partition(";")[0]
        if value.strip().endswith(if_partial):
            raise InvalidRequest(
                f"partial uploads with {name} are not supported: send the whole body, or use /v1/uploads"
            )


def reject_append_headers(headers: Headers) -> None:
    """Raise InvalidRequest if a PUT asks to append, because it would replace the file."""
    if is_append_request(headers) or header_names.OFFSET in headers:
        raise InvalidRequest(
            f"{header_names.APPEND} and {header_names.OFFSET} require the method PATCH: PUT replaces the whole file"
        )
