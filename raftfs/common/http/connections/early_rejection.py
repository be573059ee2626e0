"""Rejects a request whose client withholds its body until it gets "100 Continue".

``Connection: close`` is not enough. HAProxy applies it only to its connection to the server, keeps waiting for the
body, and takes the client's next request for it. There are two remedies:

- A request that is not admitted gets "100 Continue" first, and its body is discarded. Most clients have stopped
  withholding it while they waited, and the connection remains usable for the retry.
- Any other error is sent without a length, so that it ends with the connection. HAProxy then closes the client's
  connection too, and nobody uploads gigabytes only to read that access is denied.

A raftfs server that forwards a request needs neither, and must keep the body for another node.
"""

import re
from typing import Final

from raftfs.common.http import header_names
from raftfs.common.http.http11 import encode_response_head
from raftfs.common.http.proxies import Headers
from raftfs.common.http.response import Response

WITHHELD_BODY_WAIT_S: Final = 0.25
"""The delay of the close that ends such a response. A body that is on its way after all would cause a reset."""

_EXPECT_LINE: Final = re.compile(rb"\r\nexpect:", re.IGNORECASE)
_FORWARDED_LINE: Final = re.compile(rf"\r\n{header_names.FORWARDED}:".encode(), re.IGNORECASE)
_LENGTH_LINE: Final = re.compile(rb"\r\ncontent-length:[^\r]*", re.IGNORECASE)


def client_expects_continue(headers: Headers) -> bool:
    return "Expect" in headers and header_names.FORWARDED not in headers


def unparsed_client_expects_continue(data: bytes) -> bool:
    """Like ``client_expects_continue``, for the first bytes of a request."""
    head = data.partition(b"\r\n\r\n")[0]
    return _EXPECT_LINE.search(head) is not None and _FORWARDED_LINE.search(head) is None


def is_rejection(response: Response) -> bool:
    return response.status >= 300 and isinstance(response.body, bytes)


def encode_without_length(response: Response, body: bytes) -> bytes:
    head = encode_response_head(response, length=len(body), close=True)
    return _LENGTH_LINE.sub(b"", head) + body
