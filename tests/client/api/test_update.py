"""``update``, and the other conveniences: ``read_with_stat``, ``missing_ok`` and ``Transaction.write_text``."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftfs import AsyncClient, Client, errors
from tests.support.scripted_server import ScriptedServer, problem


def increment(old: bytes) -> bytes:
    return b"%d" % (int(old) + 1)


def test_concurrent_updates_are_all_applied(blocking: Client, folder: str) -> None:
    def add(_: int) -> None:
        blocking.update(f"{folder}/n", increment, default=b"0", parents=True)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(add, range(40)))
    assert blocking.read(f"{folder}/n") == b"40"


def test_change_runs_in_the_calling_thread_and_again_after_each_conflict(blocking: Client, folder: str) -> None:
    path = f"{folder}/n"
    rivals = [lambda: blocking.write(path, b"10"), lambda: blocking.write(path, b"20"), lambda: blocking.remove(path)]
    seen = []

    def change(old: bytes) -> bytes:
        assert threading.current_thread() is threading.main_thread()
        seen.append(old)
        if rivals:
            rivals.pop(0)()
        return increment(old)

    blocking.mkdir(folder)
    entry = blocking.update(path, change, default=b"0")
    assert seen == [b"0", b"10", b"20", b"0"]
    assert blocking.read_with_stat(path) == (b"1", blocking.stat(path))
    assert entry.revision == blocking.stat(path).revision


async def test_update_keeps_what_describes_the_file_but_not_its_old_bytes(fs: AsyncClient, folder: str) -> None:
    async def change(old: bytes) -> bytes:
        await asyncio.sleep(0)
        return increment(old)

    metadata = {"owner": "Zoë", "mtime": "1700000000", "md5chksum": "stale"}
    first = await fs.write(f"{folder}/n", b"1", parents=True, content_type="text/html", metadata=metadata)
    assert (await fs.update(f"{folder}/n", lambda old: old)).revision == first.revision
    entry = await fs.update(f"{folder}/n", change)
    assert (entry.content_type, entry.metadata) == ("text/html", {"owner": "Zoë"})
    data, earlier = await fs.read_with_stat(f"{folder}/n", revision=first.revision)  # type: ignore[arg-type]
    assert (data, earlier.revision, earlier.metadata) == (b"1", first.revision, metadata)


def test_failed_updates_change_nothing(blocking: Client, folder: str) -> None:
    path = f"{folder}/n"
    with pytest.raises(errors.NotFound):
        blocking.update(path, increment)
    with pytest.raises(errors.NotFound, match="parents=True"):
        blocking.update(path, increment, default=b"0")
    blocking.write(path, b"one", parents=True)
    with pytest.raises(errors.IsADirectory):
        blocking.update(folder, increment, default=b"0")
    with pytest.raises(ValueError, match="invalid literal"):
        blocking.update(path, increment)
    with pytest.raises(TypeError, match="not NoneType"):
        blocking.update(path, lambda old: None)  # type: ignore[arg-type, return-value]
    with pytest.raises(errors.PreconditionFailed):  # not a conflict of this update
        blocking.update(path, lambda old: b"%d" % blocking.write(path, old, if_match=0).size)  # type: ignore[arg-type]
    with pytest.raises(errors.LeaseLost, match="before it was released"), blocking.lease(path) as lease:  # noqa: PT012
        blocking.lease_release(path)
        with pytest.raises(errors.LeaseLost):
            blocking.update(path, bytes.upper, lease=lease)
    assert blocking.read(path) == b"one"


def test_endless_conflicts_end_at_the_timeout(blocking: Client, folder: str) -> None:
    def change(old: bytes) -> bytes:
        blocking.write(f"{folder}/n", b"rival", parents=True)
        return b"mine"

    with pytest.raises(errors.DeadlineExceeded, match="other writers") as caught:
        blocking.update(f"{folder}/n", change, default=b"", timeout=2)
    assert caught.value.outcome == "not_applied"
    assert blocking.read(f"{folder}/n") == b"rival"


async def test_unknown_outcome_is_not_repeated(scripted: ScriptedServer, quick: AsyncClient) -> None:
    seen = []

    def change(old: bytes) -> bytes:
        seen.append(old)
        return b"1"

    scripted.play(problem(404, "not_found"), problem(504, "unknown_outcome", "unknown"))
    with pytest.raises(errors.UnknownOutcome):
        await quick.update("/n", change, default=b"0", timeout=1)
    assert seen == [b"0"]


def test_missing_ok_ignores_only_a_missing_path(blocking: Client, folder: str) -> None:
    blocking.remove(f"{folder}/f", missing_ok=True)
    with blocking.transaction() as tx:
        tx.write_text(f"{folder}/f", "é\r\n", encoding="latin-1", parents=True)
        with pytest.raises(TypeError, match="use write for bytes"):
            tx.write_text(f"{folder}/g", b"x")  # type: ignore[arg-type]
    assert blocking.read(f"{folder}/f") == b"\xe9\r\n"
    with pytest.raises(errors.IsADirectory):
        blocking.remove(folder, missing_ok=True)
    for _ in range(2):
        blocking.remove(folder, recursive=True, missing_ok=True)
    with pytest.raises(errors.NotFound):
        blocking.remove(folder)
