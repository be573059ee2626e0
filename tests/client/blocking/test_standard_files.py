"""The files and errors of the blocking client work with code that was written for local files."""

import csv
import errno
import gc
import gzip
import io
import os
import pickle
import random
import shutil
import tarfile
import tempfile
import wave
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from PIL import Image

import raftfs
from raftfs import Client, errors, limits
from raftfs.common.disk.space import is_out_of_space

SIZES_FOLLOW_THE_DATA = 0x08  # a flag of ZIP members
DATA = random.Random(1).randbytes(3_000_000)


def write_zip(file: Any) -> None:
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr(zipfile.ZipInfo("first"), b"small")
        archive.writestr(zipfile.ZipInfo("member"), DATA)


def read_zip(file: Any) -> bytes:
    with zipfile.ZipFile(file) as archive:
        return archive.read("member")


def write_tar(file: Any) -> None:
    with tarfile.open(fileobj=file, mode="w") as archive:
        member = tarfile.TarInfo("member")
        member.size = len(DATA)
        archive.addfile(member, io.BytesIO(DATA))


def read_tar(file: Any) -> bytes:
    with tarfile.open(fileobj=file) as archive:
        member = archive.extractfile("member")
        assert member is not None
        return member.read()


def write_gzip(file: Any) -> None:
    with gzip.GzipFile("", "wb", 0, file, mtime=0) as packed:
        packed.write(DATA)


def write_wave(file: Any) -> None:
    with wave.open(file, "wb") as sound:
        sound.setparams((1, 2, 8000, 0, "NONE", ""))
        for start in range(0, len(DATA), 500_000):
            sound.writeframesraw(DATA[start : start + 500_000])  # the header is corrected only at the end


def read_wave(file: Any) -> bytes:
    with wave.open(file, "rb") as sound:
        return sound.readframes(sound.getnframes())


def write_tiff(file: Any) -> None:
    Image.frombytes("RGB", (1000, 1000), DATA).save(file, "TIFF")


FORMATS: dict[str, tuple[Callable[[Any], object], Callable[[Any], object]]] = {
    "zipfile": (write_zip, read_zip),
    "tarfile": (write_tar, read_tar),
    "gzip": (write_gzip, lambda file: gzip.GzipFile(fileobj=file).read()),
    "pickle": (lambda file: pickle.dump(DATA, file), pickle.load),
    "wave": (write_wave, read_wave),
    "shutil": (lambda file: shutil.copyfileobj(io.BytesIO(DATA), file), lambda file: file.read()),
    "tiff": (write_tiff, lambda file: Image.open(file).tobytes()),
}


@pytest.mark.parametrize("name", FORMATS)
def test_library_writes_the_same_bytes_as_locally_and_reads_them(blocking: Client, folder: str, name: str) -> None:
    write, read = FORMATS[name]
    local = io.BytesIO()
    write(local)
    with blocking.open(folder, "wb") as file:
        write(file)
        assert not blocking.exists(folder)
    assert file.entry == blocking.stat(folder)
    assert blocking.read(folder) == local.getvalue()
    with blocking.open(folder, "rb") as back:
        assert read(back) == DATA


def test_tiff_with_several_pages_reads_what_it_has_written(blocking: Client, folder: str) -> None:
    pages = [Image.new("L", (20, 20), shade) for shade in (1, 2)]
    with blocking.open(folder, "w+b") as file:
        pages[0].save(file, "TIFF", save_all=True, append_images=pages[1:])
    with blocking.open(folder, "rb") as back, Image.open(back) as image:
        image.seek(1)
        assert image.tobytes() == pages[1].tobytes()


def test_text_file_can_rewrite_its_start(blocking: Client, folder: str) -> None:
    with blocking.open(folder, "w", newline="", encoding="utf-16") as file:
        csv.writer(file).writerows([["?", "b"], ["ü", "2"]])
        file.seek(0)
        file.write("a")
    with blocking.open(folder, newline="", encoding="utf-16") as back:
        assert list(csv.reader(back)) == [["a", "b"], ["ü", "2"]]


@pytest.mark.parametrize("size", [100, len(DATA)])
@pytest.mark.parametrize("seekable", [None, True])
def test_seek_and_truncate_match_a_local_file(
    blocking: Client, folder: str, tmp_path: Path, size: int, seekable: bool | None
) -> None:
    def edit(file: io.BufferedWriter) -> list[int]:
        results = [file.write(DATA[:size]), file.truncate(size - 10), file.tell(), file.write(b"after a gap")]
        results += [file.seek(5), file.write(b"x"), file.seek(-3, os.SEEK_CUR), file.write(b"y")]
        results += [file.seek(-2, os.SEEK_END), file.truncate(), file.truncate(size + 50), file.seek(2 * size + 99)]
        with pytest.raises(OSError, match=r"Errno 22"):
            file.seek(-1)
        return results

    with blocking.open(folder, "wb", seekable=seekable) as file, (tmp_path / "f").open("wb") as local:
        assert edit(file) == edit(local)
    assert blocking.read(folder) == (tmp_path / "f").read_bytes()


