"""The decoder of chunked bodies accepts what aiohttp's parser accepts, and finds the same data and the same end."""

import asyncio
import random
from collections import Counter
from itertools import pairwise

import pytest
from aiohttp.base_protocol import BaseProtocol
from aiohttp.http import HttpProcessingError, HttpRequestParser

from raftfs.common.http import chunked_body
from raftfs.common.http.chunked_body import ChunkedDecoder
from raftfs.common.http.http11 import parse_request_head
from tests.support.seeds import choose_seed

BODY = b'5\r\n0\r\n\r\n\r\n00A;a="b"\r\n0123456789\r\n0\r\nSum: 1\r\n\r\n'
HEAD = b"PUT /b/k HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nX-Amz-Decoded-Content-Length: 15\r\n\r\n"
EXTENSIONS = [b"", b"", b"", b";a", b";a=b;c=d", b';a="b \\" ;"']
TRAILERS = [b"", b"", b"A: b\r\n", b"A:\r\nB:\t\xc3\xbc \r\n"]
NOISE = [b"", b"\r\n", b"0\r\n\r\n", b"f" * 16, *(bytes([byte]) for byte in b'\r\n\t ;=:"\\01aFx_+-,/\0\x7f\xff')]


def random_body(rng: random.Random) -> bytes:
    body = b""
    for _ in range(rng.randrange(3)):
        data = bytes(rng.choices(b"\r\n0a", k=rng.randrange(1, 18)))
        body += rng.choice([b"%x", b"%X", b"%020x"]) % len(data) + rng.choice(EXTENSIONS) + b"\r\n" + data + b"\r\n"
    body += b"0" + rng.choice(EXTENSIONS) + b"\r\n" + rng.choice(TRAILERS) + b"\r\n"
    for _ in range(rng.randrange(3)):
        at = rng.randrange(len(body))
        body = body[:at] + rng.choice(NOISE) + body[at + rng.randrange(2) :]
    return body


def decode(body: bytes, cuts: list[int]) -> tuple[bytes, bytes] | None:
    """Return the data and the bytes after the body, or None if it is malformed or incomplete."""
    decoder = ChunkedDecoder()
    data = rest = b""
    for start, stop in pairwise([0, *cuts, len(body)]):
        rest += decoder.feed(body[start:stop])
        data += decoder.take()
    assert decoder.is_complete or not rest
    return (data, rest) if decoder.is_complete else None


def decode_with_aiohttp(body: bytes) -> tuple[bytes, bytes] | None:
    loop = asyncio.get_running_loop()
    parser = HttpRequestParser(BaseProtocol(loop), loop, 2**16)
    ((_, payload),), _, _ = parser.feed_data(HEAD)
    for end in range(1, len(body) + 1):
        try:
            parser.feed_data(body[end - 1 : end])
        except HttpProcessingError:
            return None
        if payload.is_eof():
            return payload.read_nowait(), body[end:]
    return None


@pytest.mark.parametrize("count", [5000, pytest.param(300_000, marks=pytest.mark.deep)])
async def test_mutated_bodies_decode_as_in_aiohttp_however_they_are_split(count: int) -> None:
    rng = random.Random(choose_seed())
    outcomes = Counter[bool]()
    for _ in range(count):
        body = random_body(rng) + rng.choice([b"", HEAD[:20]])
        expected = decode_with_aiohttp(body)
        cuts = sorted(rng.choices(range(len(body)), k=rng.randrange(1, 12)))
        assert decode(body, []) == decode(body, cuts) == expected, body
        outcomes[expected is None] += 1
    assert min(outcomes[True], outcomes[False]) > count // 4


def test_body_is_incomplete_until_its_last_byte() -> None:
    assert {decode(BODY[:length], []) for length in range(len(BODY))} == {None}
    assert decode(BODY + b"GET", list(range(len(BODY)))) == (b"0\r\n\r\n0123456789", b"GET")


@pytest.mark.parametrize(
    "start",
    [
        b"1\nx\r\n",
        b"1\r\nxy\r\n",
        b"0x1\r\n",
        b'1;a="\r\n',
        b"1" + b"0" * 16 + b"\r\n",
        b"0\r\nContent-Length: 1\r\n",
        b"1;" + b"a" * 100_000,
        b"0\r\nA: " + b"a" * 100_000,
        b"0\r\n" + b"A: b\r\n" * 200,
    ],
    ids=lambda start: repr(start[:12]),
)
def test_malformed_or_endless_framing_is_a_final_error(start: bytes) -> None:
    decoder = ChunkedDecoder()
    decoder.feed(start)
    assert decoder.error is not None
    assert decoder.feed(BODY + HEAD) == decoder.take() == b""
    assert not decoder.is_complete


def test_piece_within_a_chunk_is_not_copied() -> None:
    decoder = ChunkedDecoder()
    decoder.feed(b"fffff\r\n")
    decoder.feed(BODY)
    assert decoder.take() is BODY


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
