"""Dirty extents, applied to their base version and to newer ones, compared with a model of raw bytes."""

from typing import Final

import pytest
from hypothesis import given
from hypothesis import strategies as some

from raftfs.client import Held
from raftfs.interfaces.mount.content.dirty_extents import BufferedExtent, DirtyExtents, UnchangedExtent, ZeroExtent

SIZE_MAX: Final = 40
offsets = some.integers(0, SIZE_MAX)
versions = some.binary(max_size=SIZE_MAX)
steps = some.lists(
    some.one_of(
        some.tuples(some.just("write"), offsets, some.binary(min_size=1, max_size=9)),
        some.tuples(some.just("clear"), offsets, offsets),
        some.tuples(some.just("resize"), offsets),
        some.tuples(some.just("append"), some.binary(min_size=1, max_size=9)),
    ),
    max_size=12,
)


def read_overlaid(dirty: DirtyExtents, version: bytes) -> bytes:
    """Return the file as programs would read it."""
    data, extents = bytearray(), list(dirty.extents_in_range(len(version)))
    for extent in extents:
        assert extent.start == len(data), extents
        if isinstance(extent, BufferedExtent):
            data += extent.data
        else:
            data += (
                bytes(extent.stop - extent.start)
                if isinstance(extent, ZeroExtent)
                else version[extent.start : extent.stop]
            )
    assert len(data) == dirty.size_before_appends(len(version))
    assert len(data) + len(dirty.appended) == dirty.size(len(version))
    return bytes(data + dirty.appended)


def apply_to_extents(dirty: DirtyExtents, stored: int, steps: list[tuple]) -> None:
    """Apply the steps as ``FileContent`` does for a file that cannot be saved between them."""
    for how, *arguments in steps:
        if how == "append":
            dirty.appended += arguments[0]
            continue
        dirty.convert_appends_to_writes(stored)
        if how == "write":
            dirty.write(*arguments)
        elif how == "clear":
            dirty.punch_hole(arguments[0], min(arguments[1], dirty.size(stored)))
        else:
            dirty.resize(stored, arguments[0])


def apply_to_bytes(data: bytes, steps: list[tuple]) -> bytes:
    """Apply the steps to raw bytes."""
    for how, *arguments in steps:
        if how == "append":
            data += arguments[0]
        elif how == "write":
            start, new = arguments
            data = data[:start].ljust(start, b"\0") + new + data[start + len(new) :]
        elif how == "clear":
            start, stop = arguments[0], min(arguments[1], len(data))
            data = data[:start] + bytes(max(0, stop - start)) + data[max(start, stop) :]
        else:
            data = data[: arguments[0]].ljust(arguments[0], b"\0")
    return data


@given(versions, steps)
def test_extents_over_their_base_version_match_the_model(version: bytes, steps: list[tuple]) -> None:
    dirty = DirtyExtents()
    apply_to_extents(dirty, len(version), steps)
    assert read_overlaid(dirty, version) == apply_to_bytes(version, steps)
    assert dirty.is_dirty or not steps or all(step[0] == "clear" for step in steps)


@given(versions, versions, steps)
def test_extents_over_a_newer_version_replace_only_the_changed_bytes(
    version: bytes, newer: bytes, steps: list[tuple]
) -> None:
    """Each byte comes from the local change if there is one at that offset, and otherwise from the newer version."""
    steps = [step for step in steps if step[0] != "append"]
    dirty = DirtyExtents()
    apply_to_extents(dirty, len(version), steps)
    # Two versions without a common byte reveal which offsets come from the version.
    low, high = (apply_to_bytes(bytes([value]) * len(version), steps) for value in (1, 2))
    found = read_overlaid(dirty, newer)
    length = max(len(found), len(low))
    found, newer = found.ljust(length, b"\0"), newer.ljust(length, b"\0")
    for offset, (one, other) in enumerate(zip(low, high, strict=True)):
        if one == other and (one or offset < len(version)):
            assert found[offset] == one, offset
        elif one != other:
            assert found[offset] == newer[offset], offset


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
def test_extents_are_rebased_onto_a_remote_append(steps: list[tuple], expected: bytes) -> None:
    dirty = DirtyExtents()
    apply_to_extents(dirty, 6, steps)
    assert read_overlaid(dirty, b"aaaaaabbb") == expected


def test_uploaded_extent_frees_its_memory_and_is_dropped_once_stored() -> None:
    dirty = DirtyExtents()
    dirty.write(0, b"12345678")
    (extent,) = dirty.extents_in_range(0)
    assert isinstance(extent, BufferedExtent)
    dirty.mark_uploaded(extent, Held("upload"))
    assert dirty.buffered_bytes == 0
    assert dirty.has_remote_extent_in_range(7, 8)
    assert not dirty.has_remote_extent_in_range(8, 9)
    dirty.write(8, b"9")
    dirty.drop_remote_extents()  # the stored version now has their data
    assert [(type(extent), extent.start, extent.stop) for extent in dirty.extents_in_range(8)] == [
        (UnchangedExtent, 0, 8),
        (BufferedExtent, 8, 9),
    ]
