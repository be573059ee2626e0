"""Scripted scenarios that would evict a replica wrongly if a part of ``placement.eviction_rule`` were missing.

Each needs several rare events in a specific order, which random seeds almost never produce. All of them start with an
idle five-node cluster and use a replication factor of two.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final, cast

from raftfs.errors import RaftfsError
from raftfs.fault_injection.checkers.invariants import Violation
from raftfs.fault_injection.simulation.checks.guarantees import Judge
from raftfs.fault_injection.simulation.checks.large_files import block
from raftfs.fault_injection.simulation.environment.event_loop import VirtualLoop
from raftfs.fault_injection.simulation.environment.network import Network
from raftfs.fault_injection.simulation.environment.node import Node
from raftfs.fault_injection.simulation.planted.chunk_faults import With
from raftfs.fault_injection.simulation.workloads.placement import place, remove
from raftfs.server.chunks import FOLDERS, CollectReport, hash_chunk
from raftfs.server.service.chunk_replication.push import Copies
from raftfs.server.service.context import Handler
from raftfs.server.service.files.body import Body
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.service.workers import ReaderThread
from raftfs.server.state import (
    ChunkRef,
    CommitFile,
    Placement,
    Reader,
    Remove,
    SetSettings,
    UploadBegin,
    UploadChunk,
)

_PATH: Final = "/scripted"
_DATA: Final = block("36000.scripted")
_DIGEST: Final = hash_chunk(_DATA)
_STEP_S_MAX: Final = 20.0
_LOOK_S: Final = 0.01
_AFTERWARDS_S: Final = 1.0
_ASLEEP_S: Final = 3600.0
_SILENT_S: Final = 60.0


class TrimScripts:
    """Scripted eviction scenarios, one per method; ``run`` runs one by name. ``Oracle`` detects data loss."""

    def __init__(
        self, loop: VirtualLoop, nodes: dict[str, Node], network: Network, judge: Judge, trace: Callable[..., None]
    ) -> None:
        self._loop, self._nodes, self._network, self._judge, self._trace = loop, nodes, network, judge, trace
        self._may_go_on = asyncio.Event()
        self._held: set[str] = set()

    async def run(self, name: str) -> None:
        self._trace("script", name)
        leader = self._leader()
        others = [node for node in self._nodes.values() if node is not leader]
        await getattr(self, name)(*others)
        await asyncio.sleep(_AFTERWARDS_S)

    async def sleep_too_long(self, a: Node, b: Node, c: Node, d: Node) -> None:
        """Suspend two evicting nodes once they have all confirmations; resume them after the owners lose the chunk."""
        await self._prepare(a, b, c, d)
        sleeping = [node.process for node in (c, d) if node.process is not None]
        for process in sleeping:
            process.pause()
        for node in (c, d):
            node.machine.slept_s += _ASLEEP_S
            self._judge.chunks.promises.asleep.add(node.name)
        for node in (a, b):
            self._judge.chunks.take(node, [_DIGEST])
            node.machine.disk.chunks.lose(_DIGEST, whole=True)
        self._release()
        for process in sleeping:
            process.resume()

    async def hold_again(self, a: Node, b: Node, c: Node, d: Node) -> None:
        """Reassign the slot to a member that is about to evict its replica, then remove a previous owner, which is
        allowed because all current owners have the chunk."""
        await self._prepare(a, b, c, d)
        self._hold(b, always=True)
        await self._place([a, c], leaving=[b], knowing=self._nodes.values())
        while b.name in self._leader().consensus.configuration.ids:
            await self._leader().call(partial(remove, b.name))
        self._release()

    async def put_again(self, a: Node, b: Node, c: Node, d: Node) -> None:
        """Put a chunk again on two members that are about to evict it, after it was garbage-collected everywhere and
        while its owners are unresponsive."""
        await self._prepare(a, b, c, d)
        await self._remove()
        await self._until("the chunk is deleted", lambda: not self._whole())
        for node in (a, b):
            _silence(node)
        await self._write()
        self._release()

    async def vouch_for_what_is_old(self, a: Node, b: Node, c: Node, d: Node) -> None:
        """Let an upload rely on two non-owners, which evict their replicas because the owners have the chunk too. The
        owners marked the chunk as garbage long ago, and must not delete it before the log refers to it."""
        await self._place([a, b], knowing=self._nodes.values())
        await self._write()
        collectors = [_Collector(a), _Collector(b)]
        self._hold(c, d, always=True)
        await self._remove()
        for collector in collectors:
            await collector.collect()
        await asyncio.sleep(a.service.context.config.chunk_grace_s)
        for node in (a, b):
            _silence(node)
        await self._write()
        leader = self._leader()
        copies = await leader.call(_put_chunk)
        self._release()
        await self._until("both have given it up", lambda: self._whole() == {a.name, b.name})
        await self._remove()
        for collector in collectors:
            await collector.collect()
        await leader.call(partial(_refer, copies))

    async def lose_a_name(self, a: Node, b: Node, c: Node, d: Node) -> None:
        """Crash an owner before its new replica's name is durable, and let it confirm the replica after restarting."""
        await self._place([c, d], knowing=self._nodes.values())
        await self._write()
        self._hold(c, d, always=True)
        await self._place([a, b], knowing=self._nodes.values())
        await self._until("all have it", lambda: len(self._whole()) == len((a, b, c, d)))
        a.machine.disk.chunks.forget_name(_DIGEST)
        a.crash(power=False)
        a.start()
        await self._until("it is back", lambda: a.up)
        self._release()

    async def vouch_by_an_old_table(self, a: Node, b: Node, c: Node, d: Node) -> None:
        """Cut two evicting members off from the leader, so that they miss a new placement table that makes them owners.
        The previous owners, which confirmed their replicas, now request confirmations from these two."""
        await self._prepare(a, b, c, d)
        leader = self._leader().name
        links = [link for node in (c, d) for link in ((leader, node.name), (node.name, leader))]
        self._network.cut_off(links)
        await self._place([c, d], knowing=[a, b])
        await asyncio.sleep(_AFTERWARDS_S)
        self._release()
        await asyncio.sleep(_AFTERWARDS_S)
        self._network.mend(links)

    async def _prepare(self, a: Node, b: Node, c: Node, d: Node) -> None:
        """Move a file's chunk from c and d to a and b, and pause c and d just before they evict their replicas."""
        await self._place([c, d], knowing=self._nodes.values())
        await self._write()
        await self._until("the holders have it", lambda: self._whole() == {c.name, d.name})
        self._hold(c, d)
        await self._place([a, b], knowing=self._nodes.values())
        await self._until("both are about to give it up", lambda: self._held == {c.name, d.name})

    def _leader(self) -> Node:
        return next(node for node in self._nodes.values() if node.up and node.consensus.is_leader)

    def _whole(self) -> set[str]:
        return {name for name, node in self._nodes.items() if node.machine.disk.chunks.holds(_DIGEST)}

    async def _until(self, what: str, is_done: Callable[[], bool]) -> None:
        ends_s = self._loop.now_s + _STEP_S_MAX
        while not is_done():
            if self._loop.now_s > ends_s:
                raise Violation("liveness", f"after {_STEP_S_MAX:g} s still not: {what}")
            await asyncio.sleep(_LOOK_S)

    async def _place(self, holders: Iterable[Node], *, knowing: Iterable[Node], leaving: Iterable[Node] = ()) -> None:
        """Assign all slots to ``owners``, and wait until the nodes in ``applied_on`` have applied the new table."""
        row = [node.name for node in holders]
        table = Placement(0, len(row), [row] * FOLDERS, [node.name for node in leaving])
        await self._leader().call(partial(place, table))
        await self._until(
            "the table is known", lambda: all(node.service.reader.placement().slots[:1] == [row] for node in knowing)
        )

    async def _write(self) -> None:
        """Write the file, retrying if the owners are unresponsive."""
        while not await self._leader().call(_write_file):
            pass

    async def _remove(self) -> None:
        """Delete the file, and wait until no member references its chunk."""
        await self._leader().call(_remove_file)
        readers = [node.service.reader for node in self._nodes.values()]
        await self._until("nothing refers to it", lambda: not any(one.is_referenced(_DIGEST) for one in readers))

    def _hold(self, *nodes: Node, always: bool = False) -> None:
        """Pause eviction on these nodes once they have all confirmations, or with ``always``, before requesting any."""
        for node in nodes:
            trimmer: Any = node.service.trimmer
            trimmer._thread = With(trimmer._thread, call=partial(self._call_late, node, trimmer._thread, always))

    async def _call_late(
        self, node: Node, thread: ReaderThread, always: bool, function: Callable[[Reader], Any]
    ) -> Any:
        if always or _DIGEST in node.service.replicas.store._asked_for:
            self._held.add(node.name)
            await self._may_go_on.wait()
        return await thread.call(function)

    def _release(self) -> None:
        self._may_go_on.set()


