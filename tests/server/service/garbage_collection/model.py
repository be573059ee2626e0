"""Random histories of one node's chunks, with an oracle for what its garbage collector may delete and must delete.

The state machine, the chunk store and the collector are real. An unfinished upload stands for any reference.
"""

import math
import os
import random
from collections.abc import Callable
from typing import NamedTuple

from raftfs.server.chunks import FOLDERS, ChunkStore, hash_chunk
from raftfs.server.chunks.garbage_queue import GarbageQueue
from raftfs.server.service import WriteOptions
from raftfs.server.service.garbage_collection.collector import GarbageCollector
from raftfs.server.service.garbage_collection.saved_queue import load_queue, save_queue
from raftfs.server.state.commands import ChunkRef, Erase, UploadAbort, UploadChunk
from raftfs.server.state.erasure.batches import load_erasure_log_indexes
from raftfs.server.state.storage.released_chunks import ReleasedChunks
from tests.support.three_services import GRACE_S, FakeCluster

CONTENTS = {hash_chunk(data): data for data in (b"%d" % number for number in range(5))}
QUEUE_CAPACITY = 3  # so that the queue sometimes overflows


class Violation(AssertionError):
    """The collector has deleted too much or too little. The message names the rule."""


class Seal(NamedTuple):
    log_index: int
    garbage: set[bytes]  # unreferenced at the seal, and neither stored nor referenced since


