"""The manifest format: round trips, and the rejection of invalid, missing, duplicated and reordered lines."""

import io
from collections.abc import Callable

import pytest
from blake3 import blake3

from raftfs.copying.backup.archive.manifest import (
    MANIFEST_LINE_CHUNKS_MAX,
    BackupChunk,
    DirectoryLine,
    EntryLine,
    FileLine,
    HeaderLine,
    ManifestReader,
    ManifestWriter,
    TrailerLine,
    encode_line,
    peek_backup_info,
)
from raftfs.errors import CorruptData, DataTooNew

HEADER = HeaderLine(1, "ours", 9, 1_700_000_000_000, "raftfs test")
NO_OBJECTS = dict[str, bytes]().__getitem__


def digest(number: int) -> str:
    return blake3(str(number).encode()).hexdigest()


def file_line(path: str, chunks: list[BackupChunk]) -> FileLine:
    return FileLine(path, 3, 1, 2, sum(chunk.length for chunk in chunks), "text/plain", {"k": "v"}, chunks)


def directory_line(path: str) -> DirectoryLine:
    return DirectoryLine(path, 1, 1, 1)


ITEMS: list[EntryLine] = [
    directory_line("/"),
    directory_line("/a"),
    file_line("/a/big", [BackupChunk(digest(n), 7) for n in range(2 * MANIFEST_LINE_CHUNKS_MAX + 1)]),
    directory_line("/a/sub"),
    file_line("/a/sub/x", [BackupChunk(digest(0), 3, digest(1), 4)]),
    file_line("/a-", []),
    file_line("/b", [BackupChunk(digest(5), 1)]),
]


def encode_manifest(items: list[EntryLine], head: HeaderLine = HEADER) -> bytes:
    out = io.BytesIO()
    writer = ManifestWriter(out, head)
    for item in items:
        writer.add(item)
    writer.finish()
    return out.getvalue()


def decode_manifest(data: bytes) -> list[EntryLine]:
    return list(ManifestReader(io.BytesIO(data), "b").entries(NO_OBJECTS))


def with_valid_trailer(lines: list[bytes]) -> bytes:
    """Join the lines and append a trailer whose digest and counts match them."""
    body = b"".join(lines)
    files = sum(line.startswith(b'{"type":"file"') for line in lines)
    directories = sum(line.startswith(b'{"type":"directory"') for line in lines)
    size = sum(item.size for item in ITEMS if isinstance(item, FileLine))
    return body + encode_line(TrailerLine(files, directories, size, blake3(body).hexdigest()))


def test_manifest_round_trips() -> None:
    data = encode_manifest(ITEMS)
    assert decode_manifest(data) == ITEMS
    reader = ManifestReader(io.BytesIO(data), "b")
    assert len(list(reader.lines(NO_OBJECTS))) == len(ITEMS) + 2
    info = reader.info()
    assert (info.files, info.directories, info.size) == (4, 3, 7 * 2001 + 4)
    assert peek_backup_info(io.BytesIO(data), "b") == info
    assert with_valid_trailer(data.splitlines(keepends=True)[:-1]) == data


def test_any_flipped_missing_or_extra_byte_is_detected() -> None:
    data = encode_manifest(ITEMS[:2] + ITEMS[3:])
    assert decode_manifest(data)
    for at in range(len(data)):
        for changed in (data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :], data[:at], data[:at] + data[at + 1 :]):
            with pytest.raises((CorruptData, DataTooNew)):
                decode_manifest(changed)
    with pytest.raises(CorruptData):
        decode_manifest(data + b"\n")


def swap(lines: list[bytes], one: int, other: int) -> list[bytes]:
    changed = list(lines)
    changed[one], changed[other] = changed[other], changed[one]
    return changed


INVALID_EDITS: dict[str, Callable[[list[bytes]], list[bytes]]] = {
    "no head": lambda lines: lines[1:],
    "two heads": lambda lines: [lines[0], *lines],
    "no root": lambda lines: [lines[0], *lines[2:]],
    "order": lambda lines: swap(lines, -1, -2),
    "twice": lambda lines: [*lines, lines[-1]],
    "no parent": lambda lines: [line for line in lines if b'"/a/sub",' not in line],
    "chunks without a file": lambda lines: [*lines[:2], lines[4], *lines[2:]],
    "a file without all its chunks": lambda lines: [*lines[:5], *lines[6:]],
    "a file that is cut off": lambda lines: lines[:4],
    "other size": lambda lines: [line.replace(b'"size":14007', b'"size":14008') for line in lines],
    "bad digest": lambda lines: [line.replace(digest(5).encode(), b"../../etc/passwd") for line in lines],
    "bad bundle": lambda lines: [line.replace(digest(1).encode() + b'",4', b'../x",4') for line in lines],
    "bad path": lambda lines: [line.replace(b'"/a/sub"', b'"/a/../sub"') for line in lines],
    "negative place": lambda lines: [line.replace(b'",4]', b'",-4]') for line in lines],
}


@pytest.mark.parametrize("name", INVALID_EDITS)
def test_inconsistent_manifest_is_rejected_despite_a_valid_digest(name: str) -> None:
    lines = encode_manifest(ITEMS).splitlines(keepends=True)[:-1]
    wrong = INVALID_EDITS[name](lines)
    assert wrong != lines
    with pytest.raises(CorruptData, match="manifest of backup b: line"):
        decode_manifest(with_valid_trailer(wrong))


def test_manifest_with_a_newer_format_raises_data_too_new() -> None:
    with pytest.raises(DataTooNew, match="format 3"):
        decode_manifest(encode_manifest(ITEMS, HeaderLine(3, "ours", 9, 0, "raftfs 9")))
