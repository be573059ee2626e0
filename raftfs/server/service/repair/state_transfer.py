"""State snapshots: a member that needs log entries that the leader has deleted fetches a copy of the leader's database.

``state_snapshot_source`` provides the snapshot, ``state_snapshot_download`` stores its pieces, and
``state_snapshot_installation`` replaces the state and the log with it at the node's next start. Meanwhile,
``log_retention`` keeps the entries that follow it. A transfer resumes after a lost connection, a restart of this node
or a change of leader.
"""

import asyncio
import logging
import shutil
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from raftfs import limits
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import CorruptData, DataTooNew, NotFound, RaftfsError, Unavailable
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.pack_eviction import PackEvictor
from raftfs.server.service.repair.log_retention import LogRetention
from raftfs.server.service.repair.state_snapshot_download import StateSnapshotDownload
from raftfs.server.service.repair.state_snapshot_protocol import ACCEPTS_NOT_READY, PieceRequest, StateSnapshotInfo

log = logging.getLogger(__name__)

SNAPSHOT_COPY_S_MAX: Final = 600.0
SNAPSHOT_PROGRESS_S: Final = 10.0  # how often a member logs the progress of a state transfer

_PIECES_PER_STEP: Final = 16  # checked on disk in one call, which a stopping node has to wait for
_decode_snapshot_info = msgspec.msgpack.Decoder(StateSnapshotInfo).decode


