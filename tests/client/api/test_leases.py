"""The client's lease context manager: renewal, release, and reporting a lost lease."""

from __future__ import annotations

import asyncio

import pytest

from raftfs import AsyncClient, Client
from raftfs.client import Transaction
from raftfs.client.api.open_files import AsyncWriter, Opening
from raftfs.client.http.fencing import writes_fenced_by
from raftfs.errors import InvalidRequest, LeaseHeld, LeaseLost


async def test_lease_is_renewed_until_it_is_released(fs: AsyncClient, folder: str) -> None:
    async with fs.lease(f"{folder}/job", ttl_s=1.5, holder="first") as lease:
        (taken,) = [one for one in await fs.lease_list() if one.name == f"{folder}/job"]
        assert (taken.holder, taken.token) == ("first", lease.token)
        with pytest.raises(LeaseHeld, match="first holds the lease"):
            async with fs.lease(f"{folder}/job", timeout=0):
                pass
        async with asyncio.timeout(60):
            while True:
                (now,) = [one for one in await fs.lease_list() if one.name == f"{folder}/job"]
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
            await fs.lease_release(f"{folder}/job")
            with pytest.raises(LeaseLost, match="nobody holds it now"):  # from the server; the client does not know yet
                await fs.mkdir(folder, lease=lease)
            with pytest.raises(LeaseLost, match="nobody holds it now"):  # rather than AlreadyExists
                await fs.write(f"{folder}/f", b"", if_absent=True, parents=True, lease=lease)
            async with asyncio.timeout(60):
                await lease.wait_lost()
            for change in (
                fs.write(f"{folder}/f", b"", lease=lease), fs.mkdir(folder, lease=lease),
                fs.remove(folder, lease=lease), fs.rename(folder, "/x", lease=lease),
                fs.copy(folder, "/x", lease=lease), fs.set_metadata(folder, {}, lease=lease),
                fs.rmdir(folder, lease=lease), fs.commit(tx, lease=lease),
                open_and_close(fs.open("/x", "wb", lease=lease)),
            ):  # fmt: skip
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
            blocking.lease_acquire(f"{folder}/job")
        assert blocking.lease_renew(f"{folder}/job", lease.token, ttl_s=60).token == lease.token
    assert lease.lost
    assert f"{folder}/job" not in [one.name for one in blocking.lease_list()]
    with pytest.raises(LeaseLost), blocking.lease(f"{folder}/job"):
        blocking.lease_release(f"{folder}/job")
    with pytest.raises(InvalidRequest, match="ttl_s"), blocking.lease("job", ttl_s=0.001):
        pass


async def test_fenced_block_rejects_calls_without_a_lease_argument(fs: AsyncClient, folder: str) -> None:
    await fs.mkdir(folder)
    async with fs.lease(f"{folder}/job") as lease:
        claim = lease.claim
        with writes_fenced_by(claim):
            await fs.set_quota(folder, files_max=10)
    with writes_fenced_by(claim), pytest.raises(LeaseLost):
        await fs.set_quota(folder, files_max=20)
    assert (await fs.quota(folder)).files_max == 10
    await fs.set_quota(folder, files_max=30)
