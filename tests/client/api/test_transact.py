"""``transact``: what its reads see, and when its function runs again."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from aiohttp import web

from raftfs import AsyncClient, AsyncReadingTransaction, Client, ReadingTransaction, errors
from tests.support.scripted_server import ScriptedServer, content, drop, problem


@pytest.fixture
def at(blocking: Client, folder: str) -> str:
    """A directory with the files ``a``, ``b`` and ``d/x``."""
    for name in ("a", "b", "d/x"):
        blocking.write_text(f"{folder}/{name}", name, parents=True)
    return folder


def test_changes_are_committed_and_the_result_is_returned(blocking: Client, at: str) -> None:
    seen = []

    def move(tx: ReadingTransaction) -> str:
        seen.append((tx, threading.current_thread()))
        tx.write(f"{at}/running", tx.read(f"{at}/a"), if_absent=True)
        tx.remove(f"{at}/a")
        blocking.write(f"{at}/unread", b"")
        return "moved"

    assert blocking.transact(move) == "moved"
    assert blocking.read(f"{at}/running") == b"a"
    assert not blocking.exists(f"{at}/a")
    ((tx, thread),) = seen
    assert thread is threading.current_thread()
    assert len(tx.result.results) == 2
    with pytest.raises(ValueError, match="has ended"):
        tx.read(f"{at}/b")


def recreate(fs: Client, at: str) -> None:
    fs.remove(f"{at}/a")
    fs.write(f"{at}/a", b"a")


def replace_with_directory(fs: Client, at: str) -> None:
    fs.remove(f"{at}/a")
    fs.mkdir(f"{at}/a")


RIVALS: dict[str, tuple[str, Callable[[Client, str], object]]] = {
    "overwritten": ("a", lambda fs, at: fs.write(f"{at}/a", b"new")),
    "appended": ("a", lambda fs, at: fs.append(f"{at}/a", b"new")),
    "deleted": ("a", lambda fs, at: fs.remove(f"{at}/a")),
    "recreated": ("a", recreate),
    "now a directory": ("a", replace_with_directory),
    "moved away": ("a", lambda fs, at: fs.rename(f"{at}/a", f"{at}/c")),
    "replaced by an older file": ("b", lambda fs, at: fs.rename(f"{at}/a", f"{at}/b", replace=True)),
    "parent moved": ("d/x", lambda fs, at: fs.rename(f"{at}/d", f"{at}/e")),
    "created": ("no/file", lambda fs, at: fs.write(f"{at}/no/file", b"new", parents=True)),
    "directory deleted": ("d", lambda fs, at: fs.remove(f"{at}/d", recursive=True)),
}
READS: dict[str, Callable[[Client | ReadingTransaction, str], object]] = {
    "read": lambda reader, path: reader.read(path),
    "range": lambda reader, path: reader.read(path, stop=2),
    "read_text": lambda reader, path: reader.read_text(path),
    "read_with_stat": lambda reader, path: reader.read_with_stat(path),
    "exists": lambda reader, path: reader.exists(path),
    "stat": lambda reader, path: reader.stat(path).revision,
}


@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("rival", RIVALS)
def test_changed_read_starts_it_again(blocking: Client, at: str, rival: str, read: str) -> None:
    name, interfere = RIVALS[rival]
    runs = []

    def observe(reader: Client | ReadingTransaction) -> str:
        try:
            return repr(READS[read](reader, f"{at}/{name}"))
        except OSError as error:
            return f"{type(error).__name__} {error.filename}"

    def function(tx: ReadingTransaction) -> None:
        runs.append(observe(tx))
        assert runs[-1] == observe(blocking)
        if len(runs) == 1:
            interfere(blocking, at)
        tx.append(f"{at}/log", runs[-1].encode())

    blocking.transact(function)
    assert len(runs) == 2
    assert blocking.read_text(f"{at}/log") == observe(blocking)


@pytest.mark.parametrize("first", ["a", "missing"])
def test_reads_see_one_revision_and_need_no_commit(blocking: Client, at: str, first: str) -> None:
    revisions = []

    def audit(tx: ReadingTransaction) -> tuple[bytes, bool]:
        tx.exists(f"{at}/{first}")
        blocking.write(f"{at}/{first}", b"new")
        blocking.rename(f"{at}/b", f"{at}/c")
        revisions.append(blocking.revision())
        return tx.read(f"{at}/b"), tx.exists(f"{at}/c")

    assert blocking.transact(audit) == (b"b", False)
    assert revisions == [blocking.revision()]


@pytest.mark.parametrize(
    ("change", "changed", "unchanged"),
    [
        ("write('AT/a', b'')", "a", "b"),
        ("write('AT/new/f', b'', parents=True)", "new", "new/other"),
        ("append('AT/a', b'')", "a", "ab"),
        ("compose('AT/c', ['AT/a'])", "c", "a"),
        ("set_metadata('AT/d', {'k': 'v'})", "d", "d/x"),
        ("mkdir('AT/d', exist_ok=True)", "d", "d/x"),
        ("remove('AT/d', recursive=True)", "d/x", "dd"),
        ("rename('AT/d', 'AT/e')", "d/x", "a"),
        ("rename('AT/d', 'AT/e/')", "e/x", "a"),
        ("rename('AT/a', 'AT/d/')", "d/a", "d/x"),
        ("copy('AT/d', 'AT/e')", "e/x", "d/x"),
    ],
)
def test_changed_path_cannot_be_read(blocking: Client, at: str, change: str, changed: str, unchanged: str) -> None:
    def function(tx: ReadingTransaction) -> None:
        eval(f"tx.{change.replace('AT', at)}", {"tx": tx})
        tx.exists(f"{at}/{unchanged}")
        for read in READS.values():
            with pytest.raises(errors.InvalidRequest, match="already changed"):
                read(tx, f"{at}/{changed}")

    blocking.transact(function)


@pytest.mark.parametrize(
    ("change", "kind", "says"),
    [
        ("write('AT/b', b'', if_absent=True)", FileExistsError, "do[0]: AT/b already exists"),
        ("write('AT/a', b'', if_absent=True)", FileExistsError, "do[0]: AT/a already exists"),
        ("remove('AT/b', if_match=1)", errors.PreconditionFailed, "do[0]: AT/b has revision"),
        ("remove('AT/none')", FileNotFoundError, "do[0]: AT/none does not exist"),
        ("require('AT/a', exists=False)", errors.PreconditionFailed, "if[0]: AT/a already exists"),
        ("compose('AT/c', ['AT/none'])", FileNotFoundError, "AT/none"),
    ],
)
def test_failure_of_its_own_is_raised(blocking: Client, at: str, change: str, kind: type[Exception], says: str) -> None:
    runs = []

    def function(tx: ReadingTransaction) -> None:
        runs.append(tx.read(f"{at}/a"))
        eval(f"tx.{change.replace('AT', at)}", {"tx": tx})

    with pytest.raises(kind) as caught:
        blocking.transact(function)
    assert says.replace("AT", at) in str(caught.value)
    assert len(runs) == 1


@pytest.mark.parametrize("failure", ["tx.require(path)", "tx.remove(path)", "tx.compose(path + 'c', [path])", "1 / 0"])
def test_failure_after_an_outdated_read_starts_it_again(blocking: Client, at: str, failure: str) -> None:
    def function(tx: ReadingTransaction) -> str:
        if not tx.exists(f"{at}/a"):
            return "gone"
        blocking.remove(f"{at}/a")
        eval(failure, {"tx": tx, "path": f"{at}/a"})
        return "outdated"

    assert blocking.transact(function) == "gone"


@pytest.mark.parametrize("raised", [TypeError("f() is mine"), StopIteration(), KeyboardInterrupt()], ids=repr)
def test_exception_discards_the_changes_and_arrives_unchanged(blocking: Client, at: str, raised: BaseException) -> None:
    runs = []

    def function(tx: ReadingTransaction) -> None:
        runs.append(tx.read(f"{at}/a"))
        tx.remove(f"{at}/a")
        raise raised

    with pytest.raises(type(raised)) as caught:
        blocking.transact(function)
    assert caught.value is raised
    assert runs == [blocking.read(f"{at}/a")]


def test_endless_conflicts_time_out(blocking: Client, at: str) -> None:
    def function(tx: ReadingTransaction) -> None:
        blocking.write(f"{at}/a", tx.read(f"{at}/a"))
        tx.remove(f"{at}/b")

    with pytest.raises(errors.DeadlineExceeded) as caught:
        blocking.transact(function, timeout=1)
    assert caught.value.outcome == "not_applied"
    assert blocking.exists(f"{at}/b")


def test_lost_lease_is_raised(blocking: Client, at: str) -> None:
    lease = blocking.leases.acquire(at)
    blocking.leases.release(at, lease.token)
    with pytest.raises(errors.LeaseLost):
        blocking.transact(lambda tx: tx.write(f"{at}/c", tx.read(f"{at}/a"), if_absent=True), lease=lease)


async def test_function_that_would_run_after_the_commit_is_rejected(fs: AsyncClient, blocking: Client, at: str) -> None:
    async def asynchronous(tx: ReadingTransaction) -> None: ...

    with pytest.raises(TypeError, match="use AsyncClient"):
        _ = blocking.transact(asynchronous)
    with pytest.raises(TypeError, match="generator"):
        await fs.transact(lambda tx: (tx.remove(path) for path in [at]))
    with pytest.raises(TypeError, match="function must be a function"):
        await fs.transact(at)  # type: ignore[arg-type]


async def test_tasks_take_turns_after_a_conflict(fs: AsyncClient, at: str) -> None:
    names = [f"{at}/a", f"{at}/b"]
    runs = 0

    async def extend(tx: AsyncReadingTransaction) -> None:
        nonlocal runs
        runs += 1
        a, b = await asyncio.gather(*map(tx.read_text, names))
        assert len(a) == len(b)
        tx.write_text(names[0], a + ".")
        tx.write_text(names[1], b + ".")

    await asyncio.gather(*(fs.transact(extend) for _ in range(50)))
    assert await fs.read(names[1]) == b"b" + b"." * 50
    assert runs <= 5 * 50  # two each, more after a stall of the cluster, but about 25 each without turns


def test_threads_can_nest_updates_of_a_contended_path(blocking: Client, at: str) -> None:
    def function(tx: ReadingTransaction) -> None:
        blocking.update(f"{at}/a", lambda old: old, timeout=20)
        tx.write(f"{at}/a", tx.read(f"{at}/a") + b".")

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: blocking.transact(function), range(20)))
    assert blocking.read(f"{at}/a") == b"a" + b"." * 20


async def bookmark(request: web.BaseRequest) -> web.StreamResponse:
    return web.json_response({"revision": 9})


async def test_pruned_revision_starts_it_again_even_if_the_error_is_caught(
    scripted: ScriptedServer, quick: AsyncClient
) -> None:
    async def function(tx: AsyncReadingTransaction) -> bytes:
        try:
            return await tx.read("/n")
        except errors.RaftfsError:
            tx.write("/n", b"default")
            return b"default"

    found = content(b"new", **{"Raftfs-Created-Ms": "1", "Raftfs-Modified-Ms": "1"})
    scripted.play(bookmark, problem(410, "pruned"), bookmark, problem(410, "pruned"), bookmark, found)
    assert await quick.transact(function) == b"new"


async def test_pruned_source_of_a_move_into_a_directory_starts_it_again(
    scripted: ScriptedServer, quick: AsyncClient
) -> None:
    runs = []

    async def function(tx: AsyncReadingTransaction) -> None:
        runs.append(tx)
        if len(runs) == 1:
            tx.rename("/a", "/day/")
            await tx.read("/day/b")  # allowed only if /a is a file

    scripted.play(bookmark, problem(410, "pruned"), bookmark, problem(410, "pruned"))
    await quick.transact(function)
    assert len(runs) == 2


async def conflict_of_unknown_outcome(request: web.BaseRequest) -> web.StreamResponse:
    fields = {"type": "about:blank", "title": "", "status": 412, "code": "precondition_failed", "outcome": "unknown"}
    return web.json_response({**fields, "detail": "if[0]: /n already exists"}, status=412)


@pytest.mark.parametrize("commit", [problem(504, "unknown_outcome", "unknown"), drop, conflict_of_unknown_outcome])
async def test_unknown_outcome_is_not_repeated(scripted: ScriptedServer, quick: AsyncClient, commit) -> None:
    runs = []

    async def function(tx: AsyncReadingTransaction) -> None:
        with suppress(errors.NotFound):
            runs.append(tx)
            await tx.read("/n")
        tx.write("/n", b"")

    scripted.play(bookmark, problem(404, "not_found"), commit)
    with pytest.raises(errors.RaftfsError) as caught:
        await quick.transact(function, timeout=1)
    assert caught.value.outcome == "unknown"
    assert len(runs) == 1


async def test_unknown_outcome_inside_the_function_is_not_repeated(
    fs: AsyncClient, at: str, scripted: ScriptedServer, quick: AsyncClient
) -> None:
    runs = []

    async def function(tx: AsyncReadingTransaction) -> None:
        runs.append(await tx.read(f"{at}/a"))
        await fs.append(f"{at}/a", b".")
        try:
            await quick.write("/elsewhere", b"", timeout=0.5)
        except errors.UnknownOutcome as error:
            raise RuntimeError("wrapped") from error

    scripted.play(problem(504, "unknown_outcome", "unknown"))
    with pytest.raises(RuntimeError, match="wrapped"):
        await fs.transact(function)
    assert runs == [b"a"]