def test_file_that_has_seeked_is_still_atomic(blocking: Client, folder: str) -> None:
    aborted = blocking.open(folder, "wb")
    late = blocking.open(folder, "xb")
    for file in (aborted, late):
        write_wave(file)
    blocking.write(folder, b"first")
    aborted.abort()
    aborted.close()
    with pytest.raises(FileExistsError):
        late.close()
    assert blocking.read(folder) == b"first"


def test_only_a_local_copy_and_large_patches_need_a_temporary_directory(
    blocking: Client, folder: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    with blocking.open(folder, "wb") as file:
        file.write(DATA * 6)
        file.seek(0)
        file.write(b"header")
    patched = blocking.open(folder, "wb")
    patched.write(DATA * 6)
    patched.seek(0)
    for failing in (patched, blocking.open(folder, "wb", seekable=True)):
        with pytest.raises(FileNotFoundError, match="TMPDIR"):
            failing.write(DATA[::-1])
        with pytest.raises(FileNotFoundError, match="TMPDIR"):
            failing.close()
    assert blocking.read(folder) == b"header" + (DATA * 6)[6:]
    for streamed in (blocking.open(f"{folder}-1", "wb", seekable=False), blocking.open(f"{folder}-2", "ab")):
        with streamed:
            write_zip(streamed)
        with blocking.open(streamed.name, "rb") as back:
            assert read_zip(back) == DATA


@pytest.mark.deep  # it uploads 256 MiB
def test_first_seek_may_come_after_any_amount_of_data(blocking: Client, folder: str) -> None:
    with blocking.open(folder, "wb") as file:
        file.write(bytes(3 * limits.WRITTEN_PART_BYTES))
        file.seek(1)
        file.write(b"x")
    assert blocking.read(folder, stop=3) == b"\0x\0"


def test_results_keep_their_client_alive(blocking: Client, server_url: str, folder: str) -> None:
    revision = blocking.mkdir(folder).revision
    writer = raftfs.connect(server_url).open(f"{folder}/a", "w")
    lease = raftfs.connect(server_url).lease(folder)
    transaction = raftfs.connect(server_url).transaction()
    watch = raftfs.connect(server_url).watch(folder, since=blocking.revision())
    with lease as held, transaction as tx, writer:
        gc.collect()
        writer.write("a")
        tx.write(f"{folder}/b", b"b")
        held.check()
    assert next(watch).revision > int(revision)
    reader = raftfs.connect(server_url).open(f"{folder}/a")
    listing = raftfs.connect(server_url).list(folder, page_size=1)
    gc.collect()
    with reader:
        assert reader.read() == "a"
    assert [entry.name for entry in listing] == ["a", "b"]


def test_errors_have_errno_and_filename_also_after_pickling(blocking: Client, folder: str) -> None:
    file, missing = f"{folder}/ü %41", f"{folder}/no/f"
    blocking.write(file, b"", parents=True)
    calls: list[tuple[Callable[[], object], int, str]] = [
        (lambda: blocking.read(missing), errno.ENOENT, missing),
        (lambda: blocking.stat(missing), errno.ENOENT, missing),
        (lambda: blocking.list(missing), errno.ENOENT, missing),
        (lambda: blocking.remove(missing), errno.ENOENT, missing),
        (lambda: blocking.admin.quotas.show(missing), errno.ENOENT, missing),
        (lambda: blocking.open(missing), errno.ENOENT, missing),
        (lambda: blocking.open(missing, "w"), errno.ENOENT, missing),
        (lambda: blocking.open(f"{file}/f", "w"), errno.ENOTDIR, f"{file}/f"),
        (lambda: blocking.open(folder), errno.EISDIR, folder),
        (lambda: blocking.open(folder, "w"), errno.EISDIR, folder),
        (lambda: blocking.open(file, "x"), errno.EEXIST, file),
        (lambda: blocking.list(file), errno.ENOTDIR, file),
        (lambda: blocking.write(file, b"", if_absent=True), errno.EEXIST, file),
        (lambda: blocking.compose(missing, [b""]), errno.ENOENT, missing),
        (lambda: blocking.mkdir(folder), errno.EEXIST, folder),
        (lambda: blocking.rmdir(folder), errno.ENOTEMPTY, folder),
        (lambda: blocking.rename(missing, file), errno.ENOENT, missing),
    ]
    for call, number, filename in calls:
        with pytest.raises(OSError, match=folder) as caught:
            call()
        for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
            assert (error.errno, error.strerror, error.filename) == (number, os.strerror(number), filename)
            assert "Errno" not in str(error)
    assert error.filename2 == file


def test_every_os_error_has_an_errno() -> None:
    for kind in errors.BY_CODE.values():
        error: Exception = kind("detail")
        assert not isinstance(error, OSError) or error.errno not in (None, 0, errno.EIO), kind
        assert str(error) == "detail"
    assert not is_out_of_space(errors.QuotaExceeded())


def test_zipfile_streams_as_it_does_to_a_pipe_if_the_file_cannot_seek(blocking: Client, folder: str) -> None:
    with blocking.open(folder, "wb", seekable=False) as file:
        write_zip(file)
    with blocking.open(folder, "rb") as back, zipfile.ZipFile(back) as archive:
        assert archive.read("member") == DATA
        assert archive.getinfo("member").flag_bits & SIZES_FOLLOW_THE_DATA
