"""Applies ``RetentionChecker`` to a cluster.

The checker must see the state after each command, but nodes commit many at once. It therefore follows a replica of its
own, which applies the log command by command and must compute the same results as the nodes.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from raftfs.common.disk import fsync
from raftfs.common.revisions import StoreRevision
from raftfs.errors import RaftfsError
from raftfs.server.chunks.store import chunk_path
from raftfs.server.service.options import ReadOptions
from raftfs.server.service.service import Service
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.commands import Envelope, Result, encode
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.checks.authorship import AuthorshipChecker
from tests.fault_injection.simulation.checks.read_holds import ReadHoldChecker
from tests.fault_injection.simulation.checks.retention import RetentionChecker
from tests.fault_injection.simulation.checks.standby import StandbyChecker
from tests.fault_injection.simulation.checks.versions import VersionChecker
from tests.fault_injection.simulation.environment.node import SimNode


class RetentionReplica:
    def __init__(self, path: Path, nodes: Mapping[str, SimNode], plant: Callable[[StateMachine], None]) -> None:
        with fsync.simulated(fsync.Kernel()):
            self._machine = StateMachine(path)
        plant(self._machine)
        self._nodes, self._index = nodes, 0
        self.checker = RetentionChecker(Reader(path), self._load_chunk)
        self._authors = AuthorshipChecker()
        self._versions = VersionChecker(self.checker)
        self._holds = ReadHoldChecker(self.checker)
        self._standby = StandbyChecker()

    def adopt_state_hash(self, state_hash: bytes) -> None:
        """Version IDs depend on the hash before their entry, which differs here because the entries differ."""
        self._machine._meta.state_hash = state_hash

    def apply_command(self, index: int, envelope: Envelope, result: Result, now_s: float) -> None:
        with fsync.simulated(fsync.Kernel()):
            (own,) = self._machine.apply(self._machine.applied_index + 1, 1, [encode(envelope)])
        if own != result:
            raise Violation("equal states", f"{envelope.command} yields {result}, but {own} in an entry of its own")
        self._index = index
        self.checker.observe(envelope, result, now_s * 1000)
        self._authors.observe(self.checker.reader, envelope, result)
        self._versions.observe(envelope, result)
        self._holds.observe(envelope.command, result)
        self._standby.observe(self.checker.reader, envelope.command)

    def check_current_nodes(self) -> None:
        for node in self._nodes.values():
            if node.up and node.service.reader.applied_position().index >= self._index > 0:
                self.checker.check(node.service.reader)
                self._authors.check(node.service.reader)
                self._versions.check(node.service.reader)
                self._holds.check(node.service.reader)

    async def check_reads(self, nodes: Sequence[SimNode]) -> None:
        """Read everything that is retained through each node's service, and so from its chunk store."""

        async def read(path: str, revision: int, service: Service) -> bytes | RaftfsError:
            try:
                file = await service.files.open(
                    path, ReadOptions(consistency="stale", revision=StoreRevision(revision))
                )
                return b"".join([piece async for piece in file.read(0, file.stat.size)])
            except RaftfsError as error:
                return error  # no violation if the lock has ended meanwhile

        self.checker.check_version_listing()
        for node in nodes:
            for path, revision, data in self.checker.check(self.checker.reader):
                found = await node.call(partial(read, path, revision))
                if found != data and (path, revision, data) in self.checker.check(self.checker.reader):
                    raise Violation("retention", f"{path} at revision {revision} reads as {found!r} on {node.name}")

    def _load_chunk(self, digest: bytes) -> bytes:
        for node in self._nodes.values():
            if (files := node.machine.disk.chunks).is_durable(digest):
                return chunk_path(files.root, digest).read_bytes()
        raise Violation("retention", f"no node has the chunk {digest.hex()}")

    def close(self) -> None:
        self.checker.reader.close()
        with fsync.simulated(fsync.Kernel()):
            self._machine.close()
