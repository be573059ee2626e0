"""The files of the blocking client give the same results, exceptions and bytes as local files."""

import io
import os
from pathlib import Path
from typing import Any

import pytest

from raftfs import AsyncClient, Client, limits
from tests.support.file_comparison import MODES, compare_with_local_file
from tests.support.seeds import choose_seed


@pytest.mark.parametrize("files", [12, pytest.param(200, marks=pytest.mark.deep)])
def test_random_operations(blocking: Client, folder: str, tmp_path: Path, files: int) -> None:
    seed = choose_seed()
    blocking.mkdir(folder)
    for number, mode in enumerate(MODES * files):
        local = tmp_path / str(number)
        compare_with_local_file(blocking.open, blocking, f"{folder}/{number}", local, mode, f"{seed} {number} {mode}")


def test_invalid_arguments_leave_the_file_unchanged(blocking: Any, folder: str, tmp_path: Path) -> None:
    entry = blocking.write(folder, b"good")
    calls: list[tuple[str, dict[str, Any], type[Exception]]] = [
        ("w", {"encoding": "unknown"}, LookupError),
        ("w", {"newline": "x"}, ValueError),
        ("w", {"buffering": 0}, ValueError),
        ("wb", {"buffering": "1"}, TypeError),
        ("wb", {"encoding": "utf-16"}, ValueError),
        ("wb", {"newline": ""}, ValueError),
        ("w++", {}, ValueError),
    ]
    for mode, options, error in calls:
        with pytest.raises(error):
            (tmp_path / "f").open(mode, **options)
        with pytest.raises(error):
            blocking.open(folder, mode, **options)
    assert blocking.stat(folder) == entry


@pytest.mark.parametrize("options", [{"checksum": True}, {"seekable": False}])
def test_text_that_cannot_seek_has_one_byte_order_mark(blocking: Any, folder: str, options: dict[str, bool]) -> None:
    for mode in "wa":
        with blocking.open(folder, mode, encoding="utf-16", **options) as file:
            file.write(mode)
            assert not file.seekable()
            with pytest.raises(io.UnsupportedOperation):
                file.seek(0)
    assert blocking.read(folder) == "wa".encode("utf-16")


async def test_none_selects_the_defaults(blocking: Client, fs: AsyncClient, folder: str) -> None:
    async with fs.open(folder, "w", encoding="utf-16"):
        pass  # writes no byte order mark
    for _ in range(2):
        with blocking.open(folder, "a", encoding=None, errors=None) as file:
            file.write("ä")
    async with fs.open(folder, encoding=None, errors=None) as back:
        assert await back.read(None) == "ää"


@pytest.mark.parametrize("size", [100, limits.WRITTEN_PART_BYTES + 2 * limits.CLIENT_BLOCK_BYTES])
def test_append_mode_truncates_only_its_own_bytes(blocking: Client, folder: str, size: int) -> None:
    blocking.write(folder, b"old")
    with blocking.open(folder, "ab") as file:
        file.write(b"x" * size)
        with pytest.raises(io.UnsupportedOperation, match="append mode"):
            file.truncate(2)
        file.truncate(5)
        file.write(b"end")
    assert blocking.read(folder) == b"oldxxend"


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
def test_forked_child_continues_reading(blocking: Client, folder: str) -> None:
    data = os.urandom(3_000_000)
    blocking.write(folder, data)
    with blocking.open(folder, "rb") as file:
        file.read(10)
        blocking.write(folder, b"replaced")
        if not (child := os.fork()):
            try:
                os._exit(file.read() != data[10:])
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0
        assert file.read() == data[10:]
