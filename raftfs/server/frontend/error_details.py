"""Extracts the details of a node's error response, so that a frontend can report the cause when it stops retrying."""

from collections.abc import Mapping
from urllib.parse import unquote

import msgspec

from raftfs import errors
from raftfs.common.http import Response, header_names
from raftfs.common.net.decoding import UNDECODABLE


class _ProblemDetails(msgspec.Struct):
    detail: str = ""


def error_detail(headers: Mapping[str, str], body: object = None) -> str:
    """Return the detail of a node's error response, falling back to its error code."""
    try:
        detail = msgspec.json.decode(body, type=_ProblemDetails).detail if isinstance(body, bytes) else ""
    except UNDECODABLE:
        detail = ""
    return detail or unquote(headers.get(header_names.DETAIL, "")) or headers.get(header_names.ERROR, "an error")


def retry_after_s(response: Response) -> float:
    """Return the retry delay that a node requested, or 0."""
    text = response.headers.get(header_names.RETRY_AFTER_MS, "")
    return int(text) / 1000 if text.isascii() and text.isdigit() and len(text) < 10 else 0.0


def more_specific_error(earlier: Response | None, later: Response) -> Response:
    """Return the error response that says more about the cause; on a tie, the later one."""
    return later if earlier is None or _error_specificity(later) >= _error_specificity(earlier) else earlier


def _error_specificity(response: Response) -> int:
    code = response.headers.get(header_names.ERROR)
    if code in (errors.DeadlineExceeded.code, errors.NotLeader.code):
        return 0
    return 1 if code == errors.Unavailable.code else 2
