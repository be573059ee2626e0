"""File locks, and the recall of lock delegations.

A lock request for a delegated file waits until the delegate returns the delegation or its lease expires. The leader
tracks these *recalls* in memory, and delegates poll for them. A recall is only a hint: the state machine rejects the
lock in any case, and a waiting request repeats its recall, also to a new leader.
"""

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from raftfs.common import paths
from raftfs.common.backoff import Backoff
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.revisions import StoreRevision
from raftfs.errors import DeadlineExceeded, InvalidRequest, NotFound, Pruned, RaftfsError
from raftfs.server.service import required_actions
from raftfs.server.service.authorization import has_role, require_role
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.required_actions import Need
from raftfs.server.state import Claim
from raftfs.server.state.commands import Delegate, Delegation, FileLock, Result, SetFileLock
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.locks import read_delegation, read_delegations, read_file_locks

RECALL_S: Final = 1.0  # the leader drops the recall of a delegation unless it is repeated within this time
RECALL_LOOK_S_MIN: Final = 0.005  # between checks whether a delegation was returned; grows with each check
RECALL_LOOK_S_MAX: Final = 0.1

_RECALLS_RPC: Final = "locks.recalls"
_REQUEST_DECODER: Final = msgspec.msgpack.Decoder(tuple[int, int | None])
_RESPONSE_DECODER: Final = msgspec.msgpack.Decoder(list[int])


class FileLockService:
    def __init__(self, context: ServiceContext, proposer: Proposer) -> None:
        self._reader, self._consensus, self._transport = context.reader, context.consensus, context.transport
        self._proposer, self._access = proposer, proposer.access
        self._recalls: dict[tuple[int, int], float] = {}  # (token, number) → expiry, in event loop time
        self._transport.set_handler(_RECALLS_RPC, self._on_recalls_request)

    async def set_lock(
        self, command: SetFileLock, write: WriteOptions, revision: StoreRevision | None = None
    ) -> Result:
        """Acquire or release a lock, on the leader. The file must be at the command's path now or at ``revision``.
        Raises NotFound, DeadlineExceeded, and the errors of any write."""
        self._proposer.require_leader()
        await when_cached(self._access.authorize, command)
        if command.kind != "none":
            await when_cached(
                self._require_inode_at_path,
                required_actions.to_lock_file(command.kind),
                command.path,
                command.inode,
                revision,
            )
            await self._recall_delegation(command.path, command.inode, self._proposer.timeout_s(write.timeout_s))
        return await self._proposer.write(command, write)

    async def delegate_locks(
        self, command: Delegate, write: WriteOptions, revision: StoreRevision | None = None
    ) -> Result:
        """Delegate the locks of a file to a lease, on the leader. Raises NotFound, and the errors of any write."""
        self._proposer.require_leader()
        await when_cached(self._access.authorize, command)
        await when_cached(self._require_inode_at_path, "lock", command.path, command.inode, revision)
        return await self._proposer.write(command, write)

    async def list_locks(
        self, path: str, timeout_s: float, inode: int | None = None, revision: StoreRevision | None = None
    ) -> list[FileLock]:
        """Return the locks on a file. Raises Forbidden, NotFound, and the errors of a linearizable read."""
        require_role(required_actions.to_lock_file("read"), path)
        await self._access.require_valid_caller(timeout_s)
        await when_cached(self._require_inode_at_path, required_actions.to_lock_file("read"), path, inode, revision)
        while True:
            await self._recall_delegation(path, inode, timeout_s)
            if (locks := await when_cached(self._read_undelegated_locks, path, inode)) is not None:
                return locks

    def _read_undelegated_locks(self, path: str, inode: int | None) -> list[FileLock] | None:
        with self._reader.transaction():
            now_ms = self._access.lease_time_ms()
            if self._reader.run_query(read_delegation, path, now_ms, inode) is not None:
                return None
            return self._reader.run_query(read_file_locks, path, now_ms, inode)

    def _require_inode_at_path(self, role: Need, path: str, inode: int | None, revision: StoreRevision | None) -> None:
        """Raise NotFound unless the inode is at ``path``, now or at ``revision``. Permissions apply to paths, so
        without this check a caller could lock files outside its scope by inode number."""
        if inode is None or has_role(role, paths.ROOT):
            return
        for at in {None, revision}:
            with suppress(Pruned, InvalidRequest):
                if (found := self._reader.run_query(stat_path, path, at)) is not None and found.inode == inode:
                    return
        raise NotFound(f"the file with inode {inode} is not at {path}: look up its current path and try again")

    async def list_delegations(self, lease: Claim, timeout_s: float) -> list[tuple[Delegation, bool]]:
        """Return a lease's delegations, each with whether it is recalled. The read is linearizable."""
        require_role("lock", lease.name)
        await self._access.require_valid_caller(timeout_s)
        recalled = await self._exchange_recalls_with_leader(lease.token, None)
        return [
            (one, one.number in recalled)
            for one in self._reader.run_query(read_delegations, lease, self._access.lease_time_ms())
            if one.inode is not None or has_role(("reader", "lock"), one.path)
        ]

    async def _recall_delegation(self, path: str, inode: int | None, timeout_s: float) -> None:
        """Recall a file's delegation, and wait until this node sees it end. Raises DeadlineExceeded (not applied)."""
        backoff = Backoff(RECALL_LOOK_S_MIN, RECALL_LOOK_S_MAX, factor=1.2)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while (
            found := await when_cached(
                self._reader.run_query, read_delegation, path, self._access.lease_time_ms(), inode
            )
        ) is not None:
            if loop.time() >= deadline_s:
                holder = found.holder if has_role("reader", paths.ROOT) else "another client"
                raise DeadlineExceeded(
                    f"the locks of {path} are delegated to {holder}, which has not returned the delegation yet: try "
                    "again",
                    outcome="not_applied",
                )
            with suppress(RaftfsError):
                await self._exchange_recalls_with_leader(found.token, found.number)
            await backoff.sleep()

    async def _exchange_recalls_with_leader(self, token: int, number: int | None) -> list[int]:
        """Recall delegation ``number``, if given, of lease ``token`` on the leader. List the lease's recalls."""
        leader = self._consensus.leader_id
        if leader is None or self._consensus.is_leader:
            return self._record_and_list_recalls(token, number)
        request = msgspec.msgpack.encode((token, number))
        with suppress(*UNDECODABLE):
            return _RESPONSE_DECODER.decode(
                await self._transport.request(leader, _RECALLS_RPC, request, timeout_s=RECALL_S)
            )
        return []

    async def _on_recalls_request(self, _peer: str, payload: memoryview) -> bytes:
        try:
            token, number = _REQUEST_DECODER.decode(payload)
        except UNDECODABLE:
            raise InvalidRequest("invalid request for delegation recalls") from None
        return msgspec.msgpack.encode(self._record_and_list_recalls(token, number))

    def _record_and_list_recalls(self, token: int, number: int | None) -> list[int]:
        now_s = asyncio.get_running_loop().time()
        self._recalls = {recall: until_s for recall, until_s in self._recalls.items() if until_s > now_s}
        if number is not None:
            self._recalls[token, number] = now_s + RECALL_S
        return [number for owner, number in self._recalls if owner == token]
