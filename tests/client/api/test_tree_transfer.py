"""Tree transfers batch small files into few requests, and send other files individually."""

import os
from pathlib import Path

import pytest

from raftfs import AsyncClient, errors

FILE_COUNT = 250


async def count_file_requests(fs: AsyncClient) -> int:
    (member,) = (await fs.admin.cluster.status()).members
    assert member.traffic is not None
    return member.traffic.reads + member.traffic.writes


async def test_small_files_share_requests(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    source = tmp_path / "source"
    contents = {f"{number % 10}/{number}": os.urandom(number * 10) for number in range(FILE_COUNT)}
    for name, data in contents.items():
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_bytes(data)
    before = await count_file_requests(fs)
    sent = await fs.put_tree(source, folder)
    fetched = await fs.get_tree(folder, tmp_path / "back")
    assert await count_file_requests(fs) - before < FILE_COUNT / 2
    assert sent == fetched
    assert (sent.files, sent.directories, sent.size) == (FILE_COUNT, 11, sum(map(len, contents.values())))
    assert {name: (tmp_path / "back" / name).read_bytes() for name in contents} == contents


async def test_executable_bit_is_preserved(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    source, back = tmp_path / "source", tmp_path / "back"
    source.mkdir()
    for name, size in (("tool", 10), ("large tool", 2_000_000), ("text", 10), ("second text", 10)):
        (source / name).write_bytes(bytes(size))
        (source / name).chmod(0o755 if "tool" in name else 0o644)
    await fs.put_tree(source, folder)
    await fs.get_tree(folder, back)
    await fs.put(source / "tool", f"{folder}/alone", metadata={"owner": "Ada"})
    await fs.get(f"{folder}/alone", back / "alone")
    assert sorted(path.name for path in back.iterdir() if os.access(path, os.X_OK)) == ["alone", "large tool", "tool"]
    assert (await fs.stat(f"{folder}/alone")).metadata == {"mode": "0100755", "owner": "Ada"}
    assert (await fs.stat(f"{folder}/text")).metadata == {}


async def test_rejected_file_does_not_block_the_rest_of_its_batch(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    for name in "abc":
        (tmp_path / name).write_bytes(b"new")
    await fs.mkdir(f"{folder}/c", parents=True)
    with pytest.raises(errors.IsADirectory):
        await fs.put_tree(tmp_path, folder, concurrency=1)
    assert [await fs.read(f"{folder}/{name}") for name in "ab"] == [b"new", b"new"]
