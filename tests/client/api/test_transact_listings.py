"""``tx.list`` and ``tx.stat``, and reads whose revision is pruned."""

from collections.abc import Callable, Iterator
from contextlib import suppress

import pytest

from raftfs import AsyncClient, AsyncReadingTransaction, Client, ReadingTransaction, errors
from tests.support.clusters import run_cluster, wait_until


@pytest.fixture
def at(blocking: Client, folder: str) -> str:
    for name in ("a", "d/x"):
        blocking.write(f"{folder}/{name}", b"old", parents=True)
    return folder


def names(reader: Client | ReadingTransaction, directory: str) -> list[str]:
    return [entry.path.removeprefix(directory) for entry in reader.list(directory, recursive=True)]


RIVALS: dict[str, Callable[[Client, str], object]] = {
    "created": lambda fs, at: fs.write(f"{at}/d/new", b""),
    "created further down": lambda fs, at: fs.write(f"{at}/d/e/new", b"", parents=True),
    "deleted": lambda fs, at: fs.remove(f"{at}/d/x"),
    "overwritten": lambda fs, at: fs.write(f"{at}/d/x", b"new"),
}


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize("rival", RIVALS)
def test_change_below_a_listed_directory_starts_it_again(blocking: Client, at: str, rival: str, fails: bool) -> None:
    runs = []

    def index(tx: ReadingTransaction) -> None:
        runs.append(names(tx, f"{at}/d"))
        blocking.write(f"{at}/beside", b"")
        if len(runs) == 1:
            RIVALS[rival](blocking, at)
            if fails:
                raise LookupError
        tx.write_text(f"{at}/index", repr(runs[-1]))

    blocking.transact(index)
    assert len(runs) == 2
    assert blocking.read_text(f"{at}/index") == repr(names(blocking, f"{at}/d"))


@pytest.mark.parametrize("name", ["missing", "a"])
def test_failed_listing_is_a_read(blocking: Client, at: str, name: str) -> None:
    runs = []

    def function(tx: ReadingTransaction) -> None:
        runs.append(None)
        with suppress(errors.NotFound, errors.NotADirectory):
            runs[-1] = tx.list(f"{at}/{name}")
        if len(runs) == 2:
            blocking.remove(f"{at}/{name}", missing_ok=True)
            blocking.mkdir(f"{at}/{name}")
        tx.write(f"{at}/log", b"")

    blocking.transact(function)
    blocking.transact(function)
    assert runs == [None, None, []]


@pytest.mark.parametrize("change", ["write('AT/d/new', b'')", "rename('AT/a', 'AT/d/')", "rename('AT/d/x', 'AT/y')"])
def test_changed_directory_cannot_be_listed(blocking: Client, at: str, change: str) -> None:
    def function(tx: ReadingTransaction) -> None:
        eval(f"tx.{change.replace('AT', at)}", {"tx": tx})
        tx.list(f"{at}/d")

    with pytest.raises(errors.InvalidRequest, match="has already changed"):
        blocking.transact(function)


async def test_stat_of_a_directory_reads_only_its_own_attributes(fs: AsyncClient, at: str) -> None:
    seen = []

    async def function(tx: AsyncReadingTransaction) -> None:
        seen.append((await tx.stat(f"{at}/d")).metadata)
        assert await tx.exists(f"{at}/d")
        await fs.write(f"{at}/d/new", b"")
        await fs.set_metadata(f"{at}/d", {"k": "v"})
        tx.write(f"{at}/log", b"")

    await fs.transact(function)
    assert seen == [{}, {"k": "v"}]
    assert [entry.path for entry in await fs.transact(lambda tx: tx.list(at, glob="l*"))] == [f"{at}/log"]


@pytest.fixture(scope="module")
def without_history() -> Iterator[Client]:
    with run_cluster(nodes=1, collect_period_s=0.1) as cluster, cluster.client() as fs:
        fs.admin.cluster.set_settings({"history_age_s": 0})
        yield fs


def prune_current_revision(fs: Client) -> None:
    revision = fs.revision()

    def is_pruned() -> bool:
        fs.write("/unrelated", b"")
        try:
            fs.list_page("/", at=revision)
        except errors.Pruned:
            return True
        return False

    wait_until("the revision is pruned", is_pruned)


@pytest.mark.cluster
@pytest.mark.parametrize("rival", [None, "job", "listed/new"])
def test_reads_outlast_the_history_unless_one_is_outdated(without_history: Client, folder: str, rival: str) -> None:
    fs = without_history
    fs.write(f"{folder}/job", b"old", parents=True)
    fs.mkdir(f"{folder}/listed")
    runs = []

    def function(tx: ReadingTransaction) -> None:
        runs.append((tx.read(f"{folder}/job"), tx.list(f"{folder}/listed")))
        if len(runs) == 1:
            if rival is not None:
                fs.write(f"{folder}/{rival}", b"new")
            prune_current_revision(fs)
        with suppress(errors.Pruned):
            assert not tx.exists(f"{folder}/result")

    fs.transact(function)
    assert len(runs) == (1 if rival is None else 2)
