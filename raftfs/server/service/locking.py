"""Locks on files, and the recall of their delegations.

A request about the locks of a delegated file waits until the delegate has given them back, or its lease has ended. The
leader keeps such *recalls* in memory, and the delegate asks for them while it has a delegation. A recall is only a
hint: the state refuses the lock in any case, and a request that waits repeats its recall, also to the next leader.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from raftfs import limits
from raftfs.errors import DeadlineExceeded, InvalidRequest, RaftfsError
from raftfs.net.decoding import UNDECODABLE
from raftfs.server.service.access import current_caller, require
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.ports import Context
from raftfs.server.service.proposals import Proposer
from raftfs.server.state import Claim, Delegation, Lock, LockSet, Result

_KIND: Final = "locks.recalls"
_ASKED: Final = msgspec.msgpack.Decoder(tuple[int, int | None])
_RECALLED: Final = msgspec.msgpack.Decoder(list[int])


class Locking:
    """Takes and lists locks, and tells delegates which files other clients ask for."""

    def __init__(self, context: Context, proposer: Proposer) -> None:
        self._reader, self._consensus, self._transport = context.reader, context.consensus, context.transport
        self._proposer, self._access = proposer, proposer.access
        self._recalls: dict[tuple[int, int], float] = {}  # (token, number) → until when (time of the event loop)
        self._transport.handle(_KIND, self._answer)

    async def set(self, command: LockSet, write: WriteOptions) -> Result:
        """Take or release a lock, on the leader. Raises as ``Proposer.write``, and DeadlineExceeded."""
        self._proposer.require_leader()
        self._access.allow(command)
        if command.kind != "none":
            await self._recall(command.path, self._proposer.timeout_s(write.timeout_s))
        return await self._proposer.write(command, write)

    async def locks(self, path: str, timeout_s: float) -> list[Lock]:
        """Return the locks on a file. Raises Forbidden, and as a linearizable read."""
        require("reader", path)
        await self._access.require_valid_caller(timeout_s)
        while True:
            await self._recall(path, timeout_s)
            with self._reader.snapshot():
                now_ms = self._access.lease_time_ms()
                if self._reader.delegation(path, now_ms) is None:
                    return self._reader.locks(path, now_ms)

    async def delegations(self, lease: Claim, timeout_s: float) -> list[tuple[Delegation, bool]]:
        """Return the delegations of a lease, each with whether it is recalled. Raises Forbidden, and as a linearizable
        read."""
        require("writer", lease.name)
        await self._access.require_valid_caller(timeout_s)
        recalled, caller = await self._ask_leader(lease.token, None), current_caller()
        return [
            (one, one.number in recalled) for one in self._reader.delegations(lease, self._access.lease_time_ms())
            if caller is None or caller.may("reader", one.path)
        ]  # fmt: skip

    async def _recall(self, path: str, timeout_s: float) -> None:
        """Return when this node knows of no delegation of the file. Raises DeadlineExceeded (not applied)."""
        loop, pause_s = asyncio.get_running_loop(), limits.RECALL_LOOK_S_MIN
        ends_s = loop.time() + timeout_s
        while (found := self._reader.delegation(path, self._access.lease_time_ms())) is not None:
            if loop.time() >= ends_s:
                raise DeadlineExceeded(
                    f"{found.holder} decides the locks of {path}, and has not given them back yet: try again",
                    outcome="not_applied",
                )
            with suppress(RaftfsError):
                await self._ask_leader(found.token, found.number)
            await asyncio.sleep(pause_s)
            pause_s = min(1.2 * pause_s, limits.RECALL_LOOK_S_MAX)

    async def _ask_leader(self, token: int, number: int | None) -> list[int]:
        """Recall a delegation of a lease (None: none), and return the numbers of all its recalled ones."""
        leader = self._consensus.leader_id
        if leader is None or self._consensus.is_leader:
            return self._note(token, number)
        asked = msgspec.msgpack.encode((token, number))
        with suppress(InvalidRequest, *UNDECODABLE):  # a leader of an older release has no delegations
            return _RECALLED.decode(await self._transport.request(leader, _KIND, asked, timeout_s=limits.RECALL_S))
        return []

    async def _answer(self, _peer: str, payload: memoryview) -> bytes:
        try:
            token, number = _ASKED.decode(payload)
        except UNDECODABLE:
            raise InvalidRequest("this is no question about recalls") from None
        return msgspec.msgpack.encode(self._note(token, number))

    def _note(self, token: int, number: int | None) -> list[int]:
        now_s = asyncio.get_running_loop().time()
        self._recalls = {recall: until_s for recall, until_s in self._recalls.items() if until_s > now_s}
        if number is not None:
            self._recalls[token, number] = now_s + limits.RECALL_S
        return [number for whose, number in self._recalls if whose == token]
