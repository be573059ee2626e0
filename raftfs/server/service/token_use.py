"""Tracks each token's last use, without any I/O for the request that uses it.

A node notes the time in memory. Every few minutes, the leader collects the times of all members and records them with
one command, so a restart loses only the uses since then. A token listing collects the unrecorded times too.
"""

import asyncio
from collections.abc import Mapping
from itertools import islice
from typing import Final

import msgspec

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.proposals import Proposer
from raftfs.server.state import Reader
from raftfs.server.state.access.token_use import load_token_uses
from raftfs.server.state.commands import RecordTokenUse

TOKEN_USE_ASK_S: Final = 1.0  # how long a node waits for the uses that another member has noted
TOKEN_USES_PER_COMMAND_MAX: Final = 5000

_USES_RPC: Final = "token.uses"
_decode_uses: Final = msgspec.msgpack.Decoder(dict[int, int]).decode


def last_use_ms(reader: Reader, token: int, unrecorded: Mapping[int, int]) -> int | None:
    return unrecorded.get(token) or reader.run_query(load_token_uses, [token]).get(token) or None


class TokenUseTracker:
    def __init__(self, context: ServiceContext, proposer: Proposer) -> None:
        self._consensus, self._transport, self._reader = context.consensus, context.transport, context.reader
        self._proposer, self._node_id = proposer, context.config.id
        self._noted = proposer.access.token_uses
        self._transport.set_handler(_USES_RPC, self._on_uses_request)

    async def unrecorded_uses(self) -> dict[int, int]:
        """Return the times, by token id, that this node and the members that respond have noted."""
        await self._collect_from_peers()
        return dict(self._noted)

    async def run_round(self) -> None:
        """Record the noted uses if this node leads. After a failure, such as a full disk, they stay noted."""
        self._drop_obsolete_notes()
        if not self._consensus.is_leader:
            return
        await self._collect_from_peers()
        uses = iter(sorted(self._noted.items()))
        while batch := [*islice(uses, TOKEN_USES_PER_COMMAND_MAX)]:
            await self._proposer.propose(RecordTokenUse(batch))

    def _drop_obsolete_notes(self) -> None:
        """Drop what is recorded, belongs to a deleted token, or was noted while the clocks were ahead."""
        recorded = self._reader.run_query(load_token_uses, self._noted)
        latest_ms = self._consensus.clocks.time_ms() + limits.TOKEN_USE_ROUND_S * 1000
        for token, used_ms in [*self._noted.items()]:
            if not recorded.get(token, used_ms) < used_ms <= latest_ms:
                del self._noted[token]

    async def _collect_from_peers(self) -> None:
        peers = sorted(self._consensus.configuration.ids - {self._node_id})
        for uses in await asyncio.gather(*map(self._ask, filter(self._transport.connected, peers))):
            for token, used_ms in uses.items():
                self._noted[token] = max(used_ms, self._noted.get(token, 0))
        self._drop_obsolete_notes()

    async def _ask(self, peer: str) -> dict[int, int]:
        try:
            return _decode_uses(await self._transport.request(peer, _USES_RPC, b"", timeout_s=TOKEN_USE_ASK_S))
        except RaftfsError, msgspec.MsgspecError:
            return {}

    async def _on_uses_request(self, peer: str, payload: memoryview) -> bytes:
        return msgspec.msgpack.encode(self._noted)
