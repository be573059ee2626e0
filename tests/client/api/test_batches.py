"""Small files share requests, and a batch is repeated file by file only if it was certainly not applied."""

import os
import stat
from pathlib import Path

import pytest

from raftfs import AsyncClient, Client, errors
from raftfs.client.api.batched_changes import Change, apply_in_order, file_removal, try_in_batches
from raftfs.client.copy_and_move import file_change
from raftfs.client.local.modes import stored_mode
from tests.support.request_counts import counting
from tests.support.scripted_server import ScriptedServer, problem


async def test_batch_with_unknown_outcome_is_not_repeated(scripted: ScriptedServer) -> None:
    scripted.play(problem(504, "unknown_outcome", "unknown"))
    changes = [Change(path, lambda: pytest.fail("repeated"), file_removal(path), None) for path in ("/a", "/b")]
    async with AsyncClient(scripted.url, deadline_s=0.5) as client:
        with pytest.raises(errors.RaftfsError, match="2 files, from /a to /b") as caught:
            await anext(apply_in_order(client, changes))
    assert caught.value.outcome == "unknown"


async def test_batch_leaves_a_file_that_has_become_a_directory(fs: AsyncClient, folder: str) -> None:
    for name in ("a", "b/new", "to/b/kept"):
        await fs.write(f"{folder}/{name}", b"data", parents=True)
    moves = [(name, file_change("rename", f"{folder}/{name}", f"{folder}/to/{name}", replace=True)) for name in "ab"]
    assert await try_in_batches(fs, moves) == [0, 1]
    assert await try_in_batches(fs, [(name, file_removal(f"{folder}/{name}")) for name in "ab"]) == [0, 1]
    assert await fs.exists(f"{folder}/b/new")
    assert await fs.exists(f"{folder}/to/b/kept")


def test_files_of_17_kib_share_requests(blocking: Client, server_url: str, folder: str, tmp_path: Path) -> None:
    for number in range(70):
        (tmp_path / str(number)).write_bytes(os.urandom(17 * 1024))
    with counting(server_url) as cost:
        assert blocking.put_tree(tmp_path, folder).files == 70
    assert 0 < cost.requests <= 20


@pytest.mark.skipif(os.name == "nt", reason="needs modes")
def test_private_files_replace_others_in_few_requests_and_widen_no_mode(
    blocking: Client, server_url: str, folder: str, tmp_path: Path
) -> None:
    def upload(mode: int) -> None:
        for number in range(60):
            (tmp_path / str(number)).write_text(oct(mode))
            (tmp_path / str(number)).chmod(mode)
        blocking.put_tree(tmp_path, folder)

    upload(0o604)
    with counting(server_url) as cost:
        upload(0o640)
    assert 0 < cost.requests <= 10
    assert {stat.S_IMODE(stored_mode(entry.metadata)) for entry in blocking.list(folder)} == {0o600}
    assert blocking.read(f"{folder}/59") == b"0o640"


def test_sync_of_a_few_changed_files_takes_few_requests(
    blocking: Client, server_url: str, folder: str, tmp_path: Path
) -> None:
    def write(count: int, data: bytes) -> None:
        with blocking.transaction() as tx:
            for number in range(count):
                tx.write(f"{folder}/{number % 3}/{number}", data, parents=True)

    write(100, b"old")
    blocking.sync.get(folder, tmp_path)
    write(30, b"changed")
    with counting(server_url) as cost:
        assert len(blocking.sync.get(folder, tmp_path).changed) == 30
    assert 0 < cost.requests <= 15
    assert sum(path.read_bytes() == b"changed" for path in tmp_path.glob("*/*")) == 30


@pytest.mark.parametrize(("size", "has_all"), [(1, True), (64 * 1024, True), (64 * 1024 + 1, False)])
def test_open_brings_the_first_64_kib(blocking: Client, server_url: str, folder: str, size: int, has_all: bool) -> None:
    data = os.urandom(size)
    blocking.write(f"{folder}/f", data, parents=True)
    with blocking.open(f"{folder}/f", "rb") as file, counting(server_url) as cost:
        assert file.read() == data
    assert (cost.requests == 0) == has_all