def _silence(node: Node) -> None:
    assert node.transport is not None
    for kind, handler in list(node.transport.handlers.items()):
        if kind in ("chunk.put", "chunk.add", "chunk.puts"):
            node.transport.handle(kind, partial(_answer_late, handler))


async def _answer_late(handler: Handler, peer: str, payload: memoryview) -> bytes:
    await asyncio.sleep(_SILENT_S)
    return await handler(peer, payload)


async def _write_file(service: Service) -> bool:
    try:
        await service.uploads.put(CommitFile(_PATH, 0), Body(_DATA, len(_DATA)), WriteOptions())
    except RaftfsError:
        return False
    return True


async def _remove_file(service: Service) -> None:
    await service.proposer.propose(SetSettings({"history_age_s": 0}))
    await service.proposer.propose(Remove(_PATH))


async def _put_chunk(service: Service) -> Copies:
    """Start an upload by pushing its chunk to a write quorum."""
    return await service.chunk_sender.send({_DIGEST: _DATA}, WriteOptions())


async def _refer(copies: Copies, service: Service) -> None:
    """Finish the upload, so that the log refers to the chunk."""
    upload = (await service.proposer.propose(UploadBegin(_PATH, 10_000))).upload
    assert upload is not None
    chunk = UploadChunk(upload.id, 0, ChunkRef(_DIGEST, len(_DATA)))
    await service.chunk_sender.propose(chunk, copies, WriteOptions())
    await service.proposer.propose(CommitFile(_PATH, len(_DATA), upload=upload.id))


class _Collector:
    """Takes over a node's garbage collector, so that it collects chunks only when ``collect`` is called."""

    def __init__(self, node: Node) -> None:
        self._node, self._collector = node, cast(Any, node.service.collector)
        self._store = self._collector._store
        self._pause()

    def _pause(self) -> None:
        self._collector._store = With(self._store, collect=lambda *_: CollectReport(0, 0, 0))

    async def collect(self) -> None:
        async def round_(service: Service) -> None:
            self._collector._store = self._store
            await service.collector.round()
            self._pause()

        await self._node.call(round_)
