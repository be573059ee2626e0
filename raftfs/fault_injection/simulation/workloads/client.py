"""Simulated clients that read and write files and record a history.

They use the client library's retry policy (``raftfs.client.http.retry``): first another node immediately, then backoff,
always with the same idempotency key. There is no HTTP: requests and responses are delayed, and responses can be lost.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from raftfs.client.http.retry import Failure, Retries
from raftfs.errors import (
    AlreadyExists,
    DeadlineExceeded,
    NotFound,
    PreconditionFailed,
    RaftfsError,
    Unavailable,
)
from raftfs.fault_injection.checkers import history as h
from raftfs.fault_injection.simulation.checks.guarantees import Judge, Seen, Written
from raftfs.fault_injection.simulation.environment.event_loop import VirtualLoop
from raftfs.fault_injection.simulation.environment.node import Node
from raftfs.outgoing.retry_rule import REPEATED_BY_CLIENTS, answered, lost
from raftfs.server.service.files.body import Body
from raftfs.server.service.options import ReadOptions, WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state import Code, CommitFile, Condition, Operation, Remove, Result, SetSettings, Stat, Transaction
from raftfs.server.state.commands import Erase

_ATTEMPT_S_MAX = 1.5
Work = Callable[[Service], Coroutine[Any, Any, Any]]


@dataclass
class Ways:
    """The network between clients and nodes. ``can_reach(a, b)`` is True if node a can forward requests to node b."""

    passes: Callable[[str, str], bool]
    delay_s: float = 0.002
    lost: float = 0.0


class Client:
    """A client whose ``run`` method performs random operations until ``stopped`` is set."""

    def __init__(
        self, name: str, loop: VirtualLoop, nodes: dict[str, Node], judge: Judge, ways: Ways, rng: random.Random,
        trace: Callable[..., None], paths: list[str], *, keys: bool = True,
    ) -> None:  # fmt: skip
        self.name, self._loop, self._nodes, self._judge = name, loop, nodes, judge
        self._ways, self._rng, self._trace, self._paths = ways, rng, trace, paths
        self._preferred = self._home = rng.randrange(len(nodes))
        self._stays = rng.random() < 0.3
        """True for a client that mostly reads, and always reads from the same node."""
        self._keys = keys
        self._count = 0
        self._known: dict[str, tuple[str, int]] = {}  # the value and revision last seen at each path
        self.stopped = False
        self.acknowledged = 0

    async def run(self) -> None:
        pause_s = self._rng.choice((0.003, 0.02, 0.1))
        while not self.stopped:
            path, dice = self._rng.choice(self._paths), self._rng.random()
            if self._stays and dice < 0.8:
                await self.read(path)
            elif dice < 0.4:
                await self.write(path)
            elif dice < 0.55:
                await self.swap(path)
            elif dice < 0.6:
                await self.create(path)
            elif dice < 0.65:
                await self.delete(path)
            elif dice < 0.7:
                await self.transact(path, self._rng.choice(self._paths))
            elif dice < 0.9:
                await self.read(path)
            else:
                await self.peek(path)
            await asyncio.sleep(self._rng.random() * pause_s)

    async def write(self, path: str, timeout_s: float | None = None) -> bool:
        """Write a file. Return True if the write was acknowledged."""
        value = self._value()
        return await self._change(h.Write(path, value), path, value, timeout_s)

    async def create(self, path: str) -> None:
        value = self._value()
        await self._change(h.Create(path, value), path, value, if_absent=True)

    async def swap(self, path: str) -> None:
        if path in self._known:
            expected, revision = self._known[path]
            value = self._value()
            await self._change(h.Swap(path, expected, value), path, value, if_match=revision)

    async def delete(self, path: str) -> None:
        key = f"{self.name}.{self._count}.delete"
        self._count += 1

        async def work(service: Service) -> Result:
            options = WriteOptions(key=key, timeout_s=self._time_limit_s())
            return await service.files.remove(path, kind="file", recursive=False, if_match=None, write=options)

        call, begin = h.Delete(path), self._loop.time()
        try:
            result: Result = await self._call(work, mutation=True, timeout_s=None)
        except NotFound:
            self._record(call, h.MISSING, begin)
        except RaftfsError as error:
            self._record_failure(call, begin, error, key)
        else:
            self._record(call, h.DELETED, begin, result.revision)
            self._judge.written.append(Written(key, "once", f"{self.name}: {call}"))

    async def transact(self, path: str, other: str) -> None:
        """Write ``path`` and change ``other`` in one transaction, sometimes on the condition that ``path`` is unchanged
        since this client last saw it. If the second change is impossible, nothing changes."""
        value, second = self._value(), self._value()
        change = self._rng.choice((h.Write(other, second), h.Create(other, second), h.Delete(other)))
        if path == other and isinstance(change, h.Delete):
            return  # the linearizability checker needs results that show whether anything changed
        known = self._known.get(path) if self._rng.random() < 0.5 else None
        call = h.Transaction(() if known is None else ((path, known[0]),), (h.Write(path, value), change))
        command = Transaction(
            [] if known is None else [Condition(path, revision=known[1])], [_operation(one) for one in call.then]
        )
        options = WriteOptions(key=value if self._keys else None, timeout_s=self._time_limit_s())

        async def work(service: Service) -> Result:
            return await service.transactions.run(command, {}, options)

        values = [value] if isinstance(change, h.Delete) else [value, second]
        begin = self._loop.time()
        try:
            result: Result = await self._call(work, mutation=True, timeout_s=None)
        except (PreconditionFailed, NotFound):
            self._record(call, h.MISMATCH, begin)
        except RaftfsError as error:
            self._record_failure(call, begin, error, *values)
        else:
            self._record(call, h.DONE, begin, result.revision)
            self._judge.written += [Written(one, "once", f"{self.name}: {call}") for one in values]
            self.acknowledged += 1

    async def read(self, path: str) -> None:
        """Perform a linearizable read on any node."""
        begin = self._loop.time()
        self._preferred = self._home if self._stays else self._rng.randrange(len(self._nodes))
        try:
            found = await self._call(self._reading(path, "linearizable"), mutation=False, timeout_s=None)
        except RaftfsError:
            return
        value, revision, stat = found
        self._judge.seen.append(Seen(path, revision, value, self.name))
        self._record(h.Read(path), h.MISSING if value is None else value.decode(), begin, revision)
        if stat is not None and value is not None:
            self._known[path] = value.decode(), stat.revision

    async def peek(self, path: str) -> None:
        """Perform a stale read. The node may return old data, but it must match the revision in the response."""
        try:
            value, revision, _ = await self._attempt(self._reading(path, "stale"), _ATTEMPT_S_MAX)
        except (RaftfsError, OSError):
            return
        self._judge.seen.append(Seen(path, revision, value, f"{self.name}, stale"))

    async def forget_history(self) -> None:
        key = f"{self.name}.forget"

        async def work(service: Service) -> Result:
            options = WriteOptions(key=key, timeout_s=self._time_limit_s())
            return await service.proposer.write(SetSettings({"history_age_s": 0}), options)

        while not self.stopped:
            with suppress(RaftfsError):
                await self._call(work, mutation=True, timeout_s=None)
                return

    async def seal_repeatedly(self) -> None:
        """Repeatedly make the members wipe pruned data and truncate their logs, as after versions are forgotten."""

        async def work(service: Service) -> Result:
            return await service.proposer.propose(Erase(seal=True), timeout_s=_ATTEMPT_S_MAX)

        while not self.stopped:
            await asyncio.sleep(self._rng.random())
            with suppress(RaftfsError):
                await self._call(work, mutation=True, timeout_s=None)
                self._loop.seen["erasure: sealed"] += 1

    def _time_limit_s(self) -> float:
        return self._rng.uniform(0.1, _ATTEMPT_S_MAX)

    def _value(self) -> str:
        self._count += 1
        return f"{self.name}.{self._count}"

    def _reading(self, path: str, consistency: Any) -> Work:
        options = ReadOptions(consistency=consistency, timeout_s=_ATTEMPT_S_MAX)

        async def work(service: Service) -> tuple[bytes | None, int, Stat | None]:
            try:
                file = await service.files.open(path, options)
            except NotFound:
                # The error carries no revision, and the parent directory's revision would need a separate read.
                return None, -1, None
            return b"".join([piece async for piece in file.read(0, file.stat.size)]), file.info.revision, file.stat

        return work

    async def _change(
        self, call: h.Write | h.Create | h.Swap, path: str, value: str, timeout_s: float | None = None, *,
        if_match: int | None = None, if_absent: bool = False,
    ) -> bool:  # fmt: skip
        data, patience_s = value.encode(), self._time_limit_s()

        async def body() -> AsyncIterator[bytes]:
            yield data

        async def work(service: Service) -> tuple[Stat, bool]:
            done = await service.uploads.put(
                CommitFile(path, 0, metadata={"key": value}, if_match=if_match, if_absent=if_absent),
                Body(data if len(data) % 2 else body(), len(data)),
                WriteOptions(key=value if self._keys else None, timeout_s=patience_s),
            )
            assert done.stat is not None
            return done.stat, done.code is Code.CREATED

        begin = self._loop.time()
        try:
            stat, created = await self._call(work, mutation=True, timeout_s=timeout_s)
        except PreconditionFailed:
            self._record(call, h.EXISTS if if_absent else h.MISMATCH, begin)
        except AlreadyExists:
            self._record(call, h.EXISTS, begin)
        except RaftfsError as error:
            self._record_failure(call, begin, error, value)
        else:
            self._record(call, h.CREATED if created else h.REPLACED, begin, stat.revision)
            self._judge.written.append(Written(value, "once", f"{self.name}: {call}"))
            self._known[path] = value, stat.revision
            self.acknowledged += 1
            return True
        return False

    def _record(self, call: h.Call, result: str, begin: float, revision: int | None = None) -> None:
        self._trace("told", self.name, call, result, revision)
        if revision is not None and revision < 0:
            revision = None
        self._judge.history.append(h.Operation(call, result, begin, self._loop.time(), self.name, revision))

    def _record_failure(self, call: h.Call, begin: float, error: RaftfsError, *keys: str) -> None:
        """Record a failed operation. ``keys`` identify its changes for the exactly-once check (``ObservedWrite``)."""
        self._trace("told", self.name, call, error.code, error.outcome)
        refused = error.outcome == "not_applied"
        times = "never" if refused else "perhaps"
        self._judge.written += [Written(key, times, f"{self.name}: {call}") for key in keys]
        if not refused:
            self._judge.history.append(h.Operation(call, None, begin, h.NEVER, self.name))

    async def _call(self, work: Work, *, mutation: bool, timeout_s: float | None) -> Any:
        ends = self._loop.time() + (self._rng.uniform(0.3, 4.0) if timeout_s is None else timeout_s)
        retries = Retries(mutation=mutation, endpoints=len(self._nodes), rng=self._rng)
        while True:
            try:
                left_s = max(ends - self._loop.time(), 0.01)
                return await self._attempt(work, min(_ATTEMPT_S_MAX, left_s), mutation=mutation)
            except (RaftfsError, OSError) as error:
                failure = _classify(error, mutation)
            retries.failed(failure)
            delay_s = retries.delay_s()
            if not failure.attempt.passes or retries.exhausted or self._loop.time() + delay_s >= ends:
                raise retries.verdict(failure)
            self._preferred = (self._preferred + 1) % len(self._nodes)
            await asyncio.sleep(delay_s)

    def _serving_node(self, node: Node) -> Node:
        """Return the node that processes a write sent to ``node``; a follower forwards it to the leader."""
        leader = self._nodes.get(node.consensus.leader_id or "") if node.up else None
        return node if leader is None or not self._ways.passes(node.name, leader.name) else leader

    async def _attempt(self, work: Work, timeout_s: float, *, mutation: bool = False) -> Any:
        """Send one call and return its result. Raise the node's error, ``ConnectionError`` or ``TimeoutError``."""
        node = list(self._nodes.values())[self._preferred]
        if mutation:
            node = self._serving_node(node)
        async with asyncio.timeout(timeout_s):
            await asyncio.sleep(self._rng.random() * self._ways.delay_s)
            lost = self._rng.random() < self._ways.lost
            self._loop.seen["client: answer lost"] += lost
            answer = node.call(work)
            await asyncio.wait([answer])
            await asyncio.sleep(timeout_s if lost else self._rng.random() * self._ways.delay_s)
            return answer.result()


def _operation(change: h.Call) -> Operation:
    match change:
        case h.Write(path, value) | h.Create(path, value):
            data = value.encode()
            return CommitFile(path, len(data), data, if_absent=isinstance(change, h.Create))
        case h.Delete(path):
            return Remove(path)
        case _:
            raise NotImplementedError(f"clients of the simulation do not do {change} in a transaction")


def _classify(error: RaftfsError | OSError, mutation: bool) -> Failure:
    """Classify an error in the same way as the client library's transport."""
    if isinstance(error, RaftfsError):
        return Failure(
            error,
            answered(error.status, error.code, error.outcome, repeated=REPEATED_BY_CLIENTS, write=mutation),
        )
    attempt = lost(connected=not isinstance(error, ConnectionRefusedError), sent=True, write=mutation)
    if isinstance(error, TimeoutError):
        return Failure(DeadlineExceeded("no answer in time"), attempt)
    return Failure(Unavailable(str(error)), attempt)
