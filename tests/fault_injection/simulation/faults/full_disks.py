"""A scenario in which small files fill the disks, and the operator deletes files and their history, as the manual says.

The capacity never grows, so all space must come from the deletions. Reads must work throughout, and deletions and
writes must work afterwards. The live bytes of a pack are several times the size of the reserve.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Final

from raftfs.errors import RaftfsError, StorageFull
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.service import Service
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import CommitFile, SetSettings
from raftfs.server.state.storage.pack_writer import PackSizeLimits
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.overrides import override
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.network import SimNetwork
from tests.fault_injection.simulation.environment.node import SimNode

_GUARANTEE_NAME: Final = "freeing space needs no space"
_FILE_SIZE_RANGE_BYTES: Final = (16_000, 32_000)
_FREE_BYTES: Final = 2 * 1024 * 1024
_SMALLEST_FREE_BYTES: Final = 1536 * 1024
_RESERVE_BYTES: Final = 256 * 1024
_PACK_SIZES: Final = PackSizeLimits(content_bytes_min=1, pack_bytes_max=2 * _FREE_BYTES)
_NEARLY_FULL_BYTES: Final = 256 * 1024
_WRITE_INTERVAL_S: Final = 0.6  # once the disks are nearly full: the leader learns of full disks only once a second
_ATTEMPT_TIMEOUT_S: Final = 2.0
_LIVENESS_TIMEOUT_S: Final = 60.0


class FullDiskScenario:
    """Fills the disks of a healthy cluster, deletes files, and raises ``Violation`` unless the cluster recovers."""

    def __init__(
        self,
        loop: SimLoop,
        nodes: dict[str, SimNode],
        network: SimNetwork,
        rng: random.Random,
        trace: Callable[..., None],
    ) -> None:
        self._loop, self._nodes, self._network = loop, [*nodes.values()], network
        self._rng, self._trace = rng, trace
        self._files: dict[str, bytes] = {}

    async def run(self) -> None:
        if any(
            node.service.cluster.state_time_ahead_ms or not node.consensus.clocks.is_safe_for_expiry
            for node in self._nodes
        ):
            return  # after clock errors, history is deliberately retained for a while
        self._network.notify_senders_of_broken_links()
        self._network.in_flight_bytes_max = 2**30
        spared = self._rng.choice([None, *self._nodes]) if len(self._nodes) > 2 else None  # becomes the leader
        small = [node for node in self._nodes if node is not spared]
        # A member with an even smaller disk exhausts its reserve while the others continue.
        smallest = self._rng.choice(small) if spared is None and len(small) > 2 and self._rng.random() < 0.5 else None
        for node in small:
            node.limit_disk(_SMALLEST_FREE_BYTES if node is smallest else _FREE_BYTES, _RESERVE_BYTES, _PACK_SIZES)
        await self._fill_disks([node for node in small if node is not smallest])
        self._loop.event_counts["disks fill up"] += 1
        self._trace("disks are full", len(self._files))
        await self._verify_file_on_all_nodes(next(iter(self._files)))
        for number, path in enumerate([*self._files]):
            if number % 3:
                await self._remove(path)
        settings = SetSettings({"history_age_s": 0})
        await self._retry_on_leader(
            "changing the settings", lambda s: s.proposer.write(settings, self._write_options("settings"))
        )
        if self._rng.random() < 0.5:
            await self._crash_during_random_fsync(self._rng.choice(small))
        await self._wait_until_disks_have_space(small)
        await self._try_write_file("/after", accepts_full=False)
        await self._remove(next(iter(self._files)))
        for path in self._files:
            await self._verify_file_on_all_nodes(path)

    async def _fill_disks(self, small: list[SimNode]) -> None:
        while await self._try_write_file(f"/small{len(self._files)}", accepts_full=True):
            if min(node.machine.disk.free_bytes() for node in small) < _NEARLY_FULL_BYTES:
                await asyncio.sleep(_WRITE_INTERVAL_S)

    async def _crash_during_random_fsync(self, node: SimNode) -> None:
        await asyncio.sleep(self._rng.uniform(0.0, 2.0))
        self._loop.event_counts["disks fill up: power lost meanwhile"] += 1
        node.machine.disk.syncs_until_crash = self._rng.randrange(40)
        await asyncio.sleep(2.0)
        node.machine.disk.syncs_until_crash = None
        node.ensure_started()

    async def _wait_until_disks_have_space(self, small: list[SimNode]) -> None:
        deadline_s = self._loop.now_s + _LIVENESS_TIMEOUT_S
        while full := [node.name for node in small if not node.up or node.service.context.space.full]:
            if self._loop.now_s > deadline_s:
                raise Violation(
                    _GUARANTEE_NAME, f"the disks of {full} are still full after two thirds of the files were deleted"
                )
            await self._retry_on_leader("a read", lambda service: _read_file(service, next(iter(self._files))))
            await asyncio.sleep(0.5)

    def _write_options(self, key: str) -> WriteOptions:
        return WriteOptions(key=f"operator {key}", timeout_s=_ATTEMPT_TIMEOUT_S)

    async def _try_write_file(self, path: str, *, accepts_full: bool) -> bool:
        """Write a file and return True. With ``accepts_full``, return False instead of raising ``StorageFull``."""
        data = self._rng.randbytes(self._rng.randint(*_FILE_SIZE_RANGE_BYTES) // 2).hex().encode()

        async def put(service: Service) -> bool:
            try:
                await service.uploads.put(
                    CommitFile(path, 0), UploadBody(data, len(data)), self._write_options(f"put {path}")
                )
            except StorageFull:
                if not accepts_full:
                    raise
                return False
            return True

        if is_written := await self._retry_on_leader("a write", put):
            self._files[path] = data
        return is_written

    async def _remove(self, path: str) -> None:
        write = self._write_options(f"remove {path}")
        await self._retry_on_leader(
            "a deletion", lambda s: s.files.remove(path, kind="file", recursive=False, if_match=None, write=write)
        )
        del self._files[path]

    async def _verify_file_on_all_nodes(self, path: str) -> None:
        """Read and verify a file on every member. For a member that is down or full, read on the leader instead: a
        member that needs a state snapshot cannot catch up until the leader has free space."""
        for node in self._nodes:
            if node.up and not node.service.context.space.full:
                pick = lambda node=node: node  # noqa: E731
                found = await self._retry_on_chosen_node(f"a read on {node.name}", pick, lambda s: _read_file(s, path))
            else:
                found = await self._retry_on_leader("a read", lambda service: _read_file(service, path))
            if found != self._files[path]:
                raise Violation("durability", f"{path} has other bytes after the disks were full")

    async def _retry_on_leader[T](self, what: str, work: Callable[[Service], Awaitable[T]]) -> T:
        return await self._retry_on_chosen_node(
            what, lambda: next((node for node in self._nodes if node.up and node.consensus.is_leader), None), work
        )

    async def _retry_on_chosen_node[T](
        self, what: str, choose: Callable[[], SimNode | None], work: Callable[[Service], Awaitable[T]]
    ) -> T:
        async def attempt(service: Service) -> T:
            return await work(service)

        deadline_s, reason = self._loop.now_s + _LIVENESS_TIMEOUT_S, "there is no leader"
        while self._loop.now_s < deadline_s:
            if (node := choose()) is not None:
                try:
                    result: T = await node.call(attempt)
                    return result
                except (RaftfsError, ConnectionError) as error:
                    reason = f"{node.name}: {error}"
            await asyncio.sleep(0.2)
        raise Violation(_GUARANTEE_NAME, f"{what} failed for {_LIVENESS_TIMEOUT_S:g} s: {reason}")


async def _read_file(service: Service, path: str) -> bytes:
    file = await service.files.open(path, ReadOptions(timeout_s=_ATTEMPT_TIMEOUT_S))
    return b"".join([piece async for piece in file.read(0, file.stat.size)])


def skip_truncation_during_repack(machine: StateMachine) -> None:
    """Planted bug: repacking frees no space until all live bytes of a pack have been copied."""
    override(machine._packs, truncate=lambda _number, _size: None)


def reclaim_only_as_leader(service: Service) -> None:
    """Planted bug: a follower does not reclaim space when its own disk is full."""
    reclaim = service.reclaimer.run_round

    async def as_leader() -> None:
        if service.cluster.is_leader:
            await reclaim()

    override(service.reclaimer, run_round=as_leader)
