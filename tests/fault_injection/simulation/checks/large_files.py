"""Models the contents of large files, and checks that their chunks are durable.

A large file consists of blocks, whose names determine their bytes. The idempotency key of each command that changes a
large file ends with the new block's name, so the model can follow the log and compare fingerprints instead of bytes.

Every chunk of a file or old version must be intact and durable on a majority of the voters, or, with a placement table,
on as many members as ``replica_counts`` requires. Replicas that the simulator destroyed count as present.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache, partial
from typing import Final

from raftfs.server.chunks import hash_chunk
from raftfs.server.service.options import ReadOptions
from raftfs.server.state.commands import Append, Command, CommitChunk, CommitFile, Copy, PatchFile, Placement, Remove
from raftfs.server.state.queries.chunk_usage import find_chunk_uses
from raftfs.server.state.reads.chunks import chunks_by_digest
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.checks.replica_counts import ReplicaCountChecker
lazy from raftfs.server.service.service import Service
lazy from tests.fault_injection.simulation.environment.node import SimNode

_PATH_PREFIX: Final = "/large"
_CHUNKS_MAX: Final = 10_000
OVERWRITE_SUFFIX: Final = "-over"
"""A block whose name has this suffix is not appended, but overwrites the bytes at ``OVERWRITE_OFFSET``."""
OVERWRITE_OFFSET: Final = 1000
BlockNames = tuple[str, ...]


def large_file_path(number: int) -> str:
    return f"{_PATH_PREFIX}{number}"


@lru_cache(64)
def block_content(name: str) -> bytes:
    """Return the bytes of a block. A block's name starts with its size and a dot."""
    size = int(name.partition(".")[0])
    return (f"{name} ".encode() * (size // len(name) + 1))[:size]


@lru_cache(1024)
def hash_assembled_blocks(blocks: BlockNames) -> bytes:
    data = bytearray()
    for name in blocks:
        offset = OVERWRITE_OFFSET if name.endswith(OVERWRITE_SUFFIX) else len(data)
        data[offset : offset + len(block_content(name))] = block_content(name)
    return hash_chunk(bytes(data))


class LargeFileModel:
    """The expected contents of all large files, derived from the commands in the log."""

    def __init__(self) -> None:
        self._blocks: dict[str, BlockNames] = {}

    def apply_command(self, command: Command, key: str) -> tuple[str, bytes | None] | None:
        """Update the model with an applied command. Return the changed path and the fingerprint of its new content
        (None: no file), or return None if the command changes no large file."""
        match command.file if isinstance(command, PatchFile | CommitChunk) else command:
            case CommitFile(path=path, sources=sources) if path.startswith(_PATH_PREFIX):
                blocks = [
                    *(name for source in sources for name in self._blocks[source.path]),
                    _block_name_from_key(key),
                ]
            case Append(path=path) if path.startswith(_PATH_PREFIX):
                blocks = [*self._blocks.get(path, ()), _block_name_from_key(key)]
            case Copy(source=source, target=path) if path.startswith(_PATH_PREFIX):
                blocks = [*self._blocks[source]]
            case Remove(path=path) if path.startswith(_PATH_PREFIX):
                del self._blocks[path]
                return path, None
            case _:
                return None
        self._blocks[path] = tuple(blocks)
        return path, hash_assembled_blocks(self._blocks[path])

    def fingerprints_by_path(self) -> dict[str, bytes]:
        return {path: hash_assembled_blocks(blocks) for path, blocks in self._blocks.items()}


def _block_name_from_key(key: str) -> str:
    return key.rpartition("/")[2]


class ChunkDurabilityChecker:
    """Checks the chunks on the disks of all ``nodes``, and calls ``fail`` with any ``Violation``."""

    def __init__(self, fail: Callable[[BaseException], None], nodes: Mapping[str, SimNode]) -> None:
        self._fail, self._nodes = fail, nodes
        self.membership_changes = False
        self.replica_counts = ReplicaCountChecker(nodes)
        self._destroyed: set[tuple[bytes, str]] = set()
        """(digest, node) of each replica that the simulator destroyed, until the node has the chunk again."""

    def record_replica_loss(self, node: SimNode, digests: Iterable[bytes]) -> None:
        """Record that the simulator is about to destroy these replicas."""
        lost = {digest for digest in digests if node.machine.disk.chunks.is_durable(digest)}
        self._destroyed |= {(digest, node.name) for digest in lost}
        self.replica_counts.record_replica_loss(node.name, lost)

    def check_referenced_chunks(self, newest_index: int) -> None:
        """Check that all chunks referenced at log index ``newest_index`` are durable, if a running node has applied
        that index. Older states and aborted uploads may refer to chunks that were correctly deleted."""
        newest = next((n for n in self._nodes.values() if n.up and n.consensus.applied_index >= newest_index), None)
        if newest is None:
            return
        if (table := newest.service.reader.placement()).slots:
            self._check_replica_counts(newest, table)
            return
        for ref in newest.service.reader.run_query(chunks_by_digest, b"", _CHUNKS_MAX):
            owners = {name for name, node in self._nodes.items() if node.machine.disk.chunks.is_durable(ref.digest)}
            self._destroyed -= {(ref.digest, name) for name in owners}
            expected, required = replica_owners_and_minimum(newest, membership_changes=self.membership_changes)
            destroyed = {name for name in expected if (ref.digest, name) in self._destroyed}
            if len(expected & (owners | destroyed)) >= required and owners:
                continue
            if uses := [
                use for use in newest.service.reader.run_query(find_chunk_uses, {ref.digest}) if use.kind != "upload"
            ]:
                what = f"a chunk of {uses[0].path} is whole on {sorted(owners)}, and was taken from {sorted(destroyed)}"
                self._fail(
                    Violation("chunks are on a majority", f"{what}; {required} of {sorted(expected)} must have it")
                )

    def _check_replica_counts(self, newest: SimNode, table: Placement) -> None:
        """Check that each chunk has its guaranteed number of replicas, regardless of which members store them."""
        reader, members = newest.service.reader, newest.consensus.configuration.ids
        self._destroyed = {
            (digest, name)
            for digest, name in self._destroyed
            if not self._nodes[name].machine.disk.chunks.is_durable(digest)
        }
        destroyed = Counter(digest for digest, _ in self._destroyed)
        referenced = {ref.digest for ref in reader.run_query(chunks_by_digest, b"", _CHUNKS_MAX)}
        for digest, (intact, required) in self.replica_counts.find_under_replicated(
            table, members, destroyed, referenced
        ).items():
            if uses := [use for use in reader.run_query(find_chunk_uses, {digest}) if use.kind != "upload"]:
                what = f"a chunk of {uses[0].path} is whole on {sorted(intact)}; {required} members must have it"
                self._fail(Violation("chunks keep their copies", f"{what}, by the table {table.slots[digest[0]]}"))

    def describe_misplaced_chunks(self, members: Sequence[SimNode]) -> str | None:
        """Describe the first member that is down or does not store exactly the referenced chunks assigned to it. Return
        None if there is no such member. The cluster must be quiescent."""
        for node in members:
            files = node.machine.disk.chunks
            assigned = _assigned_chunk_digests(node) if node.up else set()
            missing = [digest.hex()[:8] for digest in sorted(assigned) if not files.is_durable(digest)]
            surplus = [digest.hex()[:8] for digest in sorted(files.digests() - assigned)]
            if missing or surplus or not node.up:
                return f"{node.name} lacks the chunks {missing}, and has {surplus}, which nothing needs"
        return None


def _assigned_chunk_digests(node: SimNode) -> set[bytes]:
    """Return the digests of the chunks that a node should store according to its newest placement table."""
    table, chunks = node.service.reader.placement(), node.service.reader.run_query(chunks_by_digest, b"", _CHUNKS_MAX)
    return {ref.digest for ref in chunks if table.owns_slot(node.name, ref.digest[0])}


async def verify_large_files(contents: LargeFileModel, nodes: Sequence[SimNode]) -> None:
    """Raise ``Violation`` unless every node returns the expected bytes for every large file."""

    async def read(path: str, service: Service) -> bytes:
        file = await service.files.open(path, ReadOptions())
        return hash_chunk(b"".join([piece async for piece in file.read(0, file.stat.size)]))

    for node in nodes:
        for path, expected in contents.fingerprints_by_path().items():
            if await node.call(partial(read, path)) != expected:
                raise Violation("every member has every file", f"{path} has other bytes at {node.name}")


def replica_owners_and_minimum(node: SimNode, *, membership_changes: bool) -> tuple[frozenset[str], int]:
    """Return the members that should store a chunk according to ``node``'s configuration, and how many of them must
    have it at all times: a majority. Just after a new member becomes a voter, the chunk may be one replica short of a
    majority, but it is still on more members than the largest minority."""
    voters = node.consensus.configuration.voters
    largest_minority = (len(voters) - 1) // 2
    return voters, largest_minority + 1 if membership_changes else len(voters) // 2 + 1
