"""Measures where the time of a small put goes, step by step, and where puts queue when many clients send them to the
leader.

The leader runs in this process, and records when its parts begin and end; the other two nodes are processes of their
own. Each line is the mean over all puts. The number of puts in a step at a time follows from it (J. D. C. Little, A
Proof for the Queuing Formula L = λW, 1961).
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import uvloop

from bench import load
from bench.machine import print_header, scratch
from raftfs.client import AsyncClient
from raftfs.config import NodeConfig
from raftfs.errors import RaftfsError
from raftfs.http.fast_path import FastPathCall
from raftfs.server.consensus.core.proposals import ProposalQueue
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.node import Node
from raftfs.server.state import StateMachine
from raftfs.testing import LocalCluster

_SIZE_BYTES: Final = 4096
_ME: Final = "n1"
_HOPS: Final = {
    "checked, and made a command": ("answering", "proposed"),
    "waits for its entry of the log": ("proposed", "batched"),
    "the entry waits for the disk": ("batched", "writing"),
    "the leader's log is written and synced": ("writing", "written"),
    "the first of the others has it, too, and all before it is applied": ("written", "applying"),
    "applied, with all of its entry": ("applying", "applied"),
    "handed back": ("applied", "decided"),
    "the answer is made": ("decided", "answered"),
}
"""What happens between two moments."""


class Moments:
    """The times at which the leader reached each step of each put, by ``time.monotonic``. Up to the log, a put is
    identified by the call in which it came, and from there on by its entry, which it shares with others."""

    def __init__(self) -> None:
        self.puts: list[dict[str, float]] = []
        self._calls: dict[int, dict[str, float]] = {}  # by the call's identity
        self._put: dict[str, float] | None = None  # the one that is being begun
        self._commands: dict[int, dict[str, float]] = {}  # by the command's identity
        self._entries: deque[list[dict[str, float]]] = deque()  # those that are not applied yet
        self._unwritten: list[dict[str, float]] = []
        self._wrap(FastPathCall, "begin", self._begin)
        self._wrap(FastPathCall, "relay", self._answer)
        self._wrap(ProposalQueue, "begin", self._propose)
        self._wrap(ProposalQueue, "_next_batch", self._batch)
        self._wrap(Journal, "write", self._write)
        self._wrap(StateMachine, "apply", self._apply)

    @staticmethod
    def _wrap(owner: type, method: str, around: Callable[..., Any]) -> None:
        original = getattr(owner, method)
        setattr(owner, method, lambda *arguments, **options: around(original, *arguments, **options))

    def _begin(self, original: Any, call: FastPathCall, lane: Any) -> Any:
        self._put = self._calls[id(call)] = {"answering": time.monotonic()}
        try:
            return original(call, lane)
        finally:
            self._put = None

    def _answer(self, original: Any, call: FastPathCall, *rest: Any) -> None:
        original(call, *rest)
        put = self._calls.pop(id(call), {})
        put["answered"] = time.monotonic()
        if "applied" in put:
            self.puts.append(put)

    def _propose(self, original: Any, owner: Any, command: bytes, *rest: Any, **options: Any) -> Any:
        put = self._put
        if put is not None:
            self._commands[id(command)] = put
            put["proposed"] = time.monotonic()
        result = original(owner, command, *rest, **options)
        if put is not None:
            result.add_done_callback(lambda _: put.update(decided=time.monotonic()))
        return result

    def _batch(self, original: Any, owner: Any) -> Any:
        batch = original(owner)
        puts = [put for one in batch if (put := self._commands.pop(id(one.command), None)) is not None]
        _note(puts, "batched")
        if batch:
            self._entries.append(puts)
        self._unwritten += puts
        return batch

    def _write(self, original: Any, *arguments: Any) -> Any:
        puts, self._unwritten = self._unwritten, []
        _note(puts, "writing")
        result = original(*arguments)
        _note(puts, "written")
        return result

    def _apply(self, original: Any, owner: Any, index: int, term: int, commands: Any, *rest: Any) -> Any:
        puts = self._entries.popleft() if commands and self._entries else []
        _note(puts, "applying")
        result = original(owner, index, term, commands, *rest)
        _note(puts, "applied")
        return result


def _note(puts: list[dict[str, float]], name: str) -> None:
    now_s = time.monotonic()
    for put in puts:
        put[name] = now_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=1, help="number of clients (default 1)")
    parser.add_argument("--seconds", type=float, default=5, help="length of the load (default 5)")
    parser.add_argument("--dir", type=Path, help="a directory on the disk to use")
    options = parser.parse_args()
    print_header()
    moments = Moments()
    with scratch(options.dir) as dir, LocalCluster(nodes=3, dir=dir / "cluster") as cluster:
        cluster.stop(_ME)
        config = NodeConfig.load(dir / "cluster" / _ME / "raftfs.toml")
        done = uvloop.run(_lead(config, moments, options.clients, options.seconds))
    all_s = statistics.mean(latency_s for _, latency_s in done.done)
    spent_s = {
        what: statistics.mean(put[end] - put[begin] for put in moments.puts) for what, (begin, end) in _HOPS.items()
    }
    # The rest is outside of what the leader does with it: in sockets, in its loop's queue, and at the client.
    spent_s = {"on the way to the leader's hands, and back": all_s - sum(spent_s.values()), **spent_s}
    print(f"\n{len(moments.puts)} puts, {done.rate:.0f}/s\n\n| where a put is | ms | puts there |\n| --- | --- | --- |")
    for what, mean_s in [*spent_s.items(), ("all of it, for the client", all_s)]:
        print(f"| {what} | {1000 * mean_s:.2f} | {options.clients * mean_s / all_s:.1f} |")


async def _lead(config: NodeConfig, moments: Moments, clients: int, seconds: float) -> load.Load:
    """Run a load on this process as the leader, and return its results as the clients saw them."""
    async with Node(config) as node:
        async with AsyncClient([node.url]) as fs:
            while not node.service.cluster.is_leader:
                with suppress(RaftfsError):  # it has not caught up yet
                    await fs.cluster_transfer(_ME, timeout=5)
        moments.puts.clear()
        return await asyncio.to_thread(load.run, node.url, load.put(_SIZE_BYTES), clients=clients, seconds=seconds)


if __name__ == "__main__":
    main()
