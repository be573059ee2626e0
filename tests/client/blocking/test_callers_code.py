"""The caller's files, iterables and callbacks never run on the event loop, so they may use the client."""

import asyncio
import gzip
import io
import os
import threading
from pathlib import Path
from typing import Any

import pytest

from raftfs import AsyncClient, Client
from raftfs.client.progress import Progress
from raftfs.client.threads import to_thread

DATA = bytes(range(256)) * 10_000


@pytest.mark.parametrize("data", [b"small", DATA], ids=["small", "large"])
def test_client_reads_and_writes_its_own_open_files(blocking: Client, folder: str, data: bytes) -> None:
    blocking.write(f"{folder}/packed", gzip.compress(data), parents=True)
    with blocking.open(f"{folder}/packed", "rb") as file, gzip.open(file) as unpacked:
        blocking.write(f"{folder}/a", unpacked)
    with blocking.open(f"{folder}/a", "rb") as file:
        blocking.put(file, f"{folder}/b")
        file.seek(0)
        blocking.append(f"{folder}/b", file)
        file.seek(0)
        with blocking.transaction() as tx:
            tx.write(f"{folder}/c", file)
    with blocking.open(f"{folder}/d", "wb") as target:
        blocking.get(f"{folder}/b", target)
    assert blocking.read(f"{folder}/c") == data
    assert blocking.read(f"{folder}/d") == data * 2


def test_transaction_can_write_one_file_object_twice(blocking: Client, folder: str) -> None:
    file = io.BytesIO(DATA + b"end")
    with blocking.transaction() as tx:
        for name in "ab":
            tx.write(f"{folder}/{name}", file, parents=True)
    assert blocking.read(f"{folder}/a") == blocking.read(f"{folder}/b") == file.getvalue()


async def test_async_client_calls_no_method_of_a_file_on_its_loop(fs: AsyncClient, folder: str) -> None:
    class Spy:
        def __init__(self, data: bytes) -> None:
            self._file = io.BytesIO(data)

        def __getattr__(self, name: str) -> Any:
            assert asyncio._get_running_loop() is None, name
            return getattr(self._file, name)

    for data in (b"small", DATA):
        spies: list[Any] = [Spy(data), Spy(data), Spy(data)]
        await fs.write(folder, spies[0])
        await fs.put(spies[1], folder)
        await fs.append(folder, spies[2])
        assert await fs.read(folder) == data * 2


def test_decompressor_that_cannot_rewind_or_fails_stores_no_partial_file(blocking: Client, folder: str) -> None:
    class Pipe(io.BytesIO):
        def seekable(self) -> bool:
            return False

        def seek(self, *_: int) -> int:
            raise io.UnsupportedOperation("seek")

    packed = gzip.compress(DATA)
    blocking.write(folder, gzip.GzipFile(fileobj=Pipe(packed)))
    assert blocking.read(folder) == DATA
    with pytest.raises(gzip.BadGzipFile):
        blocking.write(folder, gzip.GzipFile(fileobj=io.BytesIO(gzip.compress(b"x" * 9000) + b"garbage")))
    assert blocking.read(folder) == DATA


def test_iterables_and_paths_may_use_the_client(blocking: Client, folder: str, tmp_path: Path) -> None:
    class StoredName:
        def __fspath__(self) -> str:
            return str(tmp_path / blocking.read_text(f"{folder}/all"))

    for name in "ab":
        blocking.write(f"{folder}/{name}", name.encode(), parents=True)
    blocking.compose(f"{folder}/all", (entry.path for entry in blocking.glob(f"{folder}/?")))
    blocking.get_tree(folder, StoredName())
    assert (tmp_path / "ab" / "all").read_bytes() == b"ab"


def test_callbacks_run_on_the_calling_thread(blocking: Client, folder: str, tmp_path: Path) -> None:
    (tmp_path / "f").write_bytes(DATA)
    seen: list[int] = []

    def report(now: Progress) -> None:
        assert threading.current_thread() is caller
        blocking.exists(folder)
        seen.append(now.done_bytes)

    caller = threading.current_thread()
    blocking.put_tree(tmp_path, folder, progress=report)
    assert seen == sorted(seen)
    assert seen[-1] == len(DATA)


def test_callback_that_raises_stops_the_call(blocking: Client, folder: str, tmp_path: Path) -> None:
    def stop_at_the_end(now: Progress) -> None:
        if now.done_bytes == len(DATA):
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        blocking.put(io.BytesIO(DATA), folder, progress=stop_at_the_end)
    assert not blocking.exists(folder)

    blocking.write(folder, DATA)
    with pytest.raises(ZeroDivisionError):
        blocking.get(folder, tmp_path / "f", progress=stop_at_the_end)
    assert os.listdir(tmp_path) == []

    (tmp_path / "link").symlink_to("missing")
    with pytest.raises(ZeroDivisionError):
        blocking.put_tree(tmp_path, f"{folder}-tree", on_error=lambda *_: 1 / 0)
    assert not blocking.exists(f"{folder}-tree")


def test_last_reference_to_a_client_can_be_dropped_on_its_own_thread(server_url: str, folder: str) -> None:
    clients = [Client(server_url)]
    clients[0].exists(folder)
    runtime = clients[0]._runtime
    assert runtime is not None
    runtime.thread.spawn(to_thread(clients.clear))
    runtime.thread._thread.join()
