"""Byte ranges, checked against Python slicing."""

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftfs.common.http.conditions import parse_range
from raftfs.errors import InvalidRequest, RangeNotSatisfiable
from raftfs.limits import CHUNK_BYTES
from tests.server.api.calls import ApiDriver

numbers = st.integers(min_value=0, max_value=60)


@given(size=numbers, first=numbers, last=st.one_of(st.none(), numbers))
def test_range_selects_the_same_bytes_as_a_slice(size: int, first: int, last: int | None) -> None:
    data = bytes(range(size))
    text = f"bytes={first}-{'' if last is None else last}"
    if last is not None and last < first:
        with pytest.raises(InvalidRequest):
            parse_range(text, size)
    elif first >= size:
        with pytest.raises(RangeNotSatisfiable):
            parse_range(text, size)
    else:
        part = parse_range(text, size)
        assert part is not None
        assert data[part[0] : part[1]] == data[first : None if last is None else last + 1] != b""


@given(size=numbers, suffix=numbers)
def test_suffix_range_selects_the_last_bytes(size: int, suffix: int) -> None:
    data = bytes(range(size))
    if not suffix:
        with pytest.raises(RangeNotSatisfiable):
            parse_range("bytes=-0", size)
    elif not size:
        assert parse_range(f"bytes=-{suffix}", size) is None, "all of it"
    else:
        part = parse_range(f"bytes=-{suffix}", size)
        assert part is not None
        assert data[part[0] : part[1]] == data[-suffix:]


@given(st.text(max_size=20))
def test_arbitrary_range_header_is_rejected_or_stays_in_bounds(text: str) -> None:
    for header in (text, f"bytes={text}"):
        try:
            part = parse_range(header, 10)
        except InvalidRequest, RangeNotSatisfiable:
            continue
        assert part is None or 0 <= part[0] < part[1] <= 10


def test_unsupported_range_selects_the_whole_file_and_malformed_range_is_rejected() -> None:
    for whole in (None, "items=0-1", "bytes=0-1,3-4", "bytes=-1, 0-0"):
        assert parse_range(whole, 10) is None
    for wrong in (
        "bytes",
        "bytes=",
        "bytes=-",
        "bytes=a-b",
        "bytes=1",
        "bytes=--1",
        "bytes=5-4",
        "bytes=0x1-2",
        "bytes=0-1,b",
        "bytes=\u0661-\u0662",
    ):
        with pytest.raises(InvalidRequest):
            parse_range(wrong, 10)


def test_range_offsets_may_be_arbitrarily_large() -> None:
    for large in (2**64, 10**1000, "9" * 5000):
        assert parse_range(f"bytes=2-{large}", 10) == (2, 10)
        assert parse_range(f"bytes=-{large}", 10) == (0, 10)
        with pytest.raises(RangeNotSatisfiable):
            parse_range(f"bytes={large}-", 10)


async def test_suffix_range_of_an_empty_file_returns_200(api: ApiDriver) -> None:
    await api("PUT", "files/a")
    response = await api.send("GET", "/v1/files/a", Range="bytes=-5")
    assert (response.status, "Content-Range" in response.headers, response.body) == (200, False, b"")


async def test_range_can_span_chunk_boundaries(api: ApiDriver) -> None:
    data = os.urandom(2 * CHUNK_BYTES + 1000)
    size = len(data)
    await api("PUT", "files/a", data)
    parts = [
        (0, 0),
        (CHUNK_BYTES - 1, CHUNK_BYTES),
        (CHUNK_BYTES - 5, 2 * CHUNK_BYTES + 5),
        (size - 1, size + 100),
        (1, size - 2),
    ]
    for first, last in parts:
        response = await api.send("GET", "/v1/files/a", Range=f"bytes={first}-{last}")
        assert response.status == 206
        assert response.headers["Content-Range"] == f"bytes {first}-{min(last, size - 1)}/{size}"
        assert response.body == data[first : last + 1]
    response = await api.send("GET", "/v1/files/a", Range=f"bytes={size}-")
    assert (response.status, response.headers["Content-Range"]) == (416, f"bytes */{size}")
    assert response.problem["code"] == "range_not_satisfiable"
    response = await api.send("GET", "/v1/files/a", Range="bytes=x")
    assert (response.status, response.problem["code"]) == (400, "invalid_request")
