"""``transact`` in a real cluster: transfers between accounts while leaders are killed, and limited permissions."""

import asyncio
import random
import threading
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import pytest

from raftfs import AsyncClient, AsyncReadingTransaction, Client, ReadingTransaction, errors
from tests.support.clusters import run_cluster, wait_until

ACCOUNTS: Final = [f"/accounts/{number}" for number in range(5)]
OPENING_BALANCE: Final = 1000
KILLS: Final = 2
OUTAGE: Final = (errors.UnknownOutcome, errors.Unavailable, errors.DeadlineExceeded)


@dataclass
class Transfer:
    accounts: list[str] = field(default_factory=lambda: random.sample(ACCOUNTS, 2))
    amount: int = field(default_factory=lambda: random.randint(1, 9))
    id: str = field(default_factory=lambda: uuid.uuid4().hex)
    outcome: str | None = "applied"

    def book(self, tx: ReadingTransaction | AsyncReadingTransaction, balances: list[bytes]) -> None:
        tx.write_text(self.accounts[0], str(int(balances[0]) - self.amount))
        tx.write_text(self.accounts[1], str(int(balances[1]) + self.amount))
        tx.append("/ledger", f"{self.id}\n".encode())  # without a condition, which would hide a repetition

    def run(self, tx: ReadingTransaction) -> None:
        self.book(tx, [tx.read(account) for account in self.accounts])

    async def run_async(self, tx: AsyncReadingTransaction) -> None:
        self.book(tx, await asyncio.gather(*map(tx.read, self.accounts)))


def transfer_until(stop: threading.Event, done: list[Transfer], fs: Client, timeout: float | None) -> None:
    while not stop.is_set():
        transfer = Transfer()
        try:
            fs.transact(transfer.run, timeout=timeout)
        except OUTAGE as error:
            transfer.outcome = error.outcome
        done.append(transfer)


async def transfer_async_until(stop: threading.Event, done: list[Transfer], url: str) -> None:
    async with AsyncClient(url) as fs:
        while not stop.is_set():
            transfer = Transfer()
            try:
                await fs.transact(transfer.run_async)
            except OUTAGE as error:
                transfer.outcome = error.outcome
            done.append(transfer)


def audit_until(stop: threading.Event, fs: Client) -> set[int]:
    sums = set()
    while not stop.wait(0.05):
        sums.add(fs.transact(lambda tx: sum(int(tx.read(account)) for account in ACCOUNTS)))
    return sums


def test_sum_never_changes_and_no_transfer_is_applied_twice() -> None:
    stop = threading.Event()
    done: list[Transfer] = []

    def has_progressed(since: int) -> bool:
        return sum(one.outcome == "applied" for one in done[since:]) >= 10

    with run_cluster() as cluster, cluster.client() as fs, cluster.client(*cluster.node_urls.values()) as direct:
        for account in ACCOUNTS:
            fs.write_text(account, str(OPENING_BALANCE), parents=True)
        with ThreadPoolExecutor(6) as pool:
            audit = pool.submit(audit_until, stop, fs)
            workers = [pool.submit(asyncio.run, transfer_async_until(stop, done, cluster.url))]
            for client in (fs, direct):
                for timeout in (None, 0.3):  # the short one ends during an election, with an unknown outcome
                    workers.append(pool.submit(transfer_until, stop, done, client, timeout))
            try:
                for _ in range(KILLS):
                    wait_until("transfers", partial(has_progressed, len(done)))
                    leader = cluster.leader()
                    cluster.kill(leader)
                    wait_until("transfers under a new leader", partial(has_progressed, len(done)))
                    cluster.start(leader)
            finally:
                stop.set()
            for worker in workers:
                worker.result()
        print(Counter(one.outcome for one in done))
        assert audit.result() == {OPENING_BALANCE * len(ACCOUNTS)}
        ledger, balances = fs.transact(
            lambda tx: (Counter(tx.read_text("/ledger").split()), {one: int(tx.read(one)) for one in ACCOUNTS})
        )
    expected = dict.fromkeys(ACCOUNTS, OPENING_BALANCE)
    for transfer in done:
        allowed = {"applied": {1}, "unknown": {0, 1}, "not_applied": {0}}[transfer.outcome]
        assert ledger[transfer.id] in allowed, transfer
        expected[transfer.accounts[0]] -= transfer.amount * ledger[transfer.id]
        expected[transfer.accounts[1]] += transfer.amount * ledger[transfer.id]
    assert balances == expected


def test_caller_needs_no_permission_for_the_root_or_for_earlier_versions() -> None:
    runs = []

    def join(tx: ReadingTransaction) -> None:
        runs.append(tx.read("/mine/a"))
        if len(runs) == 1:
            admin.write("/mine/b", b"new")
        tx.write("/mine/c", runs[-1] + tx.read("/mine/b"))
        assert not tx.exists("/mine/none")
        with pytest.raises(errors.NotFound):
            tx.read("/mine/none")
        tx.remove("/mine/none", missing_ok=True)

    with run_cluster(nodes=1, auth=True) as cluster, cluster.client() as admin:
        admin.write("/mine/a", b"a", parents=True)
        admin.write("/mine/b", b"old")
        with cluster.client(token=admin.admin.tokens.create("limited", ["get,put,delete:/mine"])) as fs:
            fs.transact(join)
            assert fs.read("/mine/c") == b"anew"
            assert len(runs) == 2
            with pytest.raises(errors.Forbidden):
                fs.transact(lambda tx: tx.read("/other"))
