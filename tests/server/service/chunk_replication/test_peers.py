"""The decisions about peers, as transcripts: a changed heuristic is a diff of ``transcripts/*.txt``.

Each line is an event or a question, named after a method of ``Scenario``. The decision follows ``=>``. Rates are in
MB/s. To record the current decisions, run ``python -m tests.server.service.chunk_replication.test_peers``.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable
from contextlib import AbstractContextManager
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftfs.limits import CHUNK_BYTES
from raftfs.server.consensus import Configuration
from raftfs.server.consensus.log.membership import MemberRecord
from raftfs.server.consensus.transport.link_state import BulkTransferState
from raftfs.server.service.chunk_replication.peer_health import PeerHealth
from raftfs.server.service.chunk_replication.relay.sender import Leg, RelaySender

TRANSCRIPTS = sorted(Path(__file__).with_name("transcripts").glob("*.txt"))
MB = 1e6


def names(members: Iterable[str]) -> str:
    return " ".join(sorted(members)) or "nobody"


class Scenario:
    """A leader, the state of its links, and a clock that only ``sleep`` advances."""

    def __init__(self) -> None:
        self.now_s = 1000.0
        self.configuration = Configuration(())
        self.links = defaultdict(lambda: BulkTransferState(can_relay=True))
        self.requests: dict[str, list[AbstractContextManager[None]]] = defaultdict(list)
        self.disk = SimpleNamespace(full=False)
        asyncio.get_running_loop().time = lambda: self.now_s
        transport = SimpleNamespace(
            link_state=self.links.__getitem__,
            connected=lambda member: self.links[member].can_relay,
            set_handler=lambda kind, handler: None,
        )
        context = SimpleNamespace(
            config=SimpleNamespace(id="leader"), consensus=self, transport=transport, background=None, clock=None
        )
        self.health = PeerHealth(context, self.disk)
        self.relay = RelaySender(context, self.health, {})

    @property
    def followers(self) -> list[str]:
        return sorted(self.configuration.ids - {"leader"})

    def _change_link(self, member: str, **changes: object) -> None:
        self.links[member] = self.links[member]._replace(**changes)

    # --- events ---

    def members(self, *members: str) -> None:
        self.configuration = Configuration(tuple(MemberRecord(one, one, "", one) for one in ("leader", *members)))

    def replace(self, member: str) -> None:
        """The member gets a new data directory, and new connections."""
        self.configuration = self.configuration.with_member(MemberRecord(member, member, "", f"new at {self.now_s}"))
        self.links.pop(member, None)

    def sleep(self, seconds: str) -> None:
        self.now_s += float(seconds)

    def rate(self, **rates: str) -> None:
        for member, rate in rates.items():
            self._change_link(member, bytes_per_s=None if rate == "unknown" else float(rate) * MB)

    def queue(self, member: str, *, chunks: str, seconds: str) -> None:
        self._change_link(member, queued_bytes=int(chunks) * CHUNK_BYTES, queued_s=float(seconds))

    def bytes_move(self, *members: str) -> None:
        for member in members:
            self._change_link(member, last_activity_s=self.now_s)

    def disconnect(self, member: str) -> None:
        self._change_link(member, can_relay=False)

    def request(self, *members: str) -> None:
        for member in members:
            request = self.health.track_request(member)
            request.__enter__()
            self.requests[member].append(request)

    def stored(self, *members: str) -> None:
        """The members respond to their oldest requests, which were for large chunks."""
        for member in members:
            self.requests[member].pop(0).__exit__(None, None, None)
            self.relay.record_stored(member, CHUNK_BYTES)

    def failed(self, member: str) -> None:
        self.requests[member].pop(0).__exit__(OSError, OSError(), None)

    def full(self, member: str) -> None:
        if member == "leader":
            self.disk.full = True
        else:
            self.health.mark_full(member)

    def first_replica(self, *, seconds: str) -> None:
        self.health.adapt_silence_timeout(float(seconds))

    def late(self, member: str) -> None:
        """A file was committed without the member's replica, after waiting for it."""
        self.health.record_slow_replica(member)

    def backlog(self, **changes: str) -> None:
        """Chunks have arrived (+) or were written to the disk (-)."""
        for member, change in changes.items():
            self.relay._routes.backlog[member] += int(change)

    def relayed_bytes_move(self, member: str, *, source: str, rate: str) -> None:
        self.relay._hops[source, member].bytes_per_s = float(rate) * MB
        self.health.links.record_relay_progress(member, float(rate) * MB)

    # --- questions ---

    def skipped_by_writes(self) -> str:
        return names(self.health.unhealthy_members())

    def skipped_by_reads(self) -> str:
        return names(self.health.unresponsive_members())

    def silent(self) -> str:
        return names(filter(self.health.is_silent, self.followers))

    def slow(self) -> str:
        return names(self.health.links.members_with_slow_link())

    def chain(self) -> str:
        legs = self.relay.plan({b"": bytes(CHUNK_BYTES)}, self.followers, grouped=False, origin=None)
        chains = dict.fromkeys(" > ".join(leg.chain) for leg in legs.values())
        return ", ".join([*chains, *(f"{member} directly" for member in self.followers if member not in legs)])

    def must_wait(self) -> str:
        if self.health.links._is_congested(False):
            return "every write"
        return "writes with ack=all" if self.health.links._is_congested(True) else "no write"

    def trailing_chunks_max(self, member: str) -> str:
        return f"{self.health.links.background_transfer_bytes_max(member) / CHUNK_BYTES:.1f}"

    def watch(self, member: str, *, chain: str, checks: str, idle: str = "0") -> str:
        """A chunk has not reached a member of its chain after some checks. It has not moved in the last ``idle``."""
        members = chain.split(">")
        position = members.index(member)
        source = members[position - 1] if position else None
        leg = Leg(member, members, None, b"", CHUNK_BYTES, False, source, is_ordered=True)
        self.relay._check_member(leg, int(idle))
        self.relay._check_hop(leg, int(checks), int(idle))
        decisions = []
        if leg.released.is_set():
            decisions.append(f"bypass {member}")
        if source is not None and self.relay._routes.is_suspended(source, member, self.now_s):
            decisions.append(f"send to {member} directly")
        return ", ".join(decisions) or "keep waiting"


async def replay(transcript: str) -> str:
    """Return the transcript with the decisions that the code makes now."""
    scenario = Scenario()
    lines = []
    for line in transcript.splitlines():
        if not line or line.startswith("#"):
            lines.append(line)
            continue
        step = line.partition("=>")[0].strip()
        name, *words = step.split()
        arguments = [word for word in words if "=" not in word]
        options = dict(word.split("=") for word in words if "=" in word)
        decision = getattr(scenario, name)(*arguments, **options)
        lines.append(step if decision is None else f"{step:<44} => {decision}")
    return "\n".join(lines) + "\n"


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_decisions_match_the_transcript(path: Path) -> None:
    assert asyncio.run(replay(path.read_text())) == path.read_text()


if __name__ == "__main__":
    for transcript_path in TRANSCRIPTS:
        transcript_path.write_text(asyncio.run(replay(transcript_path.read_text())))
