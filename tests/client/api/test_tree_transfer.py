"""Tree transfers batch small files into few requests, and send other files individually."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftfs import AsyncClient, errors, limits
from raftfs.client.api.transfer import Bundles

FILES = 250


async def requests(fs: AsyncClient) -> int:
    (member,) = (await fs.cluster_status()).members
    assert member.traffic is not None
    return member.traffic.reads + member.traffic.writes


async def test_small_files_share_requests(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    source = tmp_path / "source"
    contents = {f"{number % 10}/{number}": os.urandom(number * 10) for number in range(FILES)}
    for name, data in contents.items():
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_bytes(data)
    before = await requests(fs)
    sent = await fs.put_tree(source, folder)
    fetched = await fs.get_tree(folder, tmp_path / "back")
    assert await requests(fs) - before < FILES / 2
    assert sent == fetched
    assert (sent.files, sent.directories, sent.size) == (FILES, 11, sum(map(len, contents.values())))
    assert {name: (tmp_path / "back" / name).read_bytes() for name in contents} == contents


async def test_what_can_be_executed_stays_so(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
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


async def test_one_that_is_refused_does_not_keep_back_the_others(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    for name in "abc":
        (tmp_path / name).write_bytes(b"new")
    await fs.mkdir(f"{folder}/c", parents=True)
    with pytest.raises(errors.IsADirectory):
        await fs.put_tree(tmp_path, folder, concurrency=1)
    assert [await fs.read(f"{folder}/{name}") for name in "ab"] == [b"new", b"new"]


def test_more_go_together_while_that_is_quick() -> None:
    size = 4096
    files = [(Path(str(number)), f"/{number}", size) for number in range(1000)]
    files.insert(3, (Path("large"), "/large", limits.INLINE_BYTES_MAX + 1))
    together = Bundles(files)
    lengths, sent = [], []
    for number, group in enumerate(together):
        lengths.append(len(group))
        sent += group
        if len(group) > 1:
            together.adapt(0.1 if number < 8 else 10.0)
    assert lengths[:2] == [1, limits.CLIENT_BUNDLE_BYTES_MIN // size]
    assert max(lengths) == limits.CLIENT_BUNDLE_FILES_MAX
    assert lengths[-2] == limits.CLIENT_BUNDLE_BYTES_MIN // size
    assert sorted(sent) == sorted(files)