class History:
    """``plant`` is called whenever the node starts, before it loads its queue."""

    def __init__(self, single: FakeCluster, seed: int, plant: Callable[[History], None] = lambda _: None) -> None:
        self._single = single
        self._service = single.leader
        self._data_dir = single.folder / "n1"
        self._rng = random.Random(seed)
        self._plant = plant
        self._uploads: dict[bytes, int] = {}  # referenced chunk → the upload that references it
        self._needed_s: dict[bytes, float] = {}  # when a chunk was last stored or released
        self._pinned: set[bytes] = set()
        self._undecided: set[bytes] = set()
        self._seals: list[Seal] = []
        self.deletions = 0
        self._service.cluster.undecided_chunks = lambda: tuple(self._undecided)
        self._start()

    def _start(self) -> None:
        clock = self._single.clock.monotonic
        self.machine = self._single.machines["n1"]
        self.machine.space.take_released_chunks()  # they were only in memory
        self._pinned.clear()
        self.store = ChunkStore(self._data_dir / "chunks", clock=clock)
        self.store.garbage = GarbageQueue(clock, range(FOLDERS), QUEUE_CAPACITY)
        self.collector = GarbageCollector(self._service.context, self.store, self._service.cluster)
        self._plant(self)
        load_queue(self._data_dir, self.store, self.machine)

    async def run(self, steps: int) -> None:
        weights = {
            self._put: 12,
            self._reference: 10,
            self._release: 8,
            self._toggle_pin: 3,
            self._toggle_proposal: 3,
            self._collect: 20,
            self._seal: 3,
            self._restart: 3,
            self._crash: 1,
            self._install_snapshot: 1,
            self._restore_file: 1,
            self._release_beyond_capacity: 1,
            self._settle: 3,
            self._reference_briefly: 5,
            self._put_during_grace: 3,
        }
        for step in self._rng.choices(list(weights), list(weights.values()), k=steps):
            await step(self._rng.choice(list(CONTENTS)))

    def _stored(self) -> set[bytes]:
        return set(filter(self.store.has, CONTENTS))

    def _note_needed(self, digest: bytes) -> None:
        self._needed_s[digest] = self._single.clock.monotonic()
        for seal in self._seals:
            seal.garbage.discard(digest)

    async def _put(self, digest: bytes) -> None:
        self.store.put(digest, CONTENTS[digest])
        self._note_needed(digest)

    async def _put_during_grace(self, digest: bytes) -> None:
        await self._collect_after(0)
        self._single.clock.advance(GRACE_S * 0.6)
        await self._put(digest)
        await self._collect_after(GRACE_S * 0.6)

    async def _reference(self, digest: bytes) -> None:
        """Reference a chunk without storing it, as happens on a member that the write quorum did not need."""
        if digest not in self._uploads:
            upload = self._uploads[digest] = await self._service.uploads.start("/file", WriteOptions())
            await self._service.proposer.propose(UploadChunk(upload, 0, ChunkRef(digest, len(CONTENTS[digest]))))
            self._note_needed(digest)

    async def _release(self, digest: bytes) -> None:
        if digest in self._uploads:
            await self._service.proposer.propose(UploadAbort(self._uploads.pop(digest)))
            self._note_needed(digest)

    async def _reference_briefly(self, digest: bytes) -> None:
        """Reference and release a chunk between two rounds, in the middle of any grace period that it has."""
        await self._collect_after(0)
        self._single.clock.advance(GRACE_S * 0.6)
        await self._reference(digest)
        await self._release(digest)
        await self._collect_after(GRACE_S * 0.6)

    async def _release_beyond_capacity(self, digest: bytes) -> None:
        """A comparison finds the chunk. If it is still waiting from an earlier release, it gets no new grace period."""
        await self._collect(digest)
        if digest not in self.store.garbage.waiting_since(math.inf):
            self._single.machines["n1"]._db.released_chunks = ReleasedChunks(capacity=0)
            await self._release(digest)
            await self._collect(digest)

    async def _toggle_pin(self, digest: bytes) -> None:
        if digest in self._pinned:
            self.store.unpin(digest)
        else:
            self.store.pin(digest)
        self._pinned ^= {digest}

    async def _toggle_proposal(self, digest: bytes) -> None:
        self._undecided ^= {digest}

    async def _seal(self, _: bytes) -> None:
        await self._service.proposer.propose(Erase(seal=True))
        log_index = self._service.reader.run_query(load_erasure_log_indexes).sealed
        self._seals.append(Seal(log_index, self._stored() - self._uploads.keys()))

    async def _restart(self, _: bytes) -> None:
        save_queue(self._data_dir, self.store, self.machine)
        self._start()

    async def _crash(self, _: bytes) -> None:
        self._start()

    async def _install_snapshot(self, digest: bytes) -> None:
        """Change the state while the node is stopped."""
        save_queue(self._data_dir, self.store, self.machine)
        await self._release(digest)
        self._start()

    async def _restore_file(self, digest: bytes) -> None:
        """Add a chunk file while the node is stopped."""
        save_queue(self._data_dir, self.store, self.machine)
        path = self._single.chunk_file("n1", digest)
        path.write_bytes(CONTENTS[digest])
        later_ns = path.parent.stat().st_mtime_ns + 1  # the stop took less than a tick of the file system's clock
        os.utime(path.parent, ns=(later_ns, later_ns))
        self._note_needed(digest)
        self._start()

    async def _collect(self, _: bytes) -> None:
        await self._collect_after(GRACE_S * self._rng.choice([0.01, 0.3, 0.6, 1.1]))

    async def _collect_after(self, seconds: float) -> None:
        self._single.clock.advance(seconds)
        before = self._stored()
        await self.collector.run_round()
        after = self._stored()
        for digest in before - after:
            self._check_deletion(digest)
        for seal in self._seals:
            if seal.log_index <= self.collector.collected_index and seal.garbage & after:
                raise Violation("an erasure is reported too early")

    def _check_deletion(self, digest: bytes) -> None:
        self.deletions += 1
        if digest in self._uploads:
            raise Violation("a referenced chunk is deleted")
        if digest in self._pinned:
            raise Violation("a pinned chunk is deleted")
        if digest in self._undecided:
            raise Violation("the chunk of an undecided proposal is deleted")
        if self._single.clock.monotonic() - self._needed_s[digest] < GRACE_S:
            raise Violation("a chunk is deleted within its grace period")

    async def _settle(self, _: bytes) -> None:
        """Without further changes, all garbage must be deleted, and all erasures must finish."""
        self.store.unpin(*self._pinned)
        self._pinned.clear()
        self._undecided.clear()
        for _round in range(len(CONTENTS)):
            await self._collect_after(GRACE_S + 1)
        if self._stored() - self._uploads.keys():
            raise Violation("garbage is never deleted")
        if self._seals and self.collector.collected_index < self._seals[-1].log_index:
            raise Violation("an erasure never finishes")
        self._seals.clear()
