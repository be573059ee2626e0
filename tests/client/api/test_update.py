"""``update``, and the other conveniences: ``read_with_stat``, ``missing_ok`` and ``Transaction.write_text``."""

import asyncio
import subprocess
import sys
import threading
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import PurePosixPath

import pytest

from raftfs import AsyncClient, Client, errors
from raftfs.models import Entry
from tests.support.scripted_server import ScriptedServer, problem


def increment(old: bytes) -> bytes:
    return b"%d" % (int(old) + 1)


class CountedIncrement:
    def __init__(self) -> None:
        self.seen: list[int] = []

    def __call__(self, old: bytes) -> bytes:
        self.seen.append(int(old))
        return increment(old)


@asynccontextmanager
async def hanging_update(fs: AsyncClient, path: str) -> AsyncIterator[asyncio.Task[Entry]]:
    """An increment that has the turn, and whose ``change`` returns only after the block."""
    started = asyncio.Event()
    resumed = asyncio.Event()

    async def change(old: bytes) -> bytes:
        started.set()
        await resumed.wait()
        return increment(old)

    await fs.write(path, b"0", parents=True)
    task = asyncio.create_task(fs.update(path, change, timeout=60))
    await started.wait()
    try:
        yield task
    finally:
        resumed.set()
        await asyncio.wait([task])


def test_threads_take_turns(blocking: Client, folder: str) -> None:
    change = CountedIncrement()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: blocking.update(f"{folder}/n", change, default=b"0", parents=True), range(40)))
    assert blocking.read(f"{folder}/n") == b"40"
    assert change.seen == list(range(40))


async def test_tasks_take_turns_however_they_spell_the_path(fs: AsyncClient, folder: str) -> None:
    change = CountedIncrement()
    spellings = [f"{folder}/n", PurePosixPath(folder, "n")] * 100
    await asyncio.gather(*(fs.update(path, change, default=b"0", parents=True) for path in spellings))
    assert await fs.read(f"{folder}/n") == b"200"
    assert change.seen == list(range(200))


async def test_turn_passes_on_after_a_timeout_a_cancellation_or_an_error(fs: AsyncClient, folder: str) -> None:
    path = f"{folder}/n"
    async with AsyncClient(fs.options.endpoints, deadline_s=600) as patient, hanging_update(patient, path) as first:
        cancelled = asyncio.create_task(patient.update(path, increment))
        failing = asyncio.create_task(patient.update(path, lambda old: increment(b"one")))
        with pytest.raises(errors.DeadlineExceeded, match="earlier updates") as caught:
            await patient.update(path, increment, timeout=0.1)
        assert caught.value.outcome == "not_applied"
        await patient.update(f"{folder}/other", increment, default=b"0", timeout=20)
        first.cancel()
        cancelled.cancel()
        await patient.update(path, increment, timeout=20)
        assert isinstance(failing.exception(), ValueError)
    assert await fs.read(path) == b"1"


async def test_hanging_change_loses_its_turn_but_not_its_update(fs: AsyncClient, folder: str) -> None:
    path = f"{folder}/n"
    async with AsyncClient(fs.options.endpoints, deadline_s=3) as hasty:
        async with hanging_update(hasty, path):
            await asyncio.gather(*(hasty.update(path, increment, timeout=60) for _ in range(10)))
        assert await fs.read(path) == b"11"


async def test_tasks_can_update_each_others_paths_from_change(fs: AsyncClient, folder: str) -> None:
    both_have_turns = asyncio.Barrier(2)

    async def update(own: str, others: list[str]) -> None:
        async def change(old: bytes) -> bytes:
            if others:
                await both_have_turns.wait()
                await patient.update(others.pop(), increment, default=b"0", timeout=20)
            return increment(old)

        await patient.update(own, change, default=b"0")

    await fs.mkdir(folder)
    async with AsyncClient(fs.options.endpoints, deadline_s=600) as patient:
        await asyncio.gather(update(f"{folder}/a", [f"{folder}/b"]), update(f"{folder}/b", [f"{folder}/a"]))
    assert await fs.read(f"{folder}/a") == await fs.read(f"{folder}/b") == b"2"


def test_blocking_change_can_update_its_own_path(blocking: Client, folder: str) -> None:
    def change(old: bytes) -> bytes:
        if old == b"0":
            patient.update(f"{folder}/n", increment, timeout=20)
        return increment(old)

    blocking.write(f"{folder}/n", b"0", parents=True)
    with Client(blocking.options.endpoints, deadline_s=600) as patient:
        patient.update(path=f"{folder}/n", change=change)
    assert blocking.read(f"{folder}/n") == b"2"


_FORK_DURING_UPDATE = """
import asyncio, os, sys, threading, raftfs

fs = raftfs.AsyncClient(sys.argv[1], deadline_s=600)
has_turn = threading.Event()

def hang(old):
    has_turn.set()
    threading.Event().wait()

threading.Thread(target=asyncio.run, args=[fs.update(sys.argv[2], hang)], daemon=True).start()
has_turn.wait()
if os.fork():
    os.wait()
else:
    asyncio.run(fs.update(sys.argv[2], bytes.upper, timeout=20))
os._exit(0)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="forks a process that has threads")
def test_forked_child_does_not_wait_for_the_updates_of_its_parent(blocking: Client, folder: str) -> None:
    blocking.write(f"{folder}/f", b"child", parents=True)
    command = [sys.executable, "-c", _FORK_DURING_UPDATE, blocking.options.endpoints[0], f"{folder}/f"]
    subprocess.run(command, check=True, timeout=60)
    assert blocking.read(f"{folder}/f") == b"CHILD"


def test_public_file_stays_public_unless_it_is_made_private_meanwhile(blocking: Client, folder: str) -> None:
    path = f"{folder}/n"

    def revoke(old: bytes) -> bytes:
        blocking.shares.set_public(path, False)
        return increment(old)

    blocking.write(path, b"0", parents=True, public=True)
    blocking.update(path, increment)
    assert blocking.stat(path).public
    blocking.update(path, revoke)
    assert not blocking.stat(path).public
    assert blocking.read(path) == b"2"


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
        blocking.leases.release(path)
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
