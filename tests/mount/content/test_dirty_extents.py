"""Dirty extents, applied to their base version and to newer ones, compared with a model of raw bytes."""

from __future__ import annotations

from typing import Final

import pytest
from hypothesis import given
from hypothesis import strategies as some

from raftfs.client import Held
from raftfs.mount.content.dirty_extents import Draft, Stored, Written, Zeros

SIZE_MAX: Final = 40
places = some.integers(0, SIZE_MAX)
versions = some.binary(max_size=SIZE_MAX)
steps = some.lists(
    some.one_of(
        some.tuples(some.just("write"), places, some.binary(min_size=1, max_size=9)),
        some.tuples(some.just("clear"), places, places),
        some.tuples(some.just("resize"), places),
        some.tuples(some.just("append"), some.binary(min_size=1, max_size=9)),
    ),
    max_size=12,
)


def file_of(draft: Draft, version: bytes) -> bytes:
    """Return the file as programs would read it."""
    data, pieces = bytearray(), list(draft.over(len(version)))
    for piece in pieces:
        assert piece.start == len(data), pieces
        if isinstance(piece, Written):
            data += piece.data
        else:
            data += bytes(piece.stop - piece.start) if isinstance(piece, Zeros) else version[piece.start : piece.stop]
    assert len(data) == draft.end(len(version))
    assert len(data) + len(draft.appended) == draft.size(len(version))
    return bytes(data + draft.appended)


def change(draft: Draft, stored: int, steps: list[tuple]) -> None:
    """Apply the steps as ``FileContent`` does for a file that cannot be saved between them."""
    for how, *told in steps:
        if how == "append":
            draft.appended += told[0]
            continue
        draft.settle_appended(stored)
        if how == "write":
            draft.write(*told)
        elif how == "clear":
            draft.clear(told[0], min(told[1], draft.size(stored)))
        else:
            draft.resize(stored, told[0])


def changed(data: bytes, steps: list[tuple]) -> bytes:
    """Apply the steps to raw bytes."""
    for how, *told in steps:
        if how == "append":
            data += told[0]
        elif how == "write":
            start, new = told
            data = data[:start].ljust(start, b"\0") + new + data[start + len(new) :]
        elif how == "clear":
            start, stop = told[0], min(told[1], len(data))
            data = data[:start] + bytes(max(0, stop - start)) + data[max(start, stop) :]
        else:
            data = data[: told[0]].ljust(told[0], b"\0")
    return data


@given(versions, steps)
def test_changes_over_their_version(version: bytes, steps: list[tuple]) -> None:
    draft = Draft()
    change(draft, len(version), steps)
    assert file_of(draft, version) == changed(version, steps)
    assert draft.is_changed or not steps or all(step[0] == "clear" for step in steps)


@given(versions, versions, steps)
def test_changes_over_a_newer_version(version: bytes, newer: bytes, steps: list[tuple]) -> None:
    """Each byte comes from the local change if there is one at that offset, and otherwise from the newer version."""
    steps = [step for step in steps if step[0] != "append"]
    draft = Draft()
    change(draft, len(version), steps)
    # Two versions without a common byte reveal which offsets come from the version.
    low, high = (changed(bytes([value]) * len(version), steps) for value in (1, 2))
    found = file_of(draft, newer)
    length = max(len(found), len(low))
    found, newer = found.ljust(length, b"\0"), newer.ljust(length, b"\0")
    for place, (one, other) in enumerate(zip(low, high, strict=True)):
        if one == other and (one or place < len(version)):
            assert found[place] == one, place
        elif one != other:
            assert found[place] == newer[place], place


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([("write", 1, b"X")], b"aXaaaabbb"),
        ([("append", b"X")], b"aaaaaabbbX"),
        ([("clear", 1, 3)], b"a\0\0aaabbb"),
        ([("resize", 12)], b"aaaaaabbb\0\0\0"),
        ([("resize", 7)], b"aaaaaabbb"),
        ([("resize", 2)], b"aa"),
        ([("resize", 2), ("resize", 4)], b"aa\0\0"),
        ([("resize", 0), ("write", 0, b"X")], b"X"),
        ([("resize", 6), ("write", 0, b"X")], b"Xaaaaa"),
    ],
)
def test_a_file_to_which_another_machine_appends(steps: list[tuple], expected: bytes) -> None:
    draft = Draft()
    change(draft, 6, steps)
    assert file_of(draft, b"aaaaaabbb") == expected


def test_what_the_store_has_already() -> None:
    draft = Draft()
    draft.write(0, b"12345678")
    (piece,) = draft.over(0)
    assert isinstance(piece, Written)
    draft.sent(piece, Held("upload"))
    assert draft.written_bytes == 0
    assert draft.has_sent(7, 8)
    assert not draft.has_sent(8, 9)
    draft.write(8, b"9")
    draft.forget_sent()  # the stored version now has their data
    assert [(type(piece), piece.start, piece.stop) for piece in draft.over(8)] == [(Stored, 0, 8), (Written, 8, 9)]
