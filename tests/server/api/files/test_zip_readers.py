"""Third-party programs can unpack the ZIP files, including from a stream."""

from __future__ import annotations

import io
import os
import random
import shutil
import subprocess
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from stream_unzip import stream_unzip

from raftfs.client import AsyncClient
from raftfs.limits import CHUNK_BYTES, WRITE_SLICE_BYTES
from raftfs.server.api.files.zip_writer import Entry, ZipWriter
from tests.server.api.calls import Api

SIZES = (0, 1, 40_000, WRITE_SLICE_BYTES, WRITE_SLICE_BYTES + 1, 5 * 0xFFFF, CHUNK_BYTES + 1)
FILES = {f"d/größe-日本-{size}": random.Random(size).randbytes(size) for size in SIZES}
FILES["d/signatures"] = b"PK\7\x08PK\3\4" * 50_000
FROM_A_PIPE = {"java": ["jar", "x"], "libarchive": ["bsdtar", "xf", "-"]}


def run(command: list[str], folder: Path, **options: object) -> bytes:
    if shutil.which(command[0]) is None:
        pytest.skip(f"{command[0]} is not installed: run scripts/packages.sh")
    env = os.environ | {"LC_ALL": "C.UTF-8"}
    return subprocess.run(command, cwd=folder, env=env, check=True, stdout=subprocess.PIPE, **options).stdout


def streamed(pieces: Iterator[bytes]) -> Iterator[tuple[str, Iterator[bytes]]]:
    return ((name.decode(), data) for name, _, data in stream_unzip(pieces))


@pytest.fixture
async def archive(url: str, api: Api) -> bytes:
    async with AsyncClient(url) as client:
        await client.mkdir("/d/empty", parents=True)
        for name, data in FILES.items():
            await client.write(f"/{name}", data)
    return (await api.ask("GET", "/v1/archive/d")).body


def test_stream_unzip(archive: bytes) -> None:
    found = {name: b"".join(data) for name, data in streamed(iter([archive]))}
    assert found == FILES | {"d/": b"", "d/empty/": b""}


@pytest.mark.parametrize("reader", [*FROM_A_PIPE, "unzip"])
def test_programs(archive: bytes, reader: str, tmp_path: Path) -> None:
    folder = tmp_path / "unpacked"
    folder.mkdir()
    if reader == "unzip":
        (tmp_path / "d.zip").write_bytes(archive)
        run(["unzip", "-q", "../d.zip"], folder)
    else:
        run(FROM_A_PIPE[reader], folder, input=archive)
    assert {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()} == FILES
    assert (folder / "d/empty").is_dir()


async def test_an_entry_has_the_preserved_modification_time(url: str, api: Api) -> None:
    async with AsyncClient(url) as client:
        for name, mtime in (("usual", "1000000000"), ("early", "1"), ("late", "9000000000")):
            await client.write(f"/{name}", b"", metadata={"mtime": mtime})
    entries = zipfile.ZipFile(io.BytesIO((await api.ask("GET", "/v1/archive/")).body)).infolist()
    dates = {entry.filename: entry.date_time[:4] for entry in entries}
    assert dates == {"usual": (2001, 9, 9, 1), "early": (1980, 1, 1, 0), "late": (2107, 12, 31, 23)}


def test_more_entries_than_fit_without_zip64(tmp_path: Path) -> None:
    writer, names = ZipWriter(), [f"{number}.txt" for number in range(66_000)]
    entries = [writer.whole(Entry(name, 0, 0), b"") for name in names]
    ending = list(writer.finish())
    assert max(map(len, ending)) < WRITE_SLICE_BYTES, "the central directory is produced in small steps"
    (tmp_path / "many.zip").write_bytes(b"".join(entries + ending))
    assert run(["unzip", "-Z1", "many.zip"], tmp_path).decode().split() == names


@pytest.mark.deep
@pytest.mark.parametrize("size", [2**32 - 1000, 2**32 + 1000])  # the first is too large only with its block headers
def test_a_file_that_needs_zip64(size: int, tmp_path: Path) -> None:
    writer, zeros, path = ZipWriter(), bytes(CHUNK_BYTES), tmp_path / "large.zip"
    with path.open("wb") as file:
        file.write(writer.begin(Entry("large", size, 0)))
        for at in range(0, size, len(zeros)):
            file.write(writer.data(zeros[: size - at]))
        file.writelines([writer.end(), writer.whole(Entry("after", 2, 0), b"ok"), *writer.finish()])
    with path.open("rb") as file:
        sizes = {name: sum(map(len, data)) for name, data in streamed(iter(lambda: file.read(65_536), b""))}
    assert sizes == {"large": size, "after": 2}
    with zipfile.ZipFile(path) as found:
        assert (found.getinfo("large").file_size, found.read("after")) == (size, b"ok")
    assert run(["unzip", "-p", "large.zip", "after"], tmp_path) == b"ok"
    assert run(["sh", "-c", "cat large.zip | jar t"], tmp_path).split() == [b"large", b"after"]
    assert int(run(["sh", "-c", "cat large.zip | bsdtar xOf - | wc -c"], tmp_path)) == size + 2
