"""The corruptions that tests inject into a data directory: four kinds, in each structural region of each file."""

import random
import sqlite3
import struct
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from raftfs.server.consensus.log import segments
from tests.support.corruption import flip_bit_on_disk

SECTOR_BYTES = 512
PAGE_BYTES = 4096
KINDS = ("flip", "zero", "cut", "delete")
_PAGE_TYPES = {2: "interior index", 5: "interior table", 10: "leaf index", 13: "leaf table"}


@dataclass(frozen=True)
class FileCorruption:
    """A corruption of type ``kind`` at ``offset`` in ``file`` (a relative path). ``part`` names the region."""

    file: str
    offset: int
    part: str
    kind: str

    def __str__(self) -> str:
        return f"{self.kind} {self.file} at {self.offset} ({self.part})"

    def inject(self, root: Path) -> None:
        path = root / self.file
        if self.kind == "delete":
            path.unlink()
            return
        if self.kind == "unreadable":  # only on Btrfs
            flip_bit_on_disk(path, self.offset)
            return
        data = bytearray(path.read_bytes())
        if self.kind == "cut":
            del data[self.offset :]
        elif self.kind == "zero":
            start = self.offset - self.offset % SECTOR_BYTES
            data[start : start + SECTOR_BYTES] = bytes(len(data[start : start + SECTOR_BYTES]))
        else:
            data[self.offset] ^= 1 << self.offset % 8
        path.write_bytes(data)

    def has_effect(self, root: Path) -> bool:
        """Return True if this corruption changes any byte."""
        data = (root / self.file).read_bytes()
        start = self.offset - self.offset % SECTOR_BYTES
        return self.kind != "zero" or bool(data[start : start + SECTOR_BYTES].strip(b"\0"))


def all_corruptions(root: Path, *, step: int) -> list[FileCorruption]:
    """Return every kind of corruption for each region of each file, and additionally for every ``step`` bytes."""
    found = []
    for path in sorted(root.rglob("*")):
        if not path.is_file():
            continue
        name, size = str(path.relative_to(root)), path.stat().st_size
        parts = dict(_file_regions(path, root))
        for offset in range(step, size, step):
            parts.setdefault(offset, "anywhere")
        for offset, part in parts.items():
            if offset < size:
                found += [FileCorruption(name, offset, part, kind) for kind in KINDS if kind != "delete"]
        found.append(FileCorruption(name, 0, "all of it", "delete"))
    return [corruption for corruption in found if corruption.has_effect(root)]


def stratified_sample(corruptions: Sequence[FileCorruption], number: int, rng: random.Random) -> list[FileCorruption]:
    """Return ``number`` corruptions, covering as many file types, regions and kinds as possible."""
    groups: dict[tuple[str, str, str], list[FileCorruption]] = defaultdict(list)
    for corruption in corruptions:
        groups[_file_type(corruption.file), corruption.part, corruption.kind].append(corruption)
    chosen: list[FileCorruption] = []
    queues = [rng.sample(group, len(group)) for _, group in sorted(groups.items())]
    while len(chosen) < number and queues:
        rng.shuffle(queues)
        chosen += [queue.pop() for queue in queues]
        queues = [queue for queue in queues if queue]
    return chosen[:number]


def _file_type(name: str) -> str:
    if name.startswith("journal/"):
        return name if name.endswith("term") else "segment"
    if name.endswith(".pack"):
        return "pack"
    return "chunk" if name.startswith("chunks/") else name


def _file_regions(path: Path, root: Path) -> Iterator[tuple[int, str]]:
    reader: Callable[[Path], Iterator[tuple[int, str]]] | None = None
    if path.suffix == ".segment":
        reader = _segment_regions
    elif path.name == "term":
        reader = _term_file_regions
    elif path.name == "state.db":
        reader = _database_regions
    elif path.name == "state.db-wal":
        reader = _wal_regions
    if reader is not None:
        yield from reader(path)
        return
    size = path.stat().st_size
    if path.name == "node.json":
        yield from ((offset, "text") for offset in range(0, size, 5))
    yield from ((0, "begin"), (8, "begin"), (40, "begin"), (512, "header"), (4096, "sums"), (size // 2, "middle"))
    yield max(size - 1, 0), "end"


def _segment_regions(path: Path) -> Iterator[tuple[int, str]]:
    for offset, part in ((0, "magic"), (8, "number"), (16, "flags"), (20, "header crc"), (31, "header end")):
        yield offset, part
    records: list[segments.SegmentRecord] = []
    segments.read_segment(path, records.append, last=True)
    for record in records:
        for offset, part in ((0, "length"), (4, "crc"), (8, "index"), (16, "term"), (24, "synced")):
            yield record.offset + offset, part
        yield record.offset + segments.RECORD_HEADER_BYTES, "body"
        yield record.end_offset - 1, "body's end"


def _term_file_regions(path: Path) -> Iterator[tuple[int, str]]:
    for slot in (0, PAGE_BYTES):
        for offset, part in ((0, "magic"), (4, "crc"), (8, "length"), (16, "vote"), (20, "vote"), (200, "nothing")):
            yield slot + offset, f"slot {slot // PAGE_BYTES}: {part}"


def _database_regions(path: Path) -> Iterator[tuple[int, str]]:
    for offset, part in (
        (0, "magic"),
        (16, "page size"),
        (24, "change counter"),
        (28, "size"),
        (32, "freelist"),
        (40, "schema"),
        (60, "version"),
        (68, "application"),
    ):
        yield offset, f"header: {part}"
    with closing(sqlite3.connect(f"file:{path}?mode=ro&immutable=1", uri=True)) as db:
        roots = {page for (page,) in db.execute("SELECT rootpage FROM sqlite_master WHERE rootpage > 0")}
    data = path.read_bytes()
    for page in range(1, len(data) // PAGE_BYTES + 1):
        start = (page - 1) * PAGE_BYTES
        kind = _PAGE_TYPES.get(data[start + (100 if page == 1 else 0)], "overflow or free")
        kind += ", root" if page in roots else ""
        for offset, part in (
            (0, "page header"),
            (3, "cell count"),
            (5, "cell area"),
            (8, "pointers"),
            (2048, "middle"),
            (4000, "cells"),
            (4095, "end"),
        ):
            yield start + offset, f"{kind}: {part}"


def _wal_regions(path: Path) -> Iterator[tuple[int, str]]:
    for offset, part in ((0, "magic"), (8, "page size"), (16, "salt"), (24, "checksum")):
        yield offset, f"header: {part}"
    for start in range(32, path.stat().st_size, PAGE_BYTES + 24):
        for offset, part in ((0, "page"), (4, "commit"), (8, "salt"), (16, "checksum"), (24, "bytes"), (3000, "bytes")):
            yield start + offset, f"frame: {part}"


def corrupt_both_term_copies(root: Path) -> None:
    """Corrupt both copies of the term and vote, which no single corrupted region does."""
    path = root / "journal" / "term"
    data = bytearray(path.read_bytes())
    for slot in (0, PAGE_BYTES):
        (crc,) = struct.unpack_from("<I", data, slot + 4)
        struct.pack_into("<I", data, slot + 4, crc ^ 1)
    path.write_bytes(data)
