"""Scripted scenarios that would delete a replica wrongly if a rule of eviction or garbage collection were missing.

Each needs several rare events in a specific order, which random seeds almost never produce. All of them start with an
idle five-node cluster, and most use a replication factor of two.
"""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final

from raftfs.errors import RaftfsError
from raftfs.server.chunks import FOLDERS, GarbageCollectionReport, hash_chunk
from raftfs.server.service.chunk_replication.push import ChunksByDigest, PushResult
from raftfs.server.service.context import PeerRequestHandler
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state import Reader
from raftfs.server.state.commands import ChunkRef, CommitFile, Placement, Remove, SetSettings, UploadBegin, UploadChunk
from raftfs.server.state.reads.chunks import is_chunk_referenced
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.overrides import OverridingProxy, override
from tests.fault_injection.simulation.checks.guarantees import Oracle
from tests.fault_injection.simulation.checks.large_files import block_content
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.network import SimNetwork
from tests.fault_injection.simulation.environment.node import SimNode
from tests.fault_injection.simulation.workloads.placement import propose_placement, request_member_removal

_FILE_PATH: Final = "/scripted"
_CHUNK_DATA: Final = block_content("66000.scripted")
_DIGEST: Final = hash_chunk(_CHUNK_DATA)
_STEP_TIMEOUT_S: Final = 20.0
_POLL_INTERVAL_S: Final = 0.01
_SETTLE_S: Final = 1.0
_SUSPEND_S: Final = 3600.0
_REQUEST_DELAY_S: Final = 60.0


