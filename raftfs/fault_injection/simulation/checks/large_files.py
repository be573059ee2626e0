"""Large files as the judge knows them: their contents, and where the chunks have to be.

A large file consists of blocks, and the name of a block tells its bytes. Each command that changes a large file has the
name of the new block at the end of its idempotency key. So the judge follows the contents in the order of the log, and
compares fingerprints instead of bytes.

``ChunkWatch`` looks at the disks. Every chunk of a file or of an old version has to be whole and durable on a
majority of the voters. Copies that the simulator itself took away since count as there. If a table says which members
hold which chunks, ``promises`` says how many copies there must be.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Final

from raftfs.fault_injection.checkers.invariants import Violation
from raftfs.fault_injection.simulation.checks.replica_counts import Promises
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.options import ReadOptions
from raftfs.server.state.commands import Append, Command, CommitFile, Copy, PatchFile, Placement, Remove

if TYPE_CHECKING:
    from raftfs.fault_injection.simulation.environment.node import Node
    from raftfs.server.service.service import Service

_PREFIX: Final = "/large"
_CHUNKS_MAX: Final = 10_000
OVERWRITES: Final = "-over"
"""The end of the name of a block that does not follow the others, but replaces their bytes from OVERWRITTEN_AT on."""
OVERWRITTEN_AT: Final = 1000
Blocks = tuple[str, ...]
"""The content of a file, as the names of its blocks."""


def large_path(number: int) -> str:
    return f"{_PREFIX}{number}"


@lru_cache(64)
def block(name: str) -> bytes:
    """Return the bytes of a block. Its name begins with its size and a point."""
    size = int(name.partition(".")[0])
    return (f"{name} ".encode() * (size // len(name) + 1))[:size]


@lru_cache(1024)
def fingerprint(blocks: Blocks) -> bytes:
    data = bytearray()
    for name in blocks:
        at = OVERWRITTEN_AT if name.endswith(OVERWRITES) else len(data)
        data[at : at + len(block(name))] = block(name)
    return hash_chunk(bytes(data))


class LargeContents:
    """The contents of all large files, as the commands in the log make them."""

    def __init__(self) -> None:
        self._blocks: dict[str, Blocks] = {}

    def follow(self, command: Command, key: str) -> tuple[str, bytes | None] | None:
        """Follow a command that was carried out. Return the path that it changed, and the fingerprint of the new
        content, None for no file. Return None for a command that changes no large file."""
        match command.file if isinstance(command, PatchFile) else command:
            case CommitFile(path=path, sources=sources) if path.startswith(_PREFIX):
                made = [*(name for source in sources for name in self._blocks[source.path]), _new_block(key)]
            case Append(path=path) if path.startswith(_PREFIX):
                made = [*self._blocks.get(path, ()), _new_block(key)]
            case Copy(source=source, target=path) if path.startswith(_PREFIX):
                made = [*self._blocks[source]]
            case Remove(path=path) if path.startswith(_PREFIX):
                del self._blocks[path]
                return path, None
            case _:
                return None
        self._blocks[path] = tuple(made)
        return path, fingerprint(self._blocks[path])

    def present(self) -> dict[str, bytes]:
        """Return the fingerprint of each file that exists now, by its path."""
        return {path: fingerprint(blocks) for path, blocks in self._blocks.items()}


def _new_block(key: str) -> str:
    return key.rpartition("/")[2]


class ChunkWatch:
    """Checks where the chunks are on the disks of all ``nodes``, and calls ``fail`` with a Violation."""

    def __init__(self, fail: Callable[[BaseException], None], nodes: Mapping[str, Node]) -> None:
        self._fail, self._nodes = fail, nodes
        self.members_change = False
        self.promises = Promises(nodes)
        self._taken: set[tuple[bytes, str]] = set()
        """(digest, node) of the copies that the simulator took away, until the node has the chunk again."""

    def take(self, node: Node, digests: Iterable[bytes]) -> None:
        """Note that the simulator takes these copies away."""
        lost = {digest for digest in digests if node.machine.disk.chunks.holds(digest)}
        self._taken |= {(digest, node.name) for digest in lost}
        self.promises.take(node.name, lost)

    def look(self, newest_index: int) -> None:
        """Check the chunks of all files and their old versions at ``newest_index``, if a node that runs has applied it.
        Older states may still refer to chunks that are rightly gone. So may an upload whose client was told that it is
        broken off."""
        newest = next((n for n in self._nodes.values() if n.up and n.consensus.applied_index >= newest_index), None)
        if newest is None:
            return
        if (table := newest.service.reader.placement()).slots:
            self._look_by_table(newest, table)
            return
        for ref in newest.service.reader.chunks(b"", _CHUNKS_MAX):
            holders = {name for name, node in self._nodes.items() if node.machine.disk.chunks.holds(ref.digest)}
            self._taken -= {(ref.digest, name) for name in holders}
            expected, need = due(newest, ref.digest, members_change=self.members_change)
            taken = {name for name in expected if (ref.digest, name) in self._taken}
            if len(expected & (holders | taken)) >= need and holders:
                continue
            if uses := [use for use in newest.service.reader.chunk_uses({ref.digest}) if use.kind != "upload"]:
                what = f"a chunk of {uses[0].path} is whole on {sorted(holders)}, and was taken from {sorted(taken)}"
                self._fail(Violation("chunks are on a majority", f"{what}; {need} of {sorted(expected)} must have it"))

    def _look_by_table(self, newest: Node, table: Placement) -> None:
        """Check that each chunk has as many copies as were promised, on any members."""
        reader, members = newest.service.reader, newest.consensus.configuration.ids
        self._taken = {
            (digest, name) for digest, name in self._taken if not self._nodes[name].machine.disk.chunks.holds(digest)
        }
        taken = Counter(digest for digest, _ in self._taken)
        referenced = {ref.digest for ref in reader.chunks(b"", _CHUNKS_MAX)}
        for digest, (whole, promised) in self.promises.check(table, members, taken, referenced).items():
            if uses := [use for use in reader.chunk_uses({digest}) if use.kind != "upload"]:
                what = f"a chunk of {uses[0].path} is whole on {sorted(whole)}; {promised} members must have it"
                self._fail(Violation("chunks keep their copies", f"{what}, by the table {table.slots[digest[0]]}"))

    def astray(self, members: Sequence[Node]) -> str | None:
        """Return what is wrong with the chunks of a cluster at rest: each member has to have every chunk that is
        referred to and due to it, and no other. None if all is well."""
        for node in members:
            files = node.machine.disk.chunks
            wanted = _due_chunks(node) if node.up else set()
            lacks = [digest.hex()[:8] for digest in sorted(wanted) if not files.holds(digest)]
            more = [digest.hex()[:8] for digest in sorted(files.digests() - wanted)]
            if lacks or more or not node.up:
                return f"{node.name} lacks the chunks {lacks}, and has {more}, which nothing needs"
        return None


def _due_chunks(node: Node) -> set[bytes]:
    """Return the digests of the chunks that a node should have, by its newest table."""
    table, chunks = node.service.reader.placement(), node.service.reader.chunks(b"", _CHUNKS_MAX)
    return {ref.digest for ref in chunks if table.is_due(node.name, ref.digest[0])}


async def read_back(contents: LargeContents, nodes: Sequence[Node]) -> None:
    """Check that each node returns the right bytes of all large files. Raises Violation."""

    async def read(path: str, service: Service) -> bytes:
        file = await service.files.open(path, ReadOptions())
        return hash_chunk(b"".join([piece async for piece in file.read(0, file.stat.size)]))

    for node in nodes:
        for path, expected in contents.present().items():
            if await node.call(partial(read, path)) != expected:
                raise Violation("every member has every file", f"{path} has other bytes at {node.name}")


def due(node: Node, _digest: bytes, *, members_change: bool) -> tuple[frozenset[str], int]:
    """Return which members should have a chunk, by the configuration that ``node`` knows, and how many of them must
    have it at any time: a majority. After a new member has got its vote, these may be one too few for a while, but
    still more than the largest minority."""
    voters = node.consensus.configuration.voters
    largest_minority = (len(voters) - 1) // 2
    return voters, largest_minority + 1 if members_change else len(voters) // 2 + 1
