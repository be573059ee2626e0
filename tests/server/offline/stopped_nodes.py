"""Builds data directories of stopped nodes, with the same components that a node uses."""

from contextlib import closing
from pathlib import Path

from raftfs.compatibility.version_numbers import FORMAT_VERSION, UNDECIDED
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.consensus import NO_OP, Configuration, Journal, MemberRecord, encode_configuration
from raftfs.server.consensus.log.entries import COMMANDS_TYPE, encode_batch
from raftfs.server.data_directory import Identity, write_identity
from raftfs.server.state import StateMachine, min_format_for_command
from raftfs.server.state.commands import (
    ChunkRef,
    Command,
    CommitFile,
    Envelope,
    SwitchFormat,
    UploadBegin,
    UploadChunk,
    encode,
)

BIG = [bytes([n]) * 100_000 for n in range(3)]
REFS = [ChunkRef(hash_chunk(data), len(data)) for data in BIG]
BIG_BYTES = sum(map(len, BIG))
MEMBERS = Configuration(
    tuple(
        MemberRecord(f"n{n}", f"127.0.0.1:{7410 + n}", f"http://127.0.0.1:{7400 + n}", f"uuid-{n}") for n in (1, 2, 3)
    )
)
TERM = 4


class NodeBuilder:
    """Writes the log and the state of a node's data directory."""

    def __init__(self, data_dir: Path) -> None:
        data_dir.mkdir(parents=True)
        self.data_dir, self.now_ms = data_dir, 1_000
        self._journal = Journal(data_dir / "journal")
        self._journal.setCurrentTerm(TERM, "n2")
        self._journal.hard_state.flush()
        self._state = StateMachine(data_dir / "state.db")
        self.chunks = ChunkStore(data_dir / "chunks")

    @property
    def last_index(self) -> int:
        return self._journal.last_index

    def add(self, *commands: Command, configuration: Configuration | None = None, applied: bool = True) -> int:
        """Append an entry with these commands, a configuration, or a no-op; return its index."""
        self.now_ms += 1
        index, encoded = self.last_index + 1, [self._encode(command) for command in commands]
        members = None if configuration is None else encode_configuration(configuration)
        data = members or (bytes([COMMANDS_TYPE]) + encode_batch(encoded) if commands else NO_OP)
        self._journal.add(data, index, TERM)
        if applied:
            self._state.apply(index, TERM, encoded, members)
        return index

    def _encode(self, command: Command) -> bytes:
        return encode(Envelope(command, self.now_ms, format=min_format_for_command(command)))

    def close(self) -> None:
        self._journal.flush()
        self._journal.close()
        self._state.close()


def build_node(data_dir: Path, number: int = 3, members: Configuration = MEMBERS) -> NodeBuilder:
    """Build a node (by default n3 of n1, n2 and n3) with a small file, a large file and an unfinished upload."""
    log = NodeBuilder(data_dir)
    write_identity(data_dir, Identity(f"uuid-{number}", f"n{number}", "c"))
    log.add()
    log.add(configuration=members)
    log.add(SwitchFormat(UNDECIDED, FORMAT_VERSION))
    log.add(CommitFile("/small", 5, data=b"small"))
    log.add(UploadBegin("/big", 1_000_000))
    for number, (data, ref) in enumerate(zip(BIG, REFS, strict=True)):
        log.chunks.put(ref.digest, data)
        log.add(UploadChunk(2, number * ref.length, ref))
    log.add(CommitFile("/big", BIG_BYTES, upload=2))
    log.add(UploadBegin("/unfinished", 1_000_000))
    log.add(UploadChunk(3, 0, REFS[0]))
    return log


def fully_applied_node(data_dir: Path) -> Path:
    """Build a survivor whose log is applied to its end."""
    with closing(build_node(data_dir)):
        return data_dir


def node_with_unapplied(data_dir: Path) -> Path:
    """Build a survivor whose log has entries beyond those that it knows to be committed."""
    with closing(build_node(data_dir)) as log:
        log.add(CommitFile("/small", 3, data=b"new"), CommitFile("/tail", 4, data=b"tail"), applied=False)
        log.add(applied=False)
        return data_dir