class EvictionScenarios:
    """Scripted eviction scenarios, one per method; ``run`` runs one by name. ``Oracle`` detects data loss."""

    def __init__(
        self, loop: SimLoop, nodes: dict[str, SimNode], network: SimNetwork, oracle: Oracle, trace: Callable[..., None]
    ) -> None:
        self._loop, self._nodes, self._network, self._oracle, self._trace = loop, nodes, network, oracle, trace
        self._eviction_resumed = asyncio.Event()
        self._paused_nodes: set[str] = set()

    async def run(self, name: str) -> None:
        self._trace("script", name)
        leader = self._leader()
        others = [node for node in self._nodes.values() if node is not leader]
        await getattr(self, name)(*others)
        await asyncio.sleep(_SETTLE_S)

    async def sleep_too_long(self, a: SimNode, b: SimNode, c: SimNode, d: SimNode) -> None:
        """Suspend two evicting nodes once they have all confirmations; resume them after the owners lose the chunk."""
        await self._set_up_pending_eviction(a, b, c, d)
        sleeping = [node.process for node in (c, d) if node.process is not None]
        for process in sleeping:
            process.pause()
        for node in (c, d):
            node.machine.suspended_s += _SUSPEND_S
            self._oracle.chunks.replica_counts.suspended_nodes.add(node.name)
        for node in (a, b):
            self._oracle.chunks.record_replica_loss(node, [_DIGEST])
            node.machine.disk.chunks.delete_or_corrupt_chunk(_DIGEST, delete=True)
        self._resume_eviction()
        for process in sleeping:
            process.resume()

    async def hold_again(self, a: SimNode, b: SimNode, c: SimNode, d: SimNode) -> None:
        """Reassign the slot to a member that is about to evict its replica, then remove a previous owner, which is
        allowed because all current owners have the chunk."""
        await self._set_up_pending_eviction(a, b, c, d)
        self._pause_eviction(b, always=True)
        await self._assign_all_slots([a, c], draining=[b], applied_on=self._nodes.values())
        while b.name in self._leader().consensus.configuration.ids:
            await self._leader().call(partial(request_member_removal, b.name))
        self._resume_eviction()

    async def put_again(self, a: SimNode, b: SimNode, c: SimNode, d: SimNode) -> None:
        """Put a chunk again on two members that are about to evict it, after it was garbage-collected everywhere and
        while its owners are unresponsive."""
        await self._set_up_pending_eviction(a, b, c, d)
        await self._delete_file()
        await self._wait_until("the chunk is deleted", lambda: not self._nodes_with_replica())
        for node in (a, b):
            _delay_chunk_puts(node)
        await self._write_file()
        self._resume_eviction()

    async def vouch_for_what_is_old(self, a: SimNode, b: SimNode, c: SimNode, d: SimNode) -> None:
        """Let an upload rely on two non-owners, which evict their replicas because the owners have the chunk too. The
        owners marked the chunk as garbage long ago, and must not delete it before the log refers to it."""
        await self._assign_all_slots([a, b], applied_on=self._nodes.values())
        await self._write_file()
        collectors = [_ManualGarbageCollector(a), _ManualGarbageCollector(b)]
        self._pause_eviction(c, d, always=True)
        await self._delete_file()
        for collector in collectors:
            await collector.collect()
        await asyncio.sleep(a.service.context.config.chunk_grace_s)
        for node in (a, b):
            _delay_chunk_puts(node)
        await self._write_file()
        leader = self._leader()
        pushed = await leader.call(_push_chunk)
        self._resume_eviction()
        await self._wait_until("both have given it up", lambda: self._nodes_with_replica() == {a.name, b.name})
        await self._delete_file()
        for collector in collectors:
            await collector.collect()
        await leader.call(partial(_commit_upload, pushed))

    async def lose_a_name(self, a: SimNode, b: SimNode, c: SimNode, d: SimNode) -> None:
        """Crash an owner before its new replica's name is durable, and let it confirm the replica after restarting."""
        await self._assign_all_slots([c, d], applied_on=self._nodes.values())
        await self._write_file()
        self._pause_eviction(c, d, always=True)
        await self._assign_all_slots([a, b], applied_on=self._nodes.values())
        await self._wait_until("all have it", lambda: len(self._nodes_with_replica()) == len((a, b, c, d)))
        a.machine.disk.chunks.make_dir_entry_non_durable(_DIGEST)
        a.crash(power=False)
        a.start()
        await self._wait_until("it is back", lambda: a.up)
        self._resume_eviction()

    async def vouch_by_an_old_table(self, a: SimNode, b: SimNode, c: SimNode, d: SimNode) -> None:
        """Cut two evicting members off from the leader, so that they miss a new placement table that makes them owners.
        The previous owners, which confirmed their replicas, now request confirmations from these two."""
        await self._set_up_pending_eviction(a, b, c, d)
        leader = self._leader().name
        links = [link for node in (c, d) for link in ((leader, node.name), (node.name, leader))]
        self._network.partition_links(links)
        await self._assign_all_slots([c, d], applied_on=[a, b])
        await asyncio.sleep(_SETTLE_S)
        self._resume_eviction()
        await asyncio.sleep(_SETTLE_S)
        self._network.heal_links(links)

    async def commit_late(self, a: SimNode, b: SimNode, c: SimNode, d: SimNode) -> None:
        """Delay the commit of a file of one chunk for several grace periods, during which all members collect. The
        leader then defers its state commit until something needs it, so only a barrier protects the chunk."""
        await self._assign_all_slots([a, b], applied_on=self._nodes.values())
        service = self._leader().service
        consensus = self._leader().consensus

        async def propose_late(command: bytes, **options: Any) -> Any:
            await asyncio.sleep(5 * service.context.config.chunk_grace_s)
            result = await consensus.propose_nowait(command, **options)
            consensus._deferred.due_s = float("inf")
            return result

        def start_late(command: bytes, **options: Any) -> asyncio.Task[Any]:
            return asyncio.create_task(propose_late(command, **options))

        override(service.proposer, _consensus=OverridingProxy(consensus, propose_nowait=start_late))
        await self._write_file()
        override(service.proposer, _consensus=consensus)

    async def remove_replicas(self, a: SimNode, b: SimNode, c: SimNode, d: SimNode) -> None:
        """Without a placement table, request the removal of two of the three members that have a chunk."""
        for node in (c, d):
            _delay_chunk_puts(node)
        for node in (self._leader(), a, b):
            _delay_requests(node, ("chunk.get", "chunk.gets"))
        await self._write_file()
        for node in (a, b):
            await self._leader().call(partial(request_member_removal, node.name))
        await self._leader().call(lambda service: service.proposer.propose(SetSettings({})))

    async def confirm_late(self, *_: SimNode) -> None:
        """Delay the news that a new chunk is stored for several grace periods, during which the peers collect it."""
        service = self._leader().service
        pusher = service.replicas.pusher

        async def put_late(chunks: ChunksByDigest, **options: Any) -> PushResult:
            pushed = await pusher.put(chunks, **options)
            if _DIGEST in chunks:
                override(service.replicas, pusher=pusher)
                await asyncio.sleep(5 * service.context.config.chunk_grace_s)
            return pushed

        override(service.replicas, pusher=OverridingProxy(pusher, put=put_late))
        await self._write_file()

    async def _set_up_pending_eviction(self, a: SimNode, b: SimNode, c: SimNode, d: SimNode) -> None:
        """Move a file's chunk from c and d to a and b, and pause c and d just before they evict their replicas."""
        await self._assign_all_slots([c, d], applied_on=self._nodes.values())
        await self._write_file()
        await self._wait_until("the holders have it", lambda: self._nodes_with_replica() == {c.name, d.name})
        self._pause_eviction(c, d)
        await self._assign_all_slots([a, b], applied_on=self._nodes.values())
        await self._wait_until("both are about to give it up", lambda: self._paused_nodes == {c.name, d.name})

    def _leader(self) -> SimNode:
        return next(node for node in self._nodes.values() if node.up and node.consensus.is_leader)

    def _nodes_with_replica(self) -> set[str]:
        return {name for name, node in self._nodes.items() if node.machine.disk.chunks.is_durable(_DIGEST)}

    async def _wait_until(self, what: str, is_done: Callable[[], bool]) -> None:
        deadline_s = self._loop.now_s + _STEP_TIMEOUT_S
        while not is_done():
            if self._loop.now_s > deadline_s:
                raise Violation("liveness", f"after {_STEP_TIMEOUT_S:g} s still not: {what}")
            await asyncio.sleep(_POLL_INTERVAL_S)

    async def _assign_all_slots(
        self, owners: Iterable[SimNode], *, applied_on: Iterable[SimNode], draining: Iterable[SimNode] = ()
    ) -> None:
        """Assign all slots to ``owners``, and wait until the nodes in ``applied_on`` have applied the new table."""
        row = [node.name for node in owners]
        table = Placement(0, len(row), [row] * FOLDERS, [node.name for node in draining])
        await self._leader().call(partial(propose_placement, table))
        await self._wait_until(
            "the table is known", lambda: all(node.service.reader.placement().slots[:1] == [row] for node in applied_on)
        )

    async def _write_file(self) -> None:
        """Write the scenario's test file, retrying while the owners of its chunk are unresponsive."""
        while not await self._leader().call(_try_write_file):
            pass

    async def _delete_file(self) -> None:
        """Delete the scenario's test file, and wait until no member references its chunk."""
        await self._leader().call(_remove_file)
        readers = [node.service.reader for node in self._nodes.values()]
        await self._wait_until(
            "nothing refers to it", lambda: not any(one.run_query(is_chunk_referenced, _DIGEST) for one in readers)
        )

    def _pause_eviction(self, *nodes: SimNode, always: bool = False) -> None:
        """Pause eviction on these nodes once they have all confirmations, or with ``always``, before requesting any."""
        for node in nodes:
            thread = node.service.evictor._thread
            call = partial(self._call_after_eviction_resumes, node, thread, always)
            override(node.service.evictor, _thread=OverridingProxy(thread, call=call))

    async def _call_after_eviction_resumes(
        self, node: SimNode, thread: DatabaseReaderThread, always: bool, function: Callable[[Reader], Any]
    ) -> Any:
        if always or _DIGEST in node.service.replicas.store._eviction_candidates:
            self._paused_nodes.add(node.name)
            await self._eviction_resumed.wait()
        return await thread.call(function)

    def _resume_eviction(self) -> None:
        self._eviction_resumed.set()


