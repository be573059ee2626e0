"""Files composed from parts of other files must equal the concatenation of those parts."""

from __future__ import annotations

import os
import random

import pytest

from raftfs import errors, limits
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.files.body import Body
from raftfs.server.service.files.compose import Held, Part, Slice
from raftfs.server.state import Append, CommitFile, MakeDirectory, Transaction
from tests.support.three_services import Trio, pieces

CHUNK = limits.CHUNK_BYTES
BIG = os.urandom(2 * CHUNK + CHUNK // 2)
NAME = "n" * 32


async def compose(three: Trio, *parts: Part, path: str = "/made", key: str | None = None) -> int:
    """Compose a file and return its size."""
    result = await three.leader.composer.compose(CommitFile(path, 0), parts, WriteOptions(key=key))
    assert result.stat is not None
    return result.stat.size


def lengths(three: Trio, path: str) -> list[int]:
    reader = three.leader.reader
    found = reader.open(path)
    assert found is not None
    return [piece.length for piece in reader.read_pieces(found.content, 0, found.stat.size)]


async def test_whole_chunks_are_not_written_again(three: Trio) -> None:
    await three.put("/a", BIG)
    await three.put("/b", BIG[::-1])
    before = three.digests("n1")
    await compose(three, Slice("/a"), Slice("/b", 0, 2 * CHUNK), Slice("/a", CHUNK))
    assert await three.read("n3", "/made") == BIG + BIG[::-1][: 2 * CHUNK] + BIG[CHUNK:]
    assert three.digests("n1") == before


async def test_a_changed_megabyte_costs_its_neighbours_and_no_crumbs(three: Trio) -> None:
    await three.put("/made", BIG)
    expected = BIG
    for at in (100, CHUNK + 5, 2 * CHUNK - 1, 100, 7):  # patched again and again
        expected = expected[:at] + b"new" + expected[at + 3 :]
        await compose(three, Slice("/made", 0, at), b"new", Slice("/made", at + 3))
        assert await three.read("n2", "/made") == expected
    assert all(limits.SEALED_BYTES_MIN <= length <= CHUNK for length in lengths(three, "/made")[:-1])


@pytest.mark.parametrize("seed", range(6))
async def test_random_parts_are_joined_as_a_reader_would(three: Trio, seed: int) -> None:
    chance = random.Random(seed)
    contents = {
        "/inline": chance.randbytes(1000), "/short": chance.randbytes(100_000), "/long": chance.randbytes(9_000_000),
        "/empty": b"",
    }  # fmt: skip
    for path, data in contents.items():
        await three.put(path, data)
    await three.leader.uploads.put(Append("/long", 0), Body(b"tail", 4), WriteOptions())
    contents["/long"] += b"tail"
    parts, expected = list[Part](), b""
    for _ in range(chance.randint(1, 12)):
        path = chance.choice(list(contents))
        data = contents[path]
        start = chance.choice([0, chance.randint(0, len(data)), min(len(data), CHUNK)])
        length = chance.choice([None, chance.randint(0, len(data) - start)])
        fresh = chance.randbytes(chance.choice([0, 1, 5000]))
        parts += [Slice(path, start, length), fresh]
        expected += data[start : None if length is None else start + length] + fresh
    assert await compose(three, *parts) == len(expected)
    assert await three.read("n2", "/made") == expected
    assert await three.read("n2", "/long") == contents["/long"]


async def test_uploads_end_when_they_are_in_a_file_and_a_repetition_is_told_the_same(three: Trio) -> None:
    await three.leader.uploads.stage(NAME, "/later", Body(pieces(BIG), len(BIG)), WriteOptions())
    assert await compose(three, Held(NAME), b"end", key="k") == len(BIG) + 3
    assert await three.read("n2", "/made") == BIG + b"end"
    assert await compose(three, Held(NAME), b"end", key="k") == len(BIG) + 3
    with pytest.raises(errors.KeyReused):
        await compose(three, Held(NAME), b"another end", key="k")
    with pytest.raises(errors.UploadNotFound):
        await compose(three, Held(NAME))


async def test_an_old_version_can_be_a_part(three: Trio) -> None:
    stat, _ = await three.put("/a", b"old")
    await three.put("/a", b"new")
    await compose(three, Slice("/a", revision=stat.revision), Slice("/a"))
    assert await three.read("n1", "/made") == b"oldnew"
    assert (await three.leader.files.stat("/made", ReadOptions()))[0].size == 6


@pytest.mark.parametrize(
    ("part", "error"),
    [
        (Slice("/no"), errors.NotFound),
        (Slice("/"), errors.IsADirectory),
        (Slice("/a", 4), errors.InvalidRequest),
        (Slice("/a", 0, 4), errors.InvalidRequest),
        (Held("m" * 32), errors.UploadNotFound),
    ],
)
async def test_parts_that_are_not_there(three: Trio, part: Part, error: type[errors.RaftfsError]) -> None:
    await three.put("/a", b"abc")
    with pytest.raises(error) as caught:
        await compose(three, Slice("/a"), part)
    assert caught.value.outcome in ("not_applied", None)


async def test_composed_files_in_a_transaction_are_there_with_the_rest_or_not_at_all(three: Trio) -> None:
    await three.put("/a", BIG)
    command = Transaction([], [MakeDirectory("/d"), CommitFile("/d/b", 0), CommitFile("/d/c", 0, if_absent=True)])
    composed: dict[int, list[Part]] = {1: [Slice("/a", 5)], 2: [b"small", Slice("/a", 0, 5)]}
    await three.leader.transactions.run(command, {}, WriteOptions(), composed)
    assert (await three.read("n2", "/d/b"), await three.read("n2", "/d/c")) == (BIG[5:], b"small" + BIG[:5])
    again = Transaction([], [CommitFile("/e", 0), CommitFile("/d/c", 0, if_absent=True)])
    with pytest.raises(errors.PreconditionFailed, match=r"^do\[1\]"):
        await three.leader.transactions.run(again, {}, WriteOptions(), {0: [Slice("/a")], 1: [Slice("/a")]})
    with pytest.raises(errors.NotFound):
        await three.read("n1", "/e")
    changed = Transaction([], [CommitFile("/a", 1, data=b"x"), CommitFile("/e", 0)])
    with pytest.raises(errors.Conflict, match=r"^do\[1\]: /a has changed and is no longer at revision"):
        await three.leader.transactions.run(changed, {}, WriteOptions(), {1: [Slice("/a")]})
