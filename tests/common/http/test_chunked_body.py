"""The decoder of small chunked bodies finds the same end as any conforming parser, or declines."""

from __future__ import annotations

import pytest

from raftfs.common.http import chunked_body
from raftfs.common.http.http11 import parse_request_head

BODY = b"5\r\n0\r\n\r\n\r\nA\r\n0123456789\r\n0\r\n\r\n"
HEAD = b"PUT /b/k HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nX-Amz-Decoded-Content-Length: 15\r\n\r\n"


def test_body_is_incomplete_until_its_last_byte() -> None:
    assert {chunked_body.decode(HEAD + BODY[:length], len(HEAD)) for length in range(len(BODY))} == {None}
    assert chunked_body.decode(HEAD + BODY + b"GET", len(HEAD)) == (b"0\r\n\r\n0123456789", len(HEAD + BODY))


@pytest.mark.parametrize(
    "body",
    [
        b"1\nx\r\n",
        b"1\r\nxy\r\n",
        b"+1\r\n",
        b"1 \r\n",
        b"1;a\r\n",
        b"\r\n",
        b"0\r\nA: b\r\n\r\n",
        b"fffff\r\n",
        b"000001\r\n",
        b"1\r\nx\r\n" * 200,
    ],
    ids=lambda body: repr(body[:12]),
)
def test_unusual_body_is_declined(body: bytes) -> None:
    with pytest.raises(ValueError, match=r"chunk|too long"):
        chunked_body.decode(body, 0)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (b"", b"", True),
        (b"Host", b"Expect: 100-continue\r\nHost", True),
        (b"PUT", b"GET", False),
        (b"Host", b"Content-Length: 3\r\nHost", False),
        (b"Host", b"Connection: close\r\nHost", False),
        (b"chunked", b"gzip, chunked", False),
        (b"15", b"-15", False),
        (b"X-Amz", b"Other", False),
    ],
)
def test_only_an_unambiguous_put_is_eligible(old: bytes, new: bytes, expected: bool) -> None:
    head = parse_request_head(HEAD.replace(old, new))
    assert head is not None
    assert chunked_body.announced_size(head) == (15 if expected else None)
