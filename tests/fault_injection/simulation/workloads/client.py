"""Simulated clients that read and write files and record a history.

They use the client library's retry policy (``raftfs.client.http.retry``): first another node immediately, then backoff,
always with the same idempotency key. There is no HTTP: requests and responses are delayed, and responses can be lost.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from raftfs.client.http.retry import AttemptFailure, RetryState
from raftfs.common.outgoing.retry_rule import RETRIED_BY_CLIENTS, classify_no_response, classify_response
from raftfs.errors import AlreadyExists, DeadlineExceeded, NotFound, PreconditionFailed, RaftfsError, Unavailable
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.options import ReadOptions, WriteOptions
from raftfs.server.service.proposals import raise_if_rejected
from raftfs.server.service.service import Service
from raftfs.server.state.commands import (
    Code,
    CommitFile,
    Condition,
    Erase,
    Operation,
    Remove,
    Result,
    SetSettings,
    Stat,
    Transaction,
)
from tests.fault_injection.checkers import history as h
from tests.fault_injection.simulation.checks.guarantees import ObservedRead, ObservedWrite, Oracle
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.node import SimNode

_ATTEMPT_TIMEOUT_S_MAX = 1.5
ServiceCall = Callable[[Service], Coroutine[Any, Any, Any]]


@dataclass
class SimClientNetwork:
    """The network between clients and nodes. ``can_reach(a, b)`` is True if node a can forward requests to node b."""

    can_reach: Callable[[str, str], bool]
    delay_s: float = 0.002
    response_loss_rate: float = 0.0


class SimClient:
    """A client whose ``run`` method performs random operations until ``stopped`` is set."""

    def __init__(
        self,
        name: str,
        loop: SimLoop,
        nodes: dict[str, SimNode],
        oracle: Oracle,
        net: SimClientNetwork,
        rng: random.Random,
        trace: Callable[..., None],
        paths: list[str],
        *,
        idempotency_keys: bool = True,
    ) -> None:
        self.name, self._loop, self._nodes, self._oracle = name, loop, nodes, oracle
        self._net, self._rng, self._trace, self._paths = net, rng, trace, paths
        self._node_index = self._home_index = rng.randrange(len(nodes))
        self._is_sticky_reader = rng.random() < 0.3
        """True for a client that mostly reads, and always reads from the same node."""
        self._sends_idempotency_keys = idempotency_keys
        self._value_counter = 0
        self._last_seen: dict[str, tuple[str, int]] = {}  # the value and revision last seen at each path
        self.stopped = False
        self.acknowledged_writes = 0

    async def run(self) -> None:
        pause_s = self._rng.choice((0.003, 0.02, 0.1))
        while not self.stopped:
            path, roll = self._rng.choice(self._paths), self._rng.random()
            if self._is_sticky_reader and roll < 0.8:
                await self.read(path)
            elif roll < 0.4:
                await self.write(path)
            elif roll < 0.55:
                await self.compare_and_swap(path)
            elif roll < 0.6:
                await self.create(path)
            elif roll < 0.65:
                await self.delete(path)
            elif roll < 0.7:
                await self.run_transaction(path, self._rng.choice(self._paths))
            elif roll < 0.9:
                await self.read(path)
            else:
                await self.perform_stale_read(path)
            await asyncio.sleep(self._rng.random() * pause_s)

    async def write(self, path: str, timeout_s: float | None = None) -> bool:
        """Write a file. Return True if the write was acknowledged."""
        value = self._next_unique_value()
        return await self._try_put_and_record(h.Write(path, value), path, value, timeout_s)

    async def create(self, path: str) -> None:
        value = self._next_unique_value()
        await self._try_put_and_record(h.Create(path, value), path, value, if_absent=True)

    async def compare_and_swap(self, path: str) -> None:
        if path in self._last_seen:
            expected, revision = self._last_seen[path]
            value = self._next_unique_value()
            await self._try_put_and_record(h.Swap(path, expected, value), path, value, if_match=revision)

    async def delete(self, path: str) -> None:
        key = f"{self.name}.{self._value_counter}.delete"
        self._value_counter += 1

        async def work(service: Service) -> Result:
            options = WriteOptions(key=key, timeout_s=self._random_timeout_s())
            if self._uses_fast_path():
                return await _write_on_fast_path(service, Remove(path, "file"), options)
            return await service.files.remove(path, kind="file", recursive=False, if_match=None, write=options)

        call, begin = h.Delete(path), self._loop.time()
        try:
            result: Result = await self._call_with_retry(work, mutation=True, timeout_s=None)
        except NotFound:
            self._record_result(call, h.MISSING, begin)
        except RaftfsError as error:
            self._record_failure(call, begin, error, key)
        else:
            self._record_result(call, h.DELETED, begin, result.revision)
            self._oracle.writes.append(ObservedWrite(key, "once", f"{self.name}: {call}"))

    async def run_transaction(self, path: str, other: str) -> None:
        """Write ``path`` and change ``other`` in one transaction, sometimes on the condition that ``path`` is unchanged
        since this client last saw it. If the second change is impossible, nothing changes."""
        value, second = self._next_unique_value(), self._next_unique_value()
        change = self._rng.choice((h.Write(other, second), h.Create(other, second), h.Delete(other)))
        if path == other and isinstance(change, h.Delete):
            return  # the linearizability checker needs results that show whether anything changed
        known = self._last_seen.get(path) if self._rng.random() < 0.5 else None
        call = h.Transaction(() if known is None else ((path, known[0]),), (h.Write(path, value), change))
        command = Transaction(
            [] if known is None else [Condition(path, revision=known[1])],
            [_to_transaction_operation(one) for one in call.then],
        )
        options = WriteOptions(key=value if self._sends_idempotency_keys else None, timeout_s=self._random_timeout_s())

        async def work(service: Service) -> Result:
            return await service.transactions.run(command, {}, options)

        values = [value] if isinstance(change, h.Delete) else [value, second]
        begin = self._loop.time()
        try:
            result: Result = await self._call_with_retry(work, mutation=True, timeout_s=None)
        except PreconditionFailed, NotFound:
            self._record_result(call, h.MISMATCH, begin)
        except RaftfsError as error:
            self._record_failure(call, begin, error, *values)
        else:
            self._record_result(call, h.DONE, begin, result.revision)
            self._oracle.writes += [ObservedWrite(one, "once", f"{self.name}: {call}") for one in values]
            self.acknowledged_writes += 1

    async def read(self, path: str) -> None:
        """Perform a linearizable read on any node."""
        begin = self._loop.time()
        self._node_index = self._home_index if self._is_sticky_reader else self._rng.randrange(len(self._nodes))
        try:
            read = self._build_read_call(path, "linearizable")
            found = await self._call_with_retry(read, mutation=False, timeout_s=None)
        except RaftfsError:
            return
        value, revision, stat = found
        self._oracle.reads.append(ObservedRead(path, revision, value, self.name))
        self._record_result(h.Read(path), h.MISSING if value is None else value.decode(), begin, revision)
        if stat is not None and value is not None:
            self._last_seen[path] = value.decode(), stat.revision

    async def perform_stale_read(self, path: str) -> None:
        """Perform a stale read. The node may return old data, but it must match the revision in the response."""
        try:
            value, revision, _ = await self._call_once(self._build_read_call(path, "stale"), _ATTEMPT_TIMEOUT_S_MAX)
        except RaftfsError, OSError:
            return
        self._oracle.reads.append(ObservedRead(path, revision, value, f"{self.name}, stale"))

    async def enable_history_pruning(self) -> None:
        key = f"{self.name}.forget"

        async def work(service: Service) -> Result:
            options = WriteOptions(key=key, timeout_s=self._random_timeout_s())
            return await service.proposer.write(SetSettings({"history_age_s": 0}), options)

        while not self.stopped:
            with suppress(RaftfsError):
                await self._call_with_retry(work, mutation=True, timeout_s=None)
                return

    async def erase_pruned_data_repeatedly(self) -> None:
        """Repeatedly make the members erase deleted versions from their disks and truncate their Raft logs."""

        async def work(service: Service) -> Result:
            return await service.proposer.propose(Erase(seal=True), timeout_s=_ATTEMPT_TIMEOUT_S_MAX)

        while not self.stopped:
            await asyncio.sleep(self._rng.random())
            with suppress(RaftfsError):
                await self._call_with_retry(work, mutation=True, timeout_s=None)
                self._loop.event_counts["erasure: sealed"] += 1

    def _random_timeout_s(self) -> float:
        return self._rng.uniform(0.1, _ATTEMPT_TIMEOUT_S_MAX)

    def _next_unique_value(self) -> str:
        self._value_counter += 1
        return f"{self.name}.{self._value_counter}"

    def _build_read_call(self, path: str, consistency: Any) -> ServiceCall:
        options = ReadOptions(consistency=consistency, timeout_s=_ATTEMPT_TIMEOUT_S_MAX)

        async def work(service: Service) -> tuple[bytes | None, int, Stat | None]:
            try:
                file = await service.files.open(path, options)
            except NotFound:
                # The error carries no revision, and the parent directory's revision would need a separate read.
                return None, -1, None
            return b"".join([piece async for piece in file.read(0, file.stat.size)]), file.info.revision, file.stat

        return work

    def _uses_fast_path(self) -> bool:
        """Decide for each attempt, as a retry can take the other path."""
        return self._rng.random() < 0.5

    async def _try_put_and_record(
        self,
        call: h.Write | h.Create | h.Swap,
        path: str,
        value: str,
        timeout_s: float | None = None,
        *,
        if_match: int | None = None,
        if_absent: bool = False,
    ) -> bool:
        data, attempt_timeout_s = value.encode(), self._random_timeout_s()

        async def body() -> AsyncIterator[bytes]:
            yield data

        async def work(service: Service) -> tuple[Stat, bool]:
            command = CommitFile(path, 0, metadata={"key": value}, if_match=if_match, if_absent=if_absent)
            options = WriteOptions(key=value if self._sends_idempotency_keys else None, timeout_s=attempt_timeout_s)
            if self._uses_fast_path():
                done = await _write_on_fast_path(service, replace(command, size=len(data), data=data), options)
            else:
                sent = UploadBody(data if len(data) % 2 else body(), len(data))
                done = await service.uploads.put(command, sent, options)
            assert done.stat is not None
            return done.stat, done.code is Code.CREATED

        begin = self._loop.time()
        try:
            stat, created = await self._call_with_retry(work, mutation=True, timeout_s=timeout_s)
        except PreconditionFailed:
            self._record_result(call, h.EXISTS if if_absent else h.MISMATCH, begin)
        except AlreadyExists:
            self._record_result(call, h.EXISTS, begin)
        except RaftfsError as error:
            self._record_failure(call, begin, error, value)
        else:
            self._record_result(call, h.CREATED if created else h.REPLACED, begin, stat.revision)
            self._oracle.writes.append(ObservedWrite(value, "once", f"{self.name}: {call}"))
            self._last_seen[path] = value, stat.revision
            self.acknowledged_writes += 1
            return True
        return False

    def _record_result(self, call: h.Call, result: str, begin: float, revision: int | None = None) -> None:
        self._trace("told", self.name, call, result, revision)
        if revision is not None and revision < 0:
            revision = None
        self._oracle.history.append(h.Operation(call, result, begin, self._loop.time(), self.name, revision))

    def _record_failure(self, call: h.Call, begin: float, error: RaftfsError, *keys: str) -> None:
        """Record a failed operation. ``keys`` identify its changes for the exactly-once check (``ObservedWrite``)."""
        self._trace("told", self.name, call, error.code, error.outcome)
        rejected = error.outcome == "not_applied"
        times = "never" if rejected else "perhaps"
        self._oracle.writes += [ObservedWrite(key, times, f"{self.name}: {call}") for key in keys]
        if not rejected:
            self._oracle.history.append(h.Operation(call, None, begin, h.NEVER, self.name))

    async def _call_with_retry(self, work: ServiceCall, *, mutation: bool, timeout_s: float | None) -> Any:
        deadline_s = self._loop.time() + (self._rng.uniform(0.3, 4.0) if timeout_s is None else timeout_s)
        retries = RetryState(mutation=mutation, endpoints=len(self._nodes), rng=self._rng)
        while True:
            try:
                left_s = max(deadline_s - self._loop.time(), 0.01)
                return await self._call_once(work, min(_ATTEMPT_TIMEOUT_S_MAX, left_s), mutation=mutation)
            except (RaftfsError, OSError) as error:
                failure = _classify_error(error, mutation)
            retries.record_failure(failure)
            delay_s = retries.next_delay_s()
            if not failure.attempt.retryable or retries.is_exhausted or self._loop.time() + delay_s >= deadline_s:
                raise retries.final_error(failure)
            self._node_index = (self._node_index + 1) % len(self._nodes)
            await asyncio.sleep(delay_s)

    def _node_that_executes_write(self, node: SimNode) -> SimNode:
        """Return the node that processes a write sent to ``node``; a follower forwards it to the leader."""
        leader = self._nodes.get(node.consensus.leader_id or "") if node.up else None
        return node if leader is None or not self._net.can_reach(node.name, leader.name) else leader

    async def _call_once(self, work: ServiceCall, timeout_s: float, *, mutation: bool = False) -> Any:
        """Send one call and return its result. Raise the node's error, ``ConnectionError`` or ``TimeoutError``."""
        node = list(self._nodes.values())[self._node_index]
        if mutation:
            node = self._node_that_executes_write(node)
        async with asyncio.timeout(timeout_s):
            await asyncio.sleep(self._rng.random() * self._net.delay_s)
            lost = self._rng.random() < self._net.response_loss_rate
            self._loop.event_counts["client: answer lost"] += lost
            response = node.call(work)
            await asyncio.wait([response])
            await asyncio.sleep(timeout_s if lost else self._rng.random() * self._net.delay_s)
            return response.result()


def _to_transaction_operation(change: h.Call) -> Operation:
    match change:
        case h.Write(path, value) | h.Create(path, value):
            data = value.encode()
            return CommitFile(path, len(data), data, if_absent=isinstance(change, h.Create))
        case h.Delete(path):
            return Remove(path)
        case _:
            raise NotImplementedError(f"clients of the simulation do not do {change} in a transaction")


def _classify_error(error: RaftfsError | OSError, mutation: bool) -> AttemptFailure:
    """Classify an error in the same way as the client library's transport."""
    if isinstance(error, RaftfsError):
        return AttemptFailure(
            error,
            classify_response(error.status, error.code, error.outcome, retried=RETRIED_BY_CLIENTS, write=mutation),
        )
    attempt = classify_no_response(connected=not isinstance(error, ConnectionRefusedError), sent=True, write=mutation)
    if isinstance(error, TimeoutError):
        return AttemptFailure(DeadlineExceeded("no answer in time"), attempt)
    return AttemptFailure(Unavailable(str(error)), attempt)


async def _write_on_fast_path(service: Service, command: CommitFile | Remove, options: WriteOptions) -> Result:
    return raise_if_rejected(await service.proposer.propose_idempotent_nowait(command, options))
