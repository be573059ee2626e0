"""Local reads: the gateway serves HEAD and GET from the files of a node on its machine (docs/design/local-reads.md).

This module collects reads, gets a read barrier for each batch, and reports to the cluster. ``ReplicaReader`` reads.
"""

import asyncio
import logging
import math
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Collection
from contextlib import aclosing, suppress
from functools import partial
from typing import Final, Literal, TypeAlias

import msgspec

from raftfs import limits
from raftfs.client.gateway_client import GatewayClient
from raftfs.common.contexts import fresh_context
from raftfs.common.limit_waits import waits_at
from raftfs.common.net.file_parts import LocalPart
from raftfs.common.protocol.local_reads import (
    BARRIER_TARGET,
    FallbackReason,
    LocalResponse,
    LocalStream,
    ReplicaReader,
    ReplicaUnusable,
)
from raftfs.common.workers import worker_count
from raftfs.errors import ChunkUnavailable, RaftfsError

log = logging.getLogger(__name__)

LOCAL_READ_CHANGED_BATCHES_MAX: Final = 8  # in a row with a new state, before a single worker pauses short local reads
LOCAL_READS_PER_BARRIER_MAX: Final = 256  # a gateway looks them up without yielding to its event loop
LOCAL_READ_DOWNLOADS_MAX: Final = 1024  # different versions that one gateway process downloads locally at once
LOCAL_READ_PAUSE_S: Final = 1.0  # reads go to the leader for this long after a barrier has failed
LOCAL_READ_WARNING_S: Final = 60.0  # between two log messages about that
LOCAL_READ_HEARTBEAT_S: Final = 1.0  # between a busy gateway's reports; much shorter than HOLD_GRACE_S
LOCAL_READ_IDLE_S: Final = 10.0  # a gateway closes the node's database after this time without a read

_BARRIER_S_MAX: Final = 3.0  # long, because giving up on a busy node would send all reads through it
_CROWD_READS_MIN: Final = 64  # that wait for one barrier
ResultCallback: TypeAlias = Callable[[LocalResponse | None], None]
"""Receives the response to a read, or None if the read must be sent to the leader."""


class _Download(msgspec.Struct, frozen=True):
    path: str
    revision: int
    key: str


class _Read(msgspec.Struct):
    """A ``LocalRead``."""

    owner: LocalReads
    client: GatewayClient
    key: str
    leader_url: str
    path: str
    is_head: bool
    byte_range: str | None
    on_result: ResultCallback

    def respond(self, response: LocalResponse) -> None:
        self.owner.on_response(self, response)

    def fall_back(self, reason: FallbackReason) -> None:
        self.owner.on_fallback(self, reason)


