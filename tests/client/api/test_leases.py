"""The client's lease context manager: renewal, release, and reporting a lost lease."""

import asyncio
import multiprocessing
import pickle
import sys
import time
from concurrent.futures import ProcessPoolExecutor

import pytest

from raftfs import AsyncClient, Client, limits
from raftfs.client import Transaction
from raftfs.client.api.file_objects.open_files import AsyncWriter, Opening
from raftfs.client.http.fencing import writes_fenced_by
from raftfs.errors import InvalidRequest, LeaseHeld, LeaseLost
from tests.support.scripted_server import ScriptedServer, never_respond, raw


async def test_lease_is_renewed_until_it_is_released(fs: AsyncClient, folder: str) -> None:
    async with fs.lease(f"{folder}/job", ttl_s=1.5, holder="first") as lease:
        (taken,) = [one for one in await fs.leases.list() if one.name == f"{folder}/job"]
        assert (taken.holder, taken.token) == ("first", lease.token)
        with pytest.raises(LeaseHeld, match="first holds the lease"):
            async with fs.lease(f"{folder}/job", timeout=0):
                pass
        async with asyncio.timeout(60):
            while True:
                (now,) = [one for one in await fs.leases.list() if one.name == f"{folder}/job"]
                if now.expires_ms >= taken.expires_ms + 1500:  # past the original expiry
                    break
                await asyncio.sleep(0.1)
        assert not lease.lost
        await fs.write(f"{folder}/f", b"1", parents=True, lease=lease)
        waiting = asyncio.create_task(fs.lease(f"{folder}/job", ttl_s=1.5).__aenter__())
        await asyncio.sleep(0)
        assert not waiting.done()
    async with asyncio.timeout(60):
        second = await waiting
    assert second.token > lease.token
    with pytest.raises(LeaseLost):
        await fs.write(f"{folder}/f", b"2", lease=lease)
    await second.__aexit__(None, None, None)


async def test_writes_and_block_exit_raise_after_the_lease_is_lost(fs: AsyncClient, folder: str) -> None:
    tx = Transaction()
    tx.mkdir(folder)

    async def open_and_close(opening: Opening[AsyncWriter]) -> None:
        async with opening:
            pass

    async def lose_lease(error: Exception | None) -> None:
        async with fs.lease(f"{folder}/job", ttl_s=3) as lease:
            await fs.leases.release(f"{folder}/job")
            with pytest.raises(LeaseLost, match="nobody holds it now"):  # from the server; the client does not know yet
                await fs.mkdir(folder, lease=lease)
            with pytest.raises(LeaseLost, match="nobody holds it now"):  # rather than AlreadyExists
                await fs.write(f"{folder}/f", b"", if_absent=True, parents=True, lease=lease)
            async with asyncio.timeout(60):
                await lease.wait_lost()
            for change in (
                fs.write(f"{folder}/f", b"", lease=lease),
                fs.mkdir(folder, lease=lease),
                fs.remove(folder, lease=lease),
                fs.rename(folder, "/x", lease=lease),
                fs.copy(folder, "/x", lease=lease),
                fs.set_metadata(folder, {}, lease=lease),
                fs.rmdir(folder, lease=lease),
                fs._commit(tx, lease=lease),
                open_and_close(fs.open("/x", "wb", lease=lease)),
            ):
                with pytest.raises(LeaseLost, match="is no longer held"):
                    await change
            if error is not None:
                raise error

    with pytest.raises(LeaseLost, match="before it was released"):
        await lose_lease(None)
    with pytest.raises(ZeroDivisionError):
        await lose_lease(ZeroDivisionError("is not hidden behind the loss"))
    assert not await fs.exists(folder)


def test_blocking_client_holds_a_lease_in_a_with_block(blocking: Client, folder: str) -> None:
    with blocking.lease(f"{folder}/job") as lease:
        assert lease.claim == f"{folder}/job={lease.token}"
        blocking.write(f"{folder}/f", b"1", parents=True, lease=lease)
        with pytest.raises(LeaseHeld):
            blocking.leases.acquire(f"{folder}/job")
        assert blocking.leases.renew(f"{folder}/job", lease.token, ttl_s=60).token == lease.token
    assert lease.lost
    assert f"{folder}/job" not in [one.name for one in blocking.leases.list()]
    with pytest.raises(LeaseLost), blocking.lease(f"{folder}/job"):
        blocking.leases.release(f"{folder}/job")
    with pytest.raises(InvalidRequest, match="ttl_s"), blocking.lease("job", ttl_s=0.001):
        pass


