"""Complete members (event loop, threads, journal on disk) that communicate in-process instead of over sockets."""

import asyncio
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from raftfs.config import RaftTimes
from raftfs.errors import NotLeader, StorageFull
from raftfs.server.consensus import CommittedEntry, Configuration, Consensus, Roster
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.interfaces import LogSizeLimits, MemberComponents, MemberEnvironment
from raftfs.server.consensus.transport.peer_port import PeerCallbacks

FAST_TIMES = RaftTimes(heartbeat_ms=20, election_timeout_ms_min=150, election_timeout_ms_max=300)


class InProcessTransport:
    """A replacement for PeerTransport. An isolated node sends and receives nothing."""

    def __init__(self, name: str, wires: dict[str, InProcessTransport]) -> None:
        self.name = name
        self.on = PeerCallbacks()
        self.is_isolated = False
        self.delay_s = 0.0  # of the messages that this node sends
        self.sent = Counter[str]()
        self.is_lost: Callable[[str, m.Message], bool] = lambda peer, message: False
        self._wires = wires
        self._in_transit = deque[tuple[str, bytes]]()
        wires[name] = self

    def send(self, peer: str, message: m.Message) -> None:
        raw = m.encode(message)
        self.sent[type(message).__name__] += 1
        if self.connected(peer) and not self.is_lost(peer, message):
            self._in_transit.append((peer, raw))
            if self.delay_s:
                asyncio.get_running_loop().call_later(self.delay_s, self._deliver)
            else:
                asyncio.get_running_loop().call_soon(self._deliver)

    def _deliver(self) -> None:
        peer, raw = self._in_transit.popleft()  # timers that are due at the same time fire in any order
        if self.connected(peer):
            self._wires[peer].on.message(self.name, m.decode(raw))

    def connected(self, peer: str) -> bool:
        return not self.is_isolated and peer in self._wires and not self._wires[peer].is_isolated

    def rejection_reason(self, peer: str) -> str | None:
        return None

    def clone_host(self, peer: str) -> str | None:
        return None

    def outage_reason(self, peer: str) -> str | None:
        return None if self.connected(peer) else "cut off"

    def entry_budget_bytes(self, peer: str) -> int:
        return 2**30

    def set_isolated(self, isolated: bool) -> None:
        """Isolate or reconnect this node, and notify all nodes."""
        if isolated == self.is_isolated:
            return
        self.is_isolated = isolated
        for peer, wire in self._wires.items():
            if peer != self.name:
                for end, other in ((self, peer), (wire, self.name)):
                    (end.on.disconnected if isolated else end.on.connected)(other)


class EchoStateMachine:
    """A state machine that records each command and returns it as the result. With ``raises``, applying fails. With
    ``full``, checkpoints fail for lack of space."""

    applied_index = time_ms = 0
    needs_maintenance = False
    pending_commit = None

    def __init__(self) -> None:
        self.commands: list[bytes] = []
        self.batches = self.checkpoints = 0
        self.raises = False
        self.raised = 0
        self.full = False

    def apply(self, entries: Sequence[CommittedEntry]) -> list[list[Any]]:
        self.batches += 1
        for entry in entries:
            if self.raises and entry.commands:
                self.raised += 1
                raise ValueError("a state machine that raises")
            self.commands += entry.commands
        return [list(entry.commands) for entry in entries]

    def try_apply_deferred(self, index: int, term: int, commands: Sequence[bytes]) -> None:
        return None

    def checkpoint(self) -> None:
        self.checkpoints += 1
        if self.full:
            raise StorageFull("no room for the state")


class MemberGroup:
    def __init__(
        self,
        directory: Path,
        names: str,
        sizes: LogSizeLimits,
        parts: MemberComponents,
        environment: MemberEnvironment | None,
        create_state: Callable[[str], Any],
    ) -> None:
        self.transports: dict[str, InProcessTransport] = {}
        self.states = {name: create_state(name) for name in names}
        self.nodes: dict[str, Consensus] = {}
        for name in names:
            (directory / name).mkdir()
            self.nodes[name] = Consensus(
                roster=Roster(me=name, uuid="", configuration=Configuration.from_ids(names)),
                data_dir=directory / name,
                applier=self.states[name],
                times=FAST_TIMES,
                transport=InProcessTransport(name, self.transports),  # type: ignore[arg-type]
                sizes=sizes,
                parts=parts,
                environment=environment,
            )

    async def until(self, condition: Callable[[], object]) -> None:
        while not condition():  # noqa: ASYNC110  # the condition has no event to wait on
            await asyncio.sleep(0.005)

    async def leader(self, *, among: str | None = None) -> str:
        """Wait until one node is the leader and the others know it."""
        names = among or "".join(self.nodes)
        await self.until(lambda: self._agreed_leader(names))
        return self._agreed_leader(names) or await self.leader(among=among)

    async def propose(self, command: bytes, *, among: str | None = None) -> str:
        """Propose on the leader, retrying if it has lost the leadership. Return the leader that accepted the
        command."""
        while True:
            name = await self.leader(among=among)
            with suppress(NotLeader):
                assert await self.nodes[name].propose(command, timeout_s=30) == command
                return name

    def _agreed_leader(self, names: str) -> str | None:
        for name in names:
            if self.nodes[name].is_leader and all(self.nodes[other].leader_id == name for other in names):
                return name
        return None


@asynccontextmanager
async def running_members(
    directory: Path,
    names: str = "abc",
    sizes: LogSizeLimits = LogSizeLimits(),
    parts: MemberComponents = MemberComponents(),
    environment: MemberEnvironment | None = None,
    create_state: Callable[[str], Any] = lambda _name: EchoStateMachine(),
) -> AsyncIterator[MemberGroup]:
    """Yield a group of running, connected members."""
    group = MemberGroup(directory, names, sizes, parts, environment, create_state)
    for node in group.nodes.values():
        await node.start()
    for name, wire in group.transports.items():
        for peer in group.transports:
            if peer != name:
                wire.on.connected(peer)
    try:
        async with asyncio.timeout(60):
            yield group
    finally:
        for node in group.nodes.values():
            await node.stop()