class LocalReads:
    """The local reads of one gateway process. ``store`` is a client with the gateway's own token."""

    def __init__(self, replica: ReplicaReader, store: GatewayClient) -> None:
        self._replica = replica
        self._store = store
        self._loop = asyncio.get_running_loop()
        self._queued: list[_Read] = []  # Invariant: no barrier that was already sent is used for these.
        self._waits = waits_at("local_read_batch")
        self._server: asyncio.Task[None] | None = None  # serves ``_queued``
        self._reporter: asyncio.Task[None] | None = None
        self._is_closed = False
        self._member_url: str | None = None
        self._served_s = -math.inf  # when the database was last used
        self._paused_until_s = -math.inf
        self._changed_batches = 0  # in a row that found a new state
        self.prefers_leader_until_s = -math.inf  # for short reads; see ``_track_changes``
        self._problem: ReplicaUnusable | None = None  # the reason for the pause, until a batch succeeds
        self._next_warning_s = -math.inf
        self._has_warned = False  # since the last success
        self._skipped_keys: set[str] = set()  # the node has declined them since the last heartbeat
        self._downloads = Counter[_Download]()
        self._renewal_due_s: dict[_Download, float] = {}  # of their holds
        self._download_started_s = -math.inf
        self._crowded_s = -math.inf
        self._results = Counter[str]()  # since the last heartbeat
        self._bytes = 0  # likewise

    def __repr__(self) -> str:
        return f"<LocalReads of {self._replica!r}, {len(self._queued)} waiting>"

    async def close(self) -> None:
        self._is_closed = True
        tasks = [task for task in (self._server, self._reporter) if task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._replica.close()

    @property
    def is_starting_downloads(self) -> bool:
        """True if long reads have just been served locally, so that the next reads are probably long too."""
        return self._problem is None and self._loop.time() - self._download_started_s < _BARRIER_S_MAX

    @property
    def is_crowded(self) -> bool:
        """True if so many reads have just waited at once that sending them all to the leader would overload it."""
        return self._problem is None and self._loop.time() - self._crowded_s < _BARRIER_S_MAX

    def try_start(
        self, client: GatewayClient, path: str, is_head: bool, byte_range: str | None, on_result: ResultCallback
    ) -> bool:
        """Start a read with the token of ``client``, or return False if it must be sent to the leader."""
        key = client.token_digest
        leader_url = client.cached_leader_url
        # After a pause, one batch finds out whether the node is back.
        if self._problem is not None and (self._server is not None or self._loop.time() < self._paused_until_s):
            self.count(self._problem.reason)
            return False
        if leader_url is None or key in self._skipped_keys:
            self.count("leader" if leader_url is None else "key")
            return False
        self._queued.append(_Read(self, client, key, leader_url, path, is_head, byte_range, on_result))
        if len(self._queued) >= _CROWD_READS_MIN:
            self._crowded_s = self._loop.time()
        if self._server is None:
            self._server = asyncio.create_task(self._serve_queued(), context=fresh_context())
            self._start_reporting()
        return True

    def count(self, result: FallbackReason | Literal["local"]) -> None:
        self._results[result] += 1
        self._start_reporting()

    def _start_reporting(self) -> None:
        if self._reporter is None and not self._is_closed:
            self._reporter = asyncio.create_task(self._report_until_idle(), context=fresh_context())

    async def _serve_queued(self) -> None:
        try:
            while self._queued:
                batch, keys = self._take_batch()
                left_behind = len(self._queued)
                self._waits.add_waiters(left_behind)
                try:
                    url = self._member_url or await self._find_member_url()
                    known_state = self._replica.barrier_query()
                    self._replica.serve(await self._request_barrier(url, keys), batch)
                except ReplicaUnusable as problem:
                    self._pause(problem, batch)
                except Exception as error:
                    log.exception("internal error in local reads")
                    self._replica.release_files()
                    self._pause(ReplicaUnusable("state", repr(error)), batch)
                else:
                    self._record_success()
                    self._track_changes(has_changed=self._replica.barrier_query() != known_state)
                finally:
                    self._waits.add_waiters(-left_behind)
        finally:
            self._server = None
            self._served_s = self._loop.time()

    def _take_batch(self) -> tuple[list[_Read], set[str]]:
        batch = []
        keys = set()
        for read in self._queued[:LOCAL_READS_PER_BARRIER_MAX]:
            batch.append(read)
            keys.add(read.key)
            if len(keys) == limits.LOCAL_READ_KEYS_MAX:
                break
        del self._queued[: len(batch)]
        return batch, keys

    async def _find_member_url(self) -> str:
        try:
            async with asyncio.timeout(_BARRIER_S_MAX):
                member = await self._replica.identify_member()
                self._member_url = await self._store.find_member_url(member.cluster_id, member.id)
        except TimeoutError:
            raise ReplicaUnusable("node", "timed out looking for the node") from None
        if self._member_url is None:
            detail = f"{member.id} of cluster {member.cluster_id} is not a member that this gateway can reach"
            raise ReplicaUnusable("node", detail)
        return self._member_url

    async def _request_barrier(self, url: str, keys: Collection[str]) -> bytes:
        target = f"{BARRIER_TARGET}?keys={'.'.join(keys)}&{self._replica.barrier_query()}"
        try:
            return await self._store.get_from_member(url, target, _BARRIER_S_MAX)
        except RaftfsError as error:
            raise ReplicaUnusable("node", error.detail) from None

    def _pause(self, problem: ReplicaUnusable, batch: list[_Read]) -> None:
        now_s = self._loop.time()
        self._problem = problem.with_traceback(None)
        self._paused_until_s = now_s + LOCAL_READ_PAUSE_S
        self._member_url = None  # the member may have moved, or have been replaced
        if now_s >= self._next_warning_s:
            log.warning("local reads are paused, and reads go to the leader: %s", problem)
            self._next_warning_s = now_s + LOCAL_READ_WARNING_S
            self._has_warned = True
        waiting, self._queued = self._queued, []
        for read in (*batch, *waiting):
            read.fall_back(problem.reason)

    def _record_success(self) -> None:
        self._problem = None
        if self._has_warned:
            log.info("local reads have resumed")
            self._has_warned = False

    def _track_changes(self, *, has_changed: bool) -> None:
        """Each change empties SQLite's cache, and makes a follower apply entries early. That costs more CPU time than
        short local reads save, and pays only if there are cores for several workers."""
        self._changed_batches = self._changed_batches + 1 if has_changed else 0
        if self._changed_batches >= LOCAL_READ_CHANGED_BATCHES_MAX and worker_count() == 1:
            self.prefers_leader_until_s = self._loop.time() + LOCAL_READ_PAUSE_S

    def on_response(self, read: _Read, response: LocalResponse) -> None:
        if response.stream is not None and response.entry is not None:
            download = _Download(read.path, response.entry.read_revision, read.key)
            if len(self._downloads) >= LOCAL_READ_DOWNLOADS_MAX:
                self.on_fallback(read, "unsupported")
                return
            self._download_started_s = self._loop.time()
            response = msgspec.structs.replace(response, stream=partial(self._download, response.stream, download))
        else:
            self.count("local")
            self._bytes += response.length
        read.on_result(response)

    def on_fallback(self, read: _Read, reason: FallbackReason) -> None:
        self.count(reason)
        if reason == "key":
            self._skipped_keys.add(read.key)
        elif reason == "leader":
            read.client.refresh_leader_soon()
        read.on_result(None)

    async def _download(
        self, stream: LocalStream, download: _Download, zero_copy: bool
    ) -> AsyncGenerator[bytes | LocalPart]:
        """Count a download, and have the heartbeats protect its version from pruning while it lasts."""
        result: Literal["local", "chunk"] = "local"
        self._downloads[download] += 1
        try:
            async with aclosing(stream(zero_copy)) as pieces:
                async for piece in pieces:
                    yield piece
                    self._bytes += len(piece) if isinstance(piece, bytes) else piece.sent_bytes
        except ChunkUnavailable:
            result = "chunk"
            raise
        finally:
            self.count(result)
            self._downloads[download] -= 1
            if not self._downloads[download]:
                del self._downloads[download]
                self._renewal_due_s.pop(download, None)

    async def _report_until_idle(self) -> None:
        """Send heartbeats, and close an unused database, so that no deleted file or erased data stays in use."""
        while True:
            await asyncio.sleep(LOCAL_READ_HEARTBEAT_S)
            self._skipped_keys.clear()
            if self._results or self._downloads:
                await self._send_heartbeat()
            if self._server is None and self._loop.time() - self._served_s >= LOCAL_READ_IDLE_S:
                self._replica.release_files()
                if not (self._results or self._downloads):
                    self._reporter = None
                    return

    async def _send_heartbeat(self) -> None:
        results, self._results = self._results, Counter()
        size, self._bytes = self._bytes, 0
        with suppress(RaftfsError):  # the cluster is down; the counts are lost
            await self._store.report_local_reads(results, size)
            await self._renew_holds()

    async def _renew_holds(self) -> None:
        for download in list(self._downloads):
            now_s = self._loop.time()
            if download in self._downloads and self._renewal_due_s.get(download, now_s) <= now_s:
                self._renewal_due_s[download] = now_s + limits.OPEN_FILE_RENEWAL_S
                await self._store.hold_local_download(download.path, download.revision, download.key)
