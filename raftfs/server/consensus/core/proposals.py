"""Proposals: commands that wait for the log or for their results. They are batched into entries, and each one is
answered exactly once.

Commands that arrive while entries are in flight go into the next entry together (group commit). An entry is identified
by its index and term. When the entry at that index is applied with that term, the results of its commands are the
answers. When an entry with another term is applied there, that of another leader has replaced it, and its commands were
certainly not applied. A proposal whose entry is not applied by the deadline has an unknown outcome.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from itertools import chain
from typing import Any, Final

import msgspec

from raftfs import limits
from raftfs.errors import NotLeader, Outcome, Overloaded, RaftfsError, Unavailable, UnknownOutcome
from raftfs.net.overload import Backlog
from raftfs.server.consensus.log.entries import encode_batch

_DEADLINE_PAUSE_S: Final = 0.01  # between two looks for proposals that are past their deadlines


class _Proposal(msgspec.Struct, eq=False):
    """A command that waits for its result. ``future`` gets the result; ``since_s``: when it came, and ``ends_s``: its
    deadline, both by the clock of the event loop; ``proposed``: the command is in the log."""

    command: bytes
    future: asyncio.Future[Any]
    since_s: float
    ends_s: float
    proposed: bool = False


class Proposals:
    """The proposals of this node. ``append(data)`` appends an entry to the log and returns its (index, term); it
    returns None if this node does not lead."""

    def __init__(self, append: Callable[[bytes], tuple[int, int] | None]) -> None:
        self._append = append
        self._waiting: deque[_Proposal] = deque()  # not in the log yet
        self._waiting_bytes = 0  # the sum of their commands' sizes
        # index → (term, proposals of that entry). An index has several entries if this node led, lost the leadership
        # and led again: only when the index is applied is it known which of them is in the log.
        self._open: dict[int, list[tuple[int, list[_Proposal]]]] = {}
        self._open_count = 0  # number of proposals in ``_open``
        self._backlog = Backlog()
        self._loop: asyncio.AbstractEventLoop | None = None  # set by the first proposal
        # Wakes ``_end_late`` at the first deadline. Most writes are answered long before theirs, so a timer for each
        # would cost them much.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_s = float("inf")

    def __repr__(self) -> str:
        return f"<Proposals, {len(self._waiting)} waiting, {self._open_count} in the log>"

    @property
    def has_waiting(self) -> bool:
        """True if there are proposals that are not in the log yet."""
        return bool(self._waiting)

    async def submit(self, command: bytes, wake: Callable[[], None], *, timeout_s: float) -> Any:
        """Propose a command, wait until it is applied, and return its result. ``wake`` is called once the command
        waits; it must lead to a call of ``append_waiting``.

        Raises Overloaded, NotLeader or Unavailable if the command was not applied, UnknownOutcome if that is not known.
        """
        return await self.begin(command, wake, timeout_s=timeout_s)

    def begin(self, command: bytes, wake: Callable[[], None], *, timeout_s: float) -> asyncio.Future[Any]:
        """Do the same as ``submit``, for a caller without a task: return a future for the result. Raises Overloaded."""
        if (loop := self._loop) is None:
            loop = self._loop = asyncio.get_running_loop()  # costs a system call, as Python asks for the process id
        now_s = loop.time()
        if (
            len(self._waiting) + self._open_count >= limits.PROPOSALS_WAITING_MAX
            or self._waiting_bytes + len(command) > limits.PROPOSALS_WAITING_BYTES_MAX
            or (self._open_count and self._backlog.is_too_long(timeout_s, now_s))
        ):
            raise Overloaded(
                "too many writes are queued; try again later",
                outcome="not_applied",
                retry_after_s=limits.BACKLOG_S_MIN,
            )
        future, ends_s = loop.create_future(), now_s + timeout_s
        self._waiting.append(_Proposal(command, future, now_s, ends_s))
        self._waiting_bytes += len(command)
        if ends_s < self._timer_due_s:
            self._wake_at(ends_s)
        wake()
        return future

    async def submit_alone(
        self, place: Callable[[], tuple[int, int] | None], wake: Callable[[], None], *, timeout_s: float
    ) -> None:
        """Let ``place`` append an entry of its own to the log, and wait until that entry is applied. ``place`` returns
        the same as ``append``.

        Raises the errors of ``place``, NotLeader, Unavailable (another leader's entry replaced it) or UnknownOutcome.
        """
        placed = place()
        if placed is None:
            raise NotLeader("this node is not the leader", outcome="not_applied")
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        proposal = _Proposal(b"", loop.create_future(), now_s, now_s + timeout_s)
        self._note_proposed([proposal], placed)
        if proposal.ends_s < self._timer_due_s:
            self._wake_at(proposal.ends_s)
        wake()
        await proposal.future

    def append_waiting(self, in_flight: int) -> None:
        """Append waiting commands to the log, unless it is better to gather more. ``in_flight``: number of entries in
        the log that are not applied here yet."""
        while self._waiting and self._should_propose(in_flight):
            batch = self._next_batch()
            if not batch:
                continue
            place = self._append(encode_batch([proposal.command for proposal in batch]))
            if place is None:
                _fail(batch, NotLeader, "this node lost the leadership before the write was proposed", "not_applied")
                self.refuse_waiting()
                return
            self._note_proposed(batch, place)
            in_flight += 1

    def _note_proposed(self, batch: list[_Proposal], place: tuple[int, int]) -> None:
        """Note that the batch is in the log; ``place``: (index, term)."""
        index, term = place
        for proposal in batch:
            proposal.proposed = True
        self._open.setdefault(index, []).append((term, batch))
        self._open_count += len(batch)

    def _should_propose(self, in_flight: int) -> bool:
        """Return True if the next entry should be made now. Each entry costs every member an fsync, messages and a
        transaction, however few commands it has. So while others are in flight, the next one waits until as many
        commands wait as are in the log unapplied, or enough for a full entry."""
        if not 0 < in_flight < limits.ENTRIES_IN_FLIGHT_MAX:
            return in_flight == 0
        return len(self._waiting) >= self._open_count or self._waiting_bytes >= limits.ENTRY_BYTES_MAX

    def _next_batch(self) -> list[_Proposal]:
        """Take the proposals for one entry from those that wait; empty if all of them are past their deadlines."""
        batch: list[_Proposal] = []
        size = 0
        while self._waiting and len(batch) < limits.BATCH_COMMANDS_MAX and size < limits.ENTRY_BYTES_MAX:
            proposal = self._waiting.popleft()
            self._waiting_bytes -= len(proposal.command)
            if not proposal.future.done():  # its deadline may have passed
                batch.append(proposal)
                size += len(proposal.command)
        return batch

    def applied(self, index: int, term: int, results: Sequence[Any]) -> None:
        """The entry at ``index`` was applied, and has ``term``: answer the proposals for that index."""
        for proposed_term, batch in self._open.pop(index, ()):
            self._open_count -= len(batch)
            if proposed_term != term:
                _fail(
                    batch,
                    Unavailable,
                    "the write was not committed: a new leader replaced its entry in the Raft log",
                    "not_applied",
                )
                continue
            self._backlog.note(batch[-1].since_s, asyncio.get_running_loop().time())
            for proposal, result in zip(batch, results, strict=True):
                if not proposal.future.done():
                    proposal.future.set_result(result)

    def refuse_waiting(self) -> None:
        """Fail the proposals that are not in the log with NotLeader, so that their callers can send them to the
        leader."""
        batch = list(self._waiting)
        self._waiting.clear()
        self._waiting_bytes = 0
        _fail(batch, NotLeader, "this node is not the leader", "not_applied")

    def close(self) -> None:
        """Fail all proposals, as the node stops."""
        self.refuse_waiting()
        self.give_up("the node stopped")
        if self._timer is not None:
            self._timer.cancel()

    def give_up(self, why: str) -> None:
        """Fail the proposals that are in the log with UnknownOutcome: this node will not learn soon if they are
        committed."""
        for entries in self._open.values():
            for _, batch in entries:
                _fail(batch, UnknownOutcome, f"{why} before the outcome of the write was known", "unknown")
        self._open.clear()
        self._open_count = 0

    # --- deadlines -----------------------------------------------------------------------------------------------

    def _wake_at(self, due_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_due_s = due_s
        self._timer = asyncio.get_running_loop().call_at(due_s, self._end_late)

    def _end_late(self) -> None:
        """Fail the proposals that are past their deadlines, and wait for the next deadline."""
        now_s, next_s = max(asyncio.get_running_loop().time(), self._timer_due_s), float("inf")
        self._timer, self._timer_due_s = None, next_s
        in_log = (proposal for entries in self._open.values() for _, batch in entries for proposal in batch)
        for proposal in chain(self._waiting, in_log):
            if proposal.future.done():
                continue
            if proposal.ends_s > now_s:
                next_s = min(next_s, proposal.ends_s)
            else:
                proposal.future.set_exception(_past_deadline(proposal))
        if next_s != float("inf"):
            self._wake_at(max(next_s, now_s + _DEADLINE_PAUSE_S))


def _past_deadline(proposal: _Proposal) -> RaftfsError:
    timeout_s = proposal.ends_s - proposal.since_s
    if proposal.proposed:
        return UnknownOutcome(f"the write was proposed, but its outcome was not known within {timeout_s:g} s")
    return Unavailable(f"the write could not be proposed within {timeout_s:g} s", outcome="not_applied")


def _fail(batch: Sequence[_Proposal], error: type[RaftfsError], detail: str, outcome: Outcome) -> None:
    for proposal in batch:
        if not proposal.future.done():
            proposal.future.set_exception(error(detail, outcome=outcome))
