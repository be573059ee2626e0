"""A one-way sync moves a newer local file into the trash before it replaces it."""

import os
from pathlib import Path

import pytest

from raftfs import AsyncClient, limits

PAST_S = 1_000_000_000
FUTURE_S = 2**31 - 1


def write_local(path: Path, data: bytes, modified_s: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    os.utime(path, (modified_s, modified_s))


def read_files(top: str | Path) -> dict[str, bytes]:
    return {path.relative_to(top).as_posix(): path.read_bytes() for path in Path(top).rglob("*") if path.is_file()}


@pytest.mark.parametrize("size", [5, 2_000_000, limits.CLIENT_COMPARED_BYTES_MIN])
async def test_only_the_newer_file_is_trashed(fs: AsyncClient, folder: str, tmp_path: Path, size: int) -> None:
    stored = {"dir/newer": bytes(size), "older": b"stored"}
    for name, data in stored.items():
        await fs.write(f"{folder}/{name}", data, parents=True)
    write_local(tmp_path / "dir/newer", b"edited", FUTURE_S)
    write_local(tmp_path / "older", b"outdated", PAST_S)
    assert (await fs.sync.get(folder, tmp_path, dry_run=True)).trash == []
    (trash,) = (await fs.sync.get(folder, tmp_path)).trash
    assert read_files(trash) == {"dir/newer": b"edited"}
    assert read_files(tmp_path) == stored

    assert (await fs.sync.get(folder, tmp_path)).trash == []
    assert Path(trash).exists()
    await fs.sync.get(folder, tmp_path, trash_days=0)
    assert not Path(trash).exists()


async def test_file_that_is_written_during_the_run_is_trashed(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    await fs.write(f"{folder}/file", bytes(2_000_000), parents=True)

    def write_once(_: object) -> None:
        if not (tmp_path / "file").exists():
            (tmp_path / "file").write_bytes(b"edited")

    (trash,) = (await fs.sync.get(folder, tmp_path, progress=write_once)).trash
    assert read_files(trash) == {"file": b"edited"}


async def test_file_behind_a_link_is_trashed(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    await fs.write(f"{folder}/link", b"stored", parents=True)
    write_local(tmp_path / "real", b"edited", FUTURE_S)
    (tmp_path / "local").mkdir()
    (tmp_path / "local/link").symlink_to(tmp_path / "real")
    (trash,) = (await fs.sync.get(folder, tmp_path / "local")).trash
    assert read_files(trash) == {"link": b"edited"}
    assert (tmp_path / "real").read_bytes() == b"stored"


async def test_file_that_a_directory_replaces_is_trashed(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    await fs.write(f"{folder}/name/file", b"stored", parents=True)
    write_local(tmp_path / "name", b"edited", FUTURE_S)
    (trash,) = (await fs.sync.get(folder, tmp_path, delete=True)).trash
    assert read_files(trash) == {"name": b"edited"}
    assert read_files(tmp_path) == {"name/file": b"stored"}


async def test_trash_is_in_the_directory_without_a_state_directory(
    fs: AsyncClient, folder: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", os.devnull)
    await fs.write(f"{folder}/file", b"stored", parents=True)
    write_local(tmp_path / "file", b"edited", FUTURE_S)
    (trash,) = (await fs.sync.get(folder, tmp_path)).trash
    assert Path(trash).parent == tmp_path / ".raftfs-trash"
    await fs.sync.get(folder, tmp_path, delete=True)
    assert read_files(trash) == {"file": b"edited"}
