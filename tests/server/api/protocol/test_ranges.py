"""Byte ranges, checked against Python slicing."""

from __future__ import annotations

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftfs.errors import InvalidRequest, RangeNotSatisfiable
from raftfs.limits import CHUNK_BYTES
from raftfs.server.api.protocol.ranges import parse_range
from tests.server.api.calls import Api

numbers = st.integers(min_value=0, max_value=60)


@given(size=numbers, first=numbers, last=st.one_of(st.none(), numbers))
def test_a_range_is_a_slice(size: int, first: int, last: int | None) -> None:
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
def test_a_suffix_is_a_slice(size: int, suffix: int) -> None:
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
def test_no_text_makes_anything_else_of_it(text: str) -> None:
    for header in (text, f"bytes={text}"):
        try:
            part = parse_range(header, 10)
        except (InvalidRequest, RangeNotSatisfiable):
            continue
        assert part is None or 0 <= part[0] < part[1] <= 10


def test_what_is_answered_whole_and_what_is_refused() -> None:
    for whole in (None, "items=0-1", "bytes=0-1,3-4", "bytes=-1, 0-0"):
        assert parse_range(whole, 10) is None
    for wrong in ("bytes", "bytes=", "bytes=-", "bytes=a-b", "bytes=1", "bytes=--1", "bytes=5-4", "bytes=0x1-2",
                  "bytes=0-1,b", "bytes=\u0661-\u0662"):  # fmt: skip
        with pytest.raises(InvalidRequest):
            parse_range(wrong, 10)


def test_positions_may_be_as_large_as_they_like() -> None:
    for large in (2**64, 10**1000):
        assert parse_range(f"bytes=2-{large}", 10) == (2, 10)
        assert parse_range(f"bytes=-{large}", 10) == (0, 10)
        with pytest.raises(RangeNotSatisfiable):
            parse_range(f"bytes={large}-", 10)


async def test_the_end_of_an_empty_file(api: Api) -> None:
    await api("PUT", "files/a")
    answer = await api.ask("GET", "/v1/files/a", Range="bytes=-5")
    assert (answer.status, "Content-Range" in answer.headers, answer.body) == (200, False, b"")


async def test_parts_of_a_file_across_its_chunks(api: Api) -> None:
    data = os.urandom(2 * CHUNK_BYTES + 1000)
    size = len(data)
    await api("PUT", "files/a", data)
    parts = [(0, 0), (CHUNK_BYTES - 1, CHUNK_BYTES), (CHUNK_BYTES - 5, 2 * CHUNK_BYTES + 5), (size - 1, size + 100),
             (1, size - 2)]  # fmt: skip
    for first, last in parts:
        answer = await api.ask("GET", "/v1/files/a", Range=f"bytes={first}-{last}")
        assert answer.status == 206
        assert answer.headers["Content-Range"] == f"bytes {first}-{min(last, size - 1)}/{size}"
        assert answer.body == data[first : last + 1]
    answer = await api.ask("GET", "/v1/files/a", Range=f"bytes={size}-")
    assert (answer.status, answer.headers["Content-Range"]) == (416, f"bytes */{size}")
    assert answer.problem["code"] == "range_not_satisfiable"
    answer = await api.ask("GET", "/v1/files/a", Range="bytes=x")
    assert (answer.status, answer.problem["code"]) == (400, "invalid_request")
