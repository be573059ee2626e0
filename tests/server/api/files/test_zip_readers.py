"""Third-party programs can unpack the ZIP files, including from a stream."""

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
from raftfs.server.api.files.zip_writer import ZipEntry, ZipWriter
from tests.server.api.calls import ApiDriver

SIZES = (0, 1, 40_000, WRITE_SLICE_BYTES, WRITE_SLICE_BYTES + 1, 5 * 0xFFFF, CHUNK_BYTES + 1)
FILES = {f"d/größe-日本-{size}": random.Random(size).randbytes(size) for size in SIZES}
FILES["d/signatures"] = b"PK\7\x08PK\3\4" * 50_000
STREAMING_READERS = {"java": ["jar", "x"], "libarchive": ["bsdtar", "xf", "-"]}


def run(command: list[str], directory: Path, **options: object) -> bytes:
    if shutil.which(command[0]) is None:
        pytest.skip(f"{command[0]} is not installed: run scripts/packages.sh")
    env = os.environ | {"LC_ALL": "C.UTF-8"}
    return subprocess.run(command, cwd=directory, env=env, check=True, stdout=subprocess.PIPE, **options).stdout


def unzip_stream(pieces: Iterator[bytes]) -> Iterator[tuple[str, Iterator[bytes]]]:
    return ((name.decode(), data) for name, _, data in stream_unzip(pieces))


@pytest.fixture
async def archive(url: str, api: ApiDriver) -> bytes:
    async with AsyncClient(url) as client:
        await client.mkdir("/d/empty", parents=True)
        for name, data in FILES.items():
            await client.write(f"/{name}", data)
    return (await api.send("GET", "/v1/archive/d")).body


def test_stream_unzip_library_reads_the_archive(archive: bytes) -> None:
    found = {name: b"".join(data) for name, data in unzip_stream(iter([archive]))}
    assert found == FILES | {"d/": b"", "d/empty/": b""}


@pytest.mark.parametrize("reader", [*STREAMING_READERS, "unzip"])
def test_external_programs_unpack_the_archive(archive: bytes, reader: str, tmp_path: Path) -> None:
    directory = tmp_path / "unpacked"
    directory.mkdir()
    if reader == "unzip":
        (tmp_path / "d.zip").write_bytes(archive)
        run(["unzip", "-q", "../d.zip"], directory)
    else:
        run(STREAMING_READERS[reader], directory, input=archive)
    assert {
        str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()
    } == FILES
    assert (directory / "d/empty").is_dir()


async def test_zip_entry_has_the_preserved_modification_time(url: str, api: ApiDriver) -> None:
    async with AsyncClient(url) as client:
        for name, mtime in (("usual", "1000000000"), ("early", "1"), ("late", "9000000000")):
            await client.write(f"/{name}", b"", metadata={"mtime": mtime})
    entries = zipfile.ZipFile(io.BytesIO((await api.send("GET", "/v1/archive/")).body)).infolist()
    dates = {entry.filename: entry.date_time[:4] for entry in entries}
    assert dates == {"usual": (2001, 9, 9, 1), "early": (1980, 1, 1, 0), "late": (2107, 12, 31, 23)}


@pytest.mark.deep
def test_more_than_65535_entries_use_zip64(tmp_path: Path) -> None:
    writer, names = ZipWriter(), [f"{number}.txt" for number in range(66_000)]
    entries = [writer.add_entry(ZipEntry(name, 0, 0), b"") for name in names]
    ending = list(writer.finish())
    assert max(map(len, ending)) < WRITE_SLICE_BYTES, "the central directory is produced in small steps"
    (tmp_path / "many.zip").write_bytes(b"".join(entries + ending))
    assert run(["unzip", "-Z1", "many.zip"], tmp_path).decode().split() == names


@pytest.mark.deep
@pytest.mark.parametrize("size", [2**31 + 1000, 2**32 - 1000, 2**32 + 1000])  # block headers take the second over 4 GiB
def test_entry_of_several_gib_is_read_from_a_stream(size: int, tmp_path: Path) -> None:
    writer, zeros, path = ZipWriter(), bytes(CHUNK_BYTES), tmp_path / "large.zip"
    with path.open("wb") as file:
        file.write(writer.start_entry(ZipEntry("large", size, 0)))
        for at in range(0, size, len(zeros)):
            file.write(writer.add_data(zeros[: size - at]))
        file.writelines([writer.end_entry(), writer.add_entry(ZipEntry("after", 2, 0), b"ok"), *writer.finish()])
    with path.open("rb") as file:
        sizes = {name: sum(map(len, data)) for name, data in unzip_stream(iter(lambda: file.read(65_536), b""))}
    assert sizes == {"large": size, "after": 2}
    with zipfile.ZipFile(path) as found:
        assert (found.getinfo("large").file_size, found.read("after")) == (size, b"ok")
    assert run(["unzip", "-p", "large.zip", "after"], tmp_path) == b"ok"
    assert run(["sh", "-c", "cat large.zip | jar t"], tmp_path).split() == [b"large", b"after"]
    assert int(run(["sh", "-c", "cat large.zip | bsdtar xOf - | wc -c"], tmp_path)) == size + 2