class StateSnapshotFetcher:
    """Fetches a state snapshot from the leader when this member's log lags too far or its state is corrupt."""

    def __init__(self, context: ServiceContext, retention: LogRetention) -> None:
        self._directory, self._space = context.config.data_dir / "snapshot", context.space
        self._consensus, self._transport = context.consensus, context.transport
        self._writers = context.writers
        self._background = context.background
        self._me = context.config.id
        self._clock = context.clock
        self._retention = retention
        self._task: asyncio.Task[None] | None = None
        self._eviction, self._lacked_space = PackEvictor(context), False
        # Whether the snapshot replaces a corrupt state, and the lowest applied index that it may have.
        self._replaces_corrupt_state, self._min_index = False, 0
        self._replacement_lock, self._source_member = asyncio.Lock(), ""  # set once the snapshot has arrived
        self._attempt_lock = asyncio.Lock()  # guards changes to the download and its files
        self._download = StateSnapshotDownload.load(self._directory)
        self._last_progress_s = self._clock.monotonic()  # of the download
        self._failing_since_s: float | None = None  # since when its source has been unreachable
        self._awaited_source: str | None = None  # the member that is creating a snapshot for this node
        # Set when a snapshot is waiting to be installed, or ``format_error`` is set.
        self.restart_needed = asyncio.Event()
        self.format_error: DataTooNew | None = None
        """Set if the cluster has upgraded to a data format that this release does not support. The node must stop."""

    def __repr__(self) -> str:
        return f"<StateSnapshotFetcher{', ready' if self.restart_needed.is_set() else ''}>"

    def describe_progress(self) -> str | None:
        """Return the progress of the transfer as text for users, or None if there is none."""
        if self._awaited_source is not None:
            return f"waiting for {self._awaited_source} to create it"
        if (download := self._download) is None:
            return None
        received, size = download.received_bytes, download.info.size
        percent = 100 * received // max(size, 1)
        return f"{received / 2**20:.0f} of {size / 2**20:.0f} MiB ({percent} %) received from {download.source}"

    def start_catch_up(self, leader: str) -> None:
        """Fetch a snapshot in the background, because the leader has deleted log entries that this node needs."""
        if not (self.restart_needed.is_set() or self._replaces_corrupt_state) and (
            self._task is None or self._task.done()
        ):
            self._task = self._background.spawn(self._fetch_and_request_restart(leader), "snapshot")

    async def run_round(self) -> None:
        """Fetch a snapshot if this follower's disk is too full to apply the log and the leader's state is small enough
        to restore its reserve of free space. Delete an abandoned download."""
        if self._is_download_abandoned():
            async with self._attempt_lock:
                await self._discard_download()
        leader = self._consensus.leader_id
        is_stuck = self._space.is_reserve_exhausted and not self._consensus.is_leader
        if is_stuck and leader is not None and await self._eviction.would_eviction_help(leader):
            self.start_catch_up(leader)

    def _is_download_abandoned(self) -> bool:
        """Return True if the download will not resume, usually because a new leader had a longer log."""
        if self._download is None or self._attempt_lock.locked() or self.restart_needed.is_set():
            return False
        if self._source_member:  # it is complete, and the caller is about to request the restart
            return False
        is_idle = self._clock.monotonic() - self._last_progress_s > limits.SNAPSHOT_RESUME_S_MAX
        is_overtaken = not self._replaces_corrupt_state and self._consensus.applied_index >= self._download.info.index
        return is_idle or is_overtaken

    async def fetch_replacement_state(self, sources: Callable[[], Awaitable[list[str]]]) -> str:
        """Fetch a snapshot from the leader to replace the corrupt local state, keeping the intact log. Return the
        member that sent it; the caller then sets ``restart_needed``. Concurrent calls share one snapshot. If this node
        is the leader, it first transfers the leadership, as soon as ``sources`` returns a voter."""
        async with self._replacement_lock:
            if not self._source_member:
                self._source_member = await self._fetch_until_success(sources)
            return self._source_member

    async def _fetch_until_success(self, sources: Callable[[], Awaitable[list[str]]]) -> str:
        self._replaces_corrupt_state = True
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        consensus = self._consensus
        self._min_index = consensus.status().applied_index
        # The snapshot may be older than the end of this log, whose entries are then applied to it again.
        self._retention.retain_for_own_state(self._min_index)
        while True:
            if consensus.is_leader and await sources():
                await consensus.leadership.transfer_leadership(timeout_s=limits.SPACE_HAND_OVER_S_MAX)
            leader = consensus.leader_id
            if leader is not None and not consensus.is_leader and await self._try_fetch_snapshot(leader):
                return leader if self._download is None else self._download.source
            await asyncio.sleep(limits.SNAPSHOT_RETRY_S)

    async def _fetch_and_request_restart(self, leader: str) -> None:
        """Fetch a snapshot that is newer than the local state, and request a restart to install it."""
        self._min_index = self._consensus.status().applied_index + 1
        if await self._try_fetch_snapshot(leader):
            self.restart_needed.set()
        elif self._eviction.has_evicted:
            self._background.spawn(self._replace_state_after_eviction(), "snapshot")

    async def _replace_state_after_eviction(self) -> None:
        """Fetch a snapshot from any leader, then request a restart: without its evicted packs, the state is useless."""

        async def other_voters() -> list[str]:
            return sorted(self._consensus.configuration.voters - {self._consensus.leader_id})

        await self.fetch_replacement_state(other_voters)
        self.restart_needed.set()

    async def _try_fetch_snapshot(self, leader: str) -> bool:
        """Fetch a snapshot and mark it as ready, or set ``format_error``. Return False if the attempt failed. The
        leader then reports again that this node lags, which triggers the next attempt."""
        async with self._attempt_lock:
            try:
                if self._download is not None and self._download.info.index < self._min_index:
                    await self._discard_download()
                if self._download is None:
                    await self._begin_download(leader)
                if self._download is not None:
                    await self._complete_download(self._download)
                    return True
            except DataTooNew as error:
                self.format_error = error
                return True
            except (RaftfsError, OSError, *UNDECODABLE) as error:
                await self._handle_failure(error, leader)
        await asyncio.sleep(limits.SNAPSHOT_RETRY_S)
        return False

    async def _handle_failure(self, error: Exception, leader: str) -> None:
        download = self._download
        source = leader if download is None else download.source
        if download is not None and isinstance(error, Unavailable) and self._should_wait_for_source(download, leader):
            log.warning("the transfer of the state snapshot from %s was interrupted and will resume: %s", source, error)
            return
        await self._discard_download()
        log.warning("could not fetch a state snapshot from %s: %s", source, error)

    def _should_wait_for_source(self, download: StateSnapshotDownload, leader: str) -> bool:
        """Return True if an unreachable source is worth waiting for. A former leader may be gone for good, so this
        waits only in proportion to what starting over would lose."""
        now_s = self._clock.monotonic()
        if self._failing_since_s is None:
            self._failing_since_s = now_s
        pieces = download.received_bytes // limits.SNAPSHOT_PIECE_BYTES
        patience_s = min(pieces * limits.SNAPSHOT_RETRY_S, limits.SNAPSHOT_IDLE_S_MAX)
        return download.source == leader or now_s - self._failing_since_s < patience_s

    async def _discard_download(self) -> None:
        self._download = None
        await self._run_to_completion(partial(shutil.rmtree, self._directory, ignore_errors=True))

    async def _begin_download(self, leader: str) -> None:
        """Set ``_download`` to a new snapshot from the leader, unless that would not fit or is too old."""
        if self._lacked_space and not await self._eviction.may_state_snapshot_fit(leader):
            return  # spare the leader useless work
        info = await self._wait_for_snapshot_info(leader)
        if info.index < self._min_index:
            return
        log.info("fetching a state snapshot of %d bytes at index %d from %s", info.size, info.index, leader)
        self._lacked_space = info.size > self._space.free_bytes
        if self._lacked_space:
            await self._eviction.evict_packs(leader, info.size)
        download = StateSnapshotDownload(self._directory, leader, info)
        # After an eviction, the log entries that this member lacks would otherwise take the space.
        await self._write(partial(download.create_files, preallocate=self._eviction.has_evicted))
        self._download = download
        self._note_progress()

    async def _wait_for_snapshot_info(self, leader: str) -> StateSnapshotInfo:
        self._awaited_source = leader
        try:
            while True:
                response = await self._transport.request(
                    leader, "snapshot.open", ACCEPTS_NOT_READY, timeout_s=SNAPSHOT_COPY_S_MAX
                )
                if (info := _decode_snapshot_info(response)).number:
                    return info
                log.info("%s is still creating a state snapshot for this node", leader)
        finally:
            self._awaited_source = None

    async def _complete_download(self, download: StateSnapshotDownload) -> None:
        # First, or the entries after the snapshot could be compacted while it is being transferred.
        await self._require_log_retention(download.info.index)
        while await self._run_to_completion(partial(download.skip_stored_pieces, _PIECES_PER_STEP)):
            pass
        if download.received_bytes:
            log.info("resuming the transfer of the state snapshot: %s", self.describe_progress())
        reported_s = self._clock.monotonic()
        while download.received_bytes < download.info.size:
            if self._clock.monotonic() - reported_s >= SNAPSHOT_PROGRESS_S:
                reported_s = self._clock.monotonic()
                log.info("fetching a state snapshot: %s", self.describe_progress())
                await self._require_log_retention(download.info.index)
            try:
                await self._fetch_next_piece(download)
            except CorruptData as error:  # if it fails again, the source's disk is at fault rather than the network
                log.warning("%s; fetching it again", error.detail)
                await self._fetch_next_piece(download)
            self._note_progress()
        # Only a complete and verified download may be marked, because the next start replaces the state with it.
        await self._write(partial(download.mark_ready, renews=self._renews_state))

    async def _fetch_next_piece(self, download: StateSnapshotDownload) -> None:
        request = PieceRequest(download.info.number, download.received_bytes, download.info.digest)
        piece = await self._transport.request(
            download.source, "snapshot.read", msgspec.msgpack.encode(request), timeout_s=limits.SNAPSHOT_IDLE_S_MAX
        )
        await self._write(partial(download.append, piece))

    async def _write(self, step: Callable[[], None]) -> None:
        # On a full disk the snapshot may use the reserve: it replaces the old state, and the node needs it.
        await self._run_to_completion(partial(self._space.retry_with_reserve, step))

    async def _run_to_completion[T](self, step: Callable[[], T]) -> T:
        """Run ``step`` in a thread. Wait for it even if cancelled, or it could change the next download's files."""
        running = self._background.spawn(self._writers.run(step), "snapshot files")
        try:
            return await asyncio.shield(running)
        finally:
            await asyncio.wait([running])

    def _note_progress(self) -> None:
        self._last_progress_s = self._clock.monotonic()
        self._failing_since_s = None

    @property
    def _renews_state(self) -> bool:
        return self._replaces_corrupt_state or self._eviction.has_evicted

    async def _require_log_retention(self, index: int) -> None:
        """Ask all voters to retain their logs from ``index`` on. Raise NotFound if it is too late for the leader's."""
        if self._renews_state:
            return  # this node needs the snapshot in any case, and its own log may continue it
        voters = sorted(self._consensus.configuration.voters - {self._me})
        has_entries = await asyncio.gather(*(self._request_log_retention(voter, index) for voter in voters))
        leader = self._consensus.leader_id
        if leader in voters and not has_entries[voters.index(leader)]:
            raise NotFound(f"it is outdated, because the leader {leader} has deleted the log entries that follow it")

    async def _request_log_retention(self, member: str, index: int) -> bool:
        """Return False if the member reports that it has already deleted entries after ``index``."""
        with suppress(RaftfsError, *UNDECODABLE):  # it is down
            payload = msgspec.msgpack.encode(index)
            response = await self._transport.request(member, "snapshot.retain", payload, timeout_s=limits.STATUS_S_MAX)
            return msgspec.msgpack.decode(response, type=bool)
        return True