def _delay_chunk_puts(node: SimNode) -> None:
    _delay_requests(node, ("chunk.put", "chunk.add", "chunk.puts", "chunk.relay"))


def _delay_requests(node: SimNode, kinds: tuple[str, ...]) -> None:
    assert node.transport is not None
    for kind, handler in list(node.transport.handlers.items()):
        if kind in kinds:
            node.transport.set_handler(kind, partial(_handle_request_after_delay, handler))


async def _handle_request_after_delay(
    handler: PeerRequestHandler, peer: str, payload: memoryview
) -> bytes | memoryview:
    await asyncio.sleep(_REQUEST_DELAY_S)
    return await handler(peer, payload)


async def _try_write_file(service: Service) -> bool:
    try:
        await service.uploads.put(CommitFile(_FILE_PATH, 0), UploadBody(_CHUNK_DATA, len(_CHUNK_DATA)), WriteOptions())
    except RaftfsError:
        return False
    return True


async def _remove_file(service: Service) -> None:
    await service.proposer.propose(SetSettings({"history_age_s": 0}))
    await service.proposer.propose(Remove(_FILE_PATH))


async def _push_chunk(service: Service) -> PushResult:
    """Start an upload by pushing its chunk to a write quorum."""
    return await service.chunk_sender.send({_DIGEST: _CHUNK_DATA}, WriteOptions())


async def _commit_upload(pushed: PushResult, service: Service) -> None:
    """Commit the upload whose chunk ``_push_chunk`` has sent, so that the Raft log refers to the chunk."""
    upload = (await service.proposer.propose(UploadBegin(_FILE_PATH, 10_000))).upload
    assert upload is not None
    chunk = UploadChunk(upload.id, 0, ChunkRef(_DIGEST, len(_CHUNK_DATA)))
    await service.chunk_sender.propose(chunk, pushed, WriteOptions())
    await service.proposer.propose(CommitFile(_FILE_PATH, len(_CHUNK_DATA), upload=upload.id))


class _ManualGarbageCollector:
    """Takes over a node's garbage collector, so that it collects chunks only when ``collect`` is called."""

    def __init__(self, node: SimNode) -> None:
        self._node, self._collector = node, node.service.collector
        self._store = self._collector._store
        self._pause()

    def _pause(self) -> None:
        override(
            self._collector, _store=OverridingProxy(self._store, collect=lambda *_: GarbageCollectionReport(0, 0, 0))
        )

    async def collect(self) -> None:
        async def round_(service: Service) -> None:
            self._collector._store = self._store
            await service.collector.run_round()
            self._pause()

        await self._node.call(round_)
