"""A call on an object that has ended raises an error or takes effect. It is never dropped."""

import asyncio
import contextlib
import inspect
from collections.abc import AsyncIterator, Iterator
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any, Final

import pytest

from docs.references.clients import namespaces
from raftfs import AsyncClient, AsyncWriter, Client, Transaction, limits
from raftfs.copying import backup
from raftfs.errors import LeaseLost, PreconditionFailed
from tests.support.public_calls import public_calls

LARGE: Final = bytes(2 * limits.BUFFERED_BODY_BYTES_MAX)
ENDINGS: Final = ("committed", "failed", "aborted")


def end_by(ending: str, tx: Transaction, path: str) -> None:
    tx.write(path, b"in time")
    if ending == "failed":
        tx.require(f"{path}-missing")
    if ending == "aborted":
        raise KeyError


def assert_rejects_all_calls(tx: Transaction) -> None:
    before = repr(tx), [*tx.conditions], [*tx.operations]
    values = {"data": b"late", "local": __file__, "parts": [b"late"], "created_ms": 1, "modified_ms": 1}
    calls = dict(public_calls(tx, values))
    assert {"write", "require"} <= calls.keys()
    for call in calls.values():
        with pytest.raises(ValueError, match="this transaction has ended"):
            call()
    assert (repr(tx), tx.conditions, tx.operations) == before


@pytest.mark.parametrize("ending", ENDINGS)
def test_blocking_transaction(blocking: Client, folder: str, ending: str) -> None:
    with contextlib.suppress(KeyError, PreconditionFailed), blocking.transaction() as tx:
        end_by(ending, tx, folder)
    assert_rejects_all_calls(tx)
    assert blocking.exists(folder) == (ending == "committed")


@pytest.mark.parametrize("ending", ENDINGS)
async def test_async_transaction(fs: AsyncClient, folder: str, ending: str) -> None:
    with contextlib.suppress(KeyError, PreconditionFailed):
        async with fs.transaction() as tx:
            end_by(ending, tx, folder)
    assert_rejects_all_calls(tx)


async def test_transaction_ends_when_its_commit_starts_and_can_be_committed_again(fs: AsyncClient, folder: str) -> None:
    tx = Transaction()
    tx.append(folder, b"a")
    committing = asyncio.create_task(fs._commit(tx))
    await asyncio.sleep(0)
    assert_rejects_all_calls(tx)
    await committing
    await fs._commit(tx)
    assert await fs.read(folder) == b"aa"


async def test_transaction_without_a_block_can_be_extended_after_a_failed_commit(fs: AsyncClient, folder: str) -> None:
    tx = Transaction()
    tx.require(folder)
    with pytest.raises(PreconditionFailed):
        await fs._commit(tx)
    await fs.mkdir(folder)
    tx.write(f"{folder}/a", b"a")
    await fs._commit(tx)
    assert await fs.read(f"{folder}/a") == b"a"


@pytest.mark.parametrize("mode", ["wb", "w", "ab", "w+b"])
@pytest.mark.parametrize("is_stored", [True, False])
def test_blocking_writer(blocking: Client, folder: str, mode: Any, is_stored: bool) -> None:
    data = b"a" if "b" in mode else "a"
    with blocking.open(folder, mode) as file:
        file.write(data)
        if not is_stored:
            file.abort()
    for name, arguments in {"write": [data], "writelines": [[data]], "flush": [], "truncate": [0], "seek": [0]}.items():
        with pytest.raises(ValueError, match="closed"):
            getattr(file, name)(*arguments)
    file.abort()  # as in a `finally` clause
    file.close()
    assert blocking.exists(folder) == is_stored


@pytest.mark.parametrize("mode", ["wb", "w", "rb", "r"])
async def test_async_files(fs: AsyncClient, folder: str, mode: Any) -> None:
    await fs.write(folder, b"a")
    async with fs.open(folder, mode) as file:
        pass
    for name, call in public_calls(file, {"data": b"a", "size": 1, "offset": 0}, without=("close", "abort", "tell")):
        with pytest.raises(ValueError, match="closed"):
            await (anext(call()) if name == "chunks" else call())


