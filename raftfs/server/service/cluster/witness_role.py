"""The witness's background tasks: it reserves disk space for the log, measures the write rate, and transfers the
leadership to a data node, since a leader receives and serves most file data."""

import logging
import math
from collections import deque
from functools import partial
from typing import Final

from raftfs import limits
from raftfs.common.backoff import Backoff
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.cluster.successors import Handicap, Succession
from raftfs.server.service.context import ServiceContext
from raftfs.server.state import Reader, copy_size_upper_bound
from raftfs.server.state.reads.chunks import chunk_bytes_after_seq, last_chunk_seq

log = logging.getLogger(__name__)

WITNESS_RATE_WINDOW_S: Final = 3600.0  # the write rate is the average over this period
WITNESS_FIT_ROUNDS: Final = 3  # a data node gets the leadership once it has been fit to lead in this many rounds
WITNESS_BACKOFF_S_MIN: Final = 5.0  # between two leadership transfers; doubles while the leadership keeps returning
WITNESS_BACKOFF_S_MAX: Final = 300.0
WITNESS_BACKOFF_RESET_S: Final = 60.0  # the backoff starts over if no transfer was needed for this long after it ended


class WitnessRole:
    def __init__(self, context: ServiceContext, cluster: ClusterView, succession: Succession) -> None:
        self._succession = succession
        self._consensus, self._reader, self._space = context.consensus, context.reader, context.space
        self._chunk_space = context.chunk_space
        self._thread, self._clock, self._cluster = context.housekeeping, context.clock, cluster
        self._fit_rounds: dict[str, int] = {}  # data node → consecutive rounds in which it was fit to lead
        self._backoff = Backoff(WITNESS_BACKOFF_S_MIN, WITNESS_BACKOFF_S_MAX)
        self._next_transfer_s = -math.inf
        self._samples = deque[tuple[float, int]]()  # (monotonic time, total bytes of new chunks)
        self._sampled_seq: int | None = None
        self._space.get_snapshot_bytes = partial(copy_size_upper_bound, context.config.data_dir / "state.db")

    def __repr__(self) -> str:
        return f"<WitnessRole, fit to lead: {sorted(self._fit_rounds)}>"

    async def run_round(self) -> None:
        table = self._reader.placement()
        self._space.is_witness = table.witness == self._cluster.node_id
        self._chunk_space.is_witness = self._space.is_witness
        if not (self._space.is_witness and self._consensus.is_leader):
            self._fit_rounds = {}
            return
        await self._cluster.query_peer_statuses()
        fit = self._succession.choose(worst=Handicap.SLOW_DISK)
        self._fit_rounds = {name: self._fit_rounds.get(name, 0) + 1 for name in fit}
        steady = [name for name, rounds in self._fit_rounds.items() if rounds >= WITNESS_FIT_ROUNDS]
        if steady and self._clock.monotonic() >= self._next_transfer_s:
            await self._transfer_leadership(steady[0])

    async def _transfer_leadership(self, to: str) -> None:
        """Back off after every attempt: a data node may take the leadership and lose it for a reason that its status
        does not show."""
        now_s = self._clock.monotonic()
        if now_s >= self._next_transfer_s + WITNESS_BACKOFF_RESET_S:
            self._backoff.reset()
        self._next_transfer_s = now_s + self._backoff.advance()
        self._fit_rounds = {}
        log.info("this node is the witness: transferring the leadership to the data node %s", to)
        await self._consensus.leadership.transfer_leadership(timeout_s=limits.SPACE_HAND_OVER_S_MAX, to=to)

    async def measure_write_rate(self) -> None:
        """Update the average rate at which the state has gained chunks, on whichever members they are stored."""
        if not self._space.is_witness or self._consensus.leader_id is None:
            return
        # Without the barrier, catching up after a restart would look like a burst of writes.
        await self._consensus.barrier(timeout_s=limits.WITNESS_ROUND_S)
        self._sampled_seq, new_bytes = await self._thread.call(self._read_new_chunks)
        now_s, samples = self._clock.monotonic(), self._samples
        samples.append((now_s, samples[-1][1] + new_bytes if samples else 0))
        while len(samples) > 2 and now_s - samples[1][0] >= WITNESS_RATE_WINDOW_S:
            samples.popleft()
        if elapsed_s := now_s - samples[0][0]:
            self._cluster.write_bytes_per_s = math.ceil((samples[-1][1] - samples[0][1]) / elapsed_s)

    def _read_new_chunks(self, reader: Reader) -> tuple[int, int]:
        if self._sampled_seq is None:
            return reader.run_query(last_chunk_seq), 0
        return reader.run_query(chunk_bytes_after_seq, self._sampled_seq)
