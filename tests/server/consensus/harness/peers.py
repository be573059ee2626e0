"""Builds configurations, and observes and calls real peer ports."""

import asyncio
from collections.abc import Awaitable, Callable

from raftfs import errors
from raftfs.server.consensus import Configuration, MemberRecord, PeerTransport, Roster
from raftfs.server.consensus.transport.peer_port import PeerCallbacks


class RecordingPeer:
    """A node's peer port, which records the members that it connects to or receives messages from."""

    def __init__(self, me: str, uuid: str, members: Configuration, index: int, listen: str) -> None:
        roster = Roster(me=me, uuid=uuid, configuration=members, index=index)
        self.roster, self.heard = roster, set[str]()
        self.port = PeerTransport(roster=roster, cluster_id="c", listen=listen)
        self.port.on = PeerCallbacks(connected=self.heard.add, message=lambda peer, _message: self.heard.add(peer))


def make_configuration(*members: tuple[str, str, str, bool]) -> Configuration:
    """Build a configuration from (name, address, UUID, is voter) tuples."""
    return Configuration(
        tuple(MemberRecord(name, at, f"http://{at}", uuid, votes) for name, at, uuid, votes in members)
    )


async def retry_until_available(call: Callable[[], Awaitable[bytes]]) -> bytes:
    """Retry ``call``, because the bulk connection may be established a moment after the Raft connection."""
    async with asyncio.timeout(20):
        while True:
            try:
                return await call()
            except errors.Unavailable:
                await asyncio.sleep(0.01)