async def test_fenced_block_rejects_calls_without_a_lease_argument(fs: AsyncClient, folder: str) -> None:
    await fs.mkdir(folder)
    async with fs.lease(f"{folder}/job") as lease:
        claim = lease.claim
        with writes_fenced_by(claim):
            await fs.admin.quotas.set(folder, files_max=10)
    with writes_fenced_by(claim), pytest.raises(LeaseLost):
        await fs.admin.quotas.set(folder, files_max=20)
    assert (await fs.admin.quotas.show(folder)).files_max == 10
    await fs.admin.quotas.set(folder, files_max=30)


async def test_more_waiters_than_connections_take_turns_and_do_not_block_the_renewal(
    fs: AsyncClient, folder: str
) -> None:
    turns: list[int] = []

    async def take_turns(number: int) -> None:
        for _ in range(2):
            async with fs.lease(folder):
                turns.append(number)

    count = limits.CLIENT_CONNECTIONS_MAX + 20
    async with asyncio.TaskGroup() as group, fs.lease(folder, ttl_s=60) as lease:
        for number in range(count):
            group.create_task(take_turns(number))
        async with asyncio.timeout(60):
            while not fs._transport.limiter("held").is_exhausted:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        await asyncio.sleep(limits.LEASE_ASK_S_MAX)  # the others have their tickets by now
        assert not fs._transport.limiter("small").is_exhausted
        await fs.leases.renew(folder, lease.token)
    assert len(turns) == 2 * count
    # A waiter is skipped if a busy machine stalls it, so the order need not be exact.
    assert len(set(turns[:count])) > 0.9 * count


async def test_waiter_that_times_out_gives_up_its_place(fs: AsyncClient, folder: str) -> None:
    entry = await fs.leases.acquire(folder, holder="first", ttl_s=60)
    with pytest.raises(InvalidRequest, match="ttl_s"):
        await fs.lease(folder, ttl_s=0).__aenter__()
    with pytest.raises(LeaseHeld, match="first holds the lease") as raised:
        await fs.lease(folder, timeout=0.2).__aenter__()
    assert raised.value.outcome == "not_applied"
    await fs.leases.release(folder, entry.token)
    async with fs.lease(folder, timeout=0):
        pass


async def test_renewal_that_hangs_at_the_only_endpoint_is_repeated(
    quick: AsyncClient, scripted: ScriptedServer
) -> None:
    entry = b'{"name": "/job", "token": 7, "holder": "me", "acquired_ms": 1, "expires_ms": 2}'
    granted = raw(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + entry)
    scripted.play(granted, never_respond, granted)
    async with quick.lease("/job", ttl_s=6) as lease:
        while len(scripted.seen) < 3:
            lease.check()
            await asyncio.sleep(0.05)
    assert scripted.seen[1].key != scripted.seen[2].key


def test_result_of_acquire_fences_writes(blocking: Client, folder: str) -> None:
    entry = blocking.leases.acquire(f"{folder}/ü =")
    blocking.write(folder, b"1", lease=entry)
    blocking.leases.release(entry.name, entry.token)
    with pytest.raises(LeaseLost):
        blocking.write(folder, b"2", lease=entry)


def test_spawned_worker_writes_while_the_lease_is_held(blocking: Client, folder: str) -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        with blocking.lease(folder, ttl_s=3) as lease:
            copy = pickle.loads(pickle.dumps(lease))
            copy.check()
            while not copy.lost:
                time.sleep(0.1)
            with pytest.raises(LeaseLost, match="cannot tell"):
                copy.check()
            pool.submit(blocking.write, folder, b"1", lease=copy).result()
        with pytest.raises(LeaseLost, match="nobody holds it now"):
            pool.submit(blocking.write, folder, b"2", lease=copy).result()
    assert blocking.read(folder) == b"1"


@pytest.mark.skipif(sys.platform != "linux", reason="needs fork")
@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_forked_worker_sees_renewals_and_the_release_but_does_not_release(blocking: Client, folder: str) -> None:
    context = multiprocessing.get_context("fork")
    has_left = context.Event()
    block = blocking.lease(folder, ttl_s=3)

    def work() -> None:
        time.sleep(3)
        lease.check()
        blocking.write(folder, b"1", lease=lease)
        block.__exit__(None, None, None)  # as `sys.exit` does after `os.fork`
        has_left.set()
        while not lease.lost:
            time.sleep(0.05)

    with block as lease:
        worker = context.Process(target=work, daemon=True)
        worker.start()
        assert has_left.wait(60)
        blocking.append(folder, b"2", lease=lease)
    worker.join(60)
    assert worker.exitcode == 0
    assert blocking.read(folder) == b"12"