async def test_an_error_after_close_is_not_replaced(fs: AsyncClient, blocking: Client, folder: str) -> None:
    with contextlib.suppress(KeyError):
        async with fs.open(folder, "w") as file:
            await file.close()
            raise KeyError
    with contextlib.suppress(KeyError), blocking.open(folder, "a") as other:
        other.write("a")
        other.close()
        raise KeyError
    assert await fs.read(folder) == b"a"


async def cancel_a_write(file: AsyncWriter) -> None:
    writing = asyncio.create_task(file.write(LARGE * 32))
    await asyncio.sleep(0)
    writing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await writing


async def test_close_after_a_cancelled_write_stores_no_partial_file(fs: AsyncClient, folder: str) -> None:
    file = await fs.open(folder, "wb")
    await cancel_a_write(file)
    with pytest.raises(ValueError, match="discarded"):
        await file.close()
    assert not await fs.exists(folder)


def test_close_after_a_failed_write_reports_no_success(blocking: Client, folder: str) -> None:
    with blocking.lease(folder) as lease:
        file = blocking.open(folder, "wb", lease=lease)
    with pytest.raises(LeaseLost):
        file.write(LARGE * 32)
    with pytest.raises(LeaseLost):
        file.close()


async def test_async_file_that_is_never_closed_is_reported(
    fs: AsyncClient, folder: str, capsys: pytest.CaptureFixture[str]
) -> None:
    file = await fs.open(folder, "wb")
    await file.write(b"a")
    files = [file]
    del file
    files.clear()
    assert f"{folder} was never closed" in capsys.readouterr().err


async def test_lease(fs: AsyncClient, folder: str) -> None:
    lease = fs.lease(folder)
    with pytest.raises(RuntimeError, match="not been acquired"):
        await lease.wait_lost()
    async with lease:
        pass
    assert [name for name, _ in public_calls(lease, {})] == ["check", "wait_lost"]
    await lease.wait_lost()
    with pytest.raises(LeaseLost):
        lease.check()
    with pytest.raises(LeaseLost):
        await fs.write(folder, b"a", lease=lease)
    with pytest.raises(RuntimeError, match="only once"):
        await lease.__aenter__()
    assert folder not in [one.name for one in await fs.leases.list()]


async def run_to_its_first_result(result: Any) -> None:
    if hasattr(result, "__aenter__"):
        await result.__aenter__()
    elif inspect.isawaitable(result):
        await result
    elif isinstance(result, AsyncIterator):
        await anext(result)
    elif hasattr(result, "__enter__"):
        result.__enter__()
    elif isinstance(result, Iterator):
        next(result)


@pytest.mark.parametrize("kind", [Client, AsyncClient])
async def test_closed_client(server_url: str, tmp_path: Path, kind: Any) -> None:
    client = kind(server_url)
    await run_to_its_first_result(client.close())
    values = {
        "data": b"a",
        "local": tmp_path,
        "put.local": __file__,
        "parts": [b"a"],
        "revision": 1,
        "token": 1,
        "grants": ["reader:/"],
        "at": "1h",
        "rules": [],
        "tags": {},
        "origins": [],
        "target": "/other",
    }
    calls = dict(public_calls(client, values, without=["close"]))
    for path in namespaces():
        calls |= {f"{path}.{name}": call for name, call in public_calls(attrgetter(path)(client), values)}
    calls["sync.put"] = partial(client.sync.put, tmp_path, "/a")  # unlike ``put``, it needs a directory
    closed = set()
    for name, call in calls.items():
        # Some methods reject the made-up arguments before they need a connection.
        with pytest.raises((RuntimeError, ValueError, TypeError, AttributeError)) as raised:
            await run_to_its_first_result(call())
        if "client is closed" in str(raised.value):
            closed.add(name)
    assert {"write", "open", "transaction", "lease", "watch", "list", "sync.both"} <= closed


async def test_closing_a_backup_again_closes_no_other_file(fs: AsyncClient, tmp_path: Path) -> None:
    await backup.create(fs, tmp_path / "backups")
    first = backup.open_source(tmp_path / "backups")
    first.close()
    with contextlib.closing(backup.open_source(tmp_path / "backups")):  # gets the same descriptor
        first.close()
