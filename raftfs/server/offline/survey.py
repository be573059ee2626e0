"""Surveys a stopped node before a recovery: what data it has and lacks, and which entries may be uncommitted.

Only one data directory is read, so the other members' data is unknown. To predict the resulting files, the unapplied
entries are applied to a copy of the state.
"""

import heapq
import shutil
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final, Literal

import msgspec

from raftfs import limits
from raftfs.errors import ConfigError, Conflict
from raftfs.server.chunks import FOLDERS
from raftfs.server.chunks.store import chunk_path, iter_slot
from raftfs.server.consensus import CommittedEntry, Configuration, Journal, decode_configuration, decode_entry
from raftfs.server.data_directory import Identity
from raftfs.server.offline.chunk_check import StoppedChunkStore
from raftfs.server.state import ChunkUse, Reader, StateMachine, commands, copy_database
from raftfs.server.state.commands import ChunkRef, Code, Result, decode_envelope
from raftfs.server.state.queries.chunk_usage import find_chunk_uses, find_content_uses
from raftfs.server.state.reads.chunks import chunks_by_digest, read_chunk_length
from raftfs.server.state.reads.contents import verify_packed_contents
from raftfs.server.state.storage.schema import load_membership_configuration

_PREFIX_BYTES: Final = 6  # of a digest: enough to distinguish millions of chunks


class SurveyMember(msgspec.Struct, frozen=True):
    id: str
    peer: str
    url: str
    uuid: str
    voter: bool


class UnappliedChange(msgspec.Struct, frozen=True):
    """A change in a log entry that is not known to be committed."""

    index: int
    term: int
    kind: str  # the type of the command
    paths: list[str]
    text: str  # a human-readable description
    time_ms: int | None  # by the clock of the leader that proposed it; None for a membership change
    result: str  # its outcome, such as "ok" or "not found"


class Lost(msgspec.Struct, frozen=True):
    """A file, old version or unfinished upload whose data is partly or wholly missing on this node."""

    path: str
    size: int
    revision: int  # at which the version was written
    missing_chunks: int
    missing_bytes: int


class Survey(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of one stopped node's data directory. Sizes are in bytes, times in milliseconds since the epoch."""

    id: str
    cluster_id: str
    uuid: str
    data_dir: str
    role: Literal["voter", "learner", "removed"]
    members: list[SurveyMember]
    members_index: int  # index of the log entry that defines these members
    term: int
    first_index: int
    last_index: int
    last_term: int
    term_runs: list[tuple[int, int]]  # (first index, term) of each run of entries with the same term
    applied_index: int
    applied_term: int
    revision: int  # after the applied entries
    revision_after: int  # after all entries of the log
    last_entry_ms: int | None  # time of the newest command in state and log; None if there is none
    open_entries: int  # entries after the applied ones, which may not be committed
    open_changes: list[UnappliedChange]
    chunks_read: bool  # whether all chunks were verified against their digests
    missing_chunks: int
    missing_bytes: int
    lost_files: list[Lost]  # these three lists: incomplete once all entries of the log are applied
    lost_versions: list[Lost]
    lost_uploads: list[Lost]
    held_chunks: bytes = b""
    """The concatenated digest prefixes of the usable local chunks, sorted; empty without a placement table."""

    @property
    def last_term_and_index(self) -> tuple[int, int]:
        """The term and index of the last log entry, by which voters decide whose log is newer."""
        return self.last_term, self.last_index

    @property
    def corrupt_small_files(self) -> int:
        return sum(not lost.missing_chunks for lost in (*self.lost_files, *self.lost_versions))

    def has_commits_of(self, other: Survey) -> bool:
        """Return True if this node has every entry that the other node knows to be committed."""
        index = other.applied_index
        if index <= self.applied_index:
            return True
        before = [term for first, term in self.term_runs if first <= index]
        return index <= self.last_index and bool(before) and before[-1] == other.applied_term

    @property
    def voters(self) -> list[str]:
        return [member.id for member in self.members if member.voter]

    @property
    def own_member(self) -> SurveyMember | None:
        return next((member for member in self.members if member.id == self.id), None)

    @property
    def is_only_voter(self) -> bool:
        """True if this node can lead without any other member."""
        return self.voters == [self.id] and self.own_member is not None and self.own_member.uuid == self.uuid


def take_survey(data_dir: Path, identity: Identity, *, read_chunks: bool, others: Sequence[Survey] = ()) -> Survey:
    """Examine a stopped node's data directory, which the caller has locked. ``read_chunks``: verify the digest of every
    chunk, not only its length. ``others``: surveys of other survivors, whose chunks do not count as missing. Makes only
    the changes that starting the node would make.

    Raises CorruptData, DataTooNew, DataTooOld, ConfigError (nothing was ever written) or StorageFull (state copy).
    """
    with closing(StateMachine(data_dir / "state.db", verify_reads=False)) as state:  # checks the whole database
        applied, applied_term, revision = state.applied_index, state.applied_term, state.revision
    with closing(Journal(data_dir / "journal", commit_floor=applied)) as journal:
        index, configuration = newest_configuration(data_dir, journal)
        own_member, open_entries = configuration.get(identity.id), range(applied + 1, journal.last_index + 1)
        with _preview_state_after_entries(data_dir, journal, open_entries) as (reader, changes):
            absent = iter_missing_chunks(
                reader,
                data_dir / "chunks",
                read=read_chunks,
                is_expected=lambda digest: not any(_has_digest_prefix(other.held_chunks, digest) for other in others),
            )
            missing = {chunk.digest: chunk.length for chunk in absent}
            is_placed = bool(reader.placement().slots)
            held_chunks = _held_digest_prefixes(reader, data_dir / "chunks", read=read_chunks) if is_placed else b""
            uses = (reader.run_query(find_chunk_uses, missing.keys()) if missing else []) + _uses_of_corrupt_contents(
                reader
            )
            revision_after, clock_ms = reader.newest_revision(), reader.clock_ms()
        return Survey(
            id=identity.id,
            cluster_id=identity.cluster_id,
            uuid=identity.uuid,
            data_dir=str(data_dir),
            role="removed" if own_member is None else "voter" if own_member.voter else "learner",
            members=[SurveyMember(m.id, m.peer, m.url, m.uuid, m.voter) for m in configuration.members],
            members_index=index,
            term=journal.getCurrentTerm(),
            first_index=journal.first_index,
            last_index=journal.last_index,
            last_term=journal.last_term,
            term_runs=journal.term_start_indexes,
            applied_index=applied,
            applied_term=applied_term,
            revision=revision,
            revision_after=revision_after,
            last_entry_ms=clock_ms or None,
            open_entries=len(open_entries),
            open_changes=changes,
            chunks_read=read_chunks and all(other.chunks_read for other in others if other.held_chunks),
            missing_chunks=len(missing),
            missing_bytes=sum(missing.values()),
            lost_files=_lost_files_of_kind(uses, "file"),
            lost_versions=_lost_files_of_kind(uses, "version"),
            lost_uploads=_lost_files_of_kind(uses, "upload"),
            held_chunks=held_chunks,
        )


def newest_configuration(data_dir: Path, journal: Journal) -> tuple[int, Configuration]:
    with closing(Reader(data_dir / "state.db")) as reader:
        applied = reader.run_query(load_membership_configuration)
    found = max((c for c in (applied, journal.configuration) if c is not None), default=None, key=lambda c: c[0])
    if found is None:
        raise ConfigError(
            f"{data_dir} contains no cluster membership, so this node never acknowledged a write and there is nothing "
            "to recover. Start a new cluster with empty data directories"
        )
    return found[0], decode_configuration(found[1])


@contextmanager
def _preview_state_after_entries(
    data_dir: Path, journal: Journal, indices: Sequence[int]
) -> Iterator[tuple[Reader, list[UnappliedChange]]]:
    """Yield a reader of the state with these entries applied, and their changes. The node's state is not modified."""
    if not indices:
        with closing(Reader(data_dir / "state.db")) as reader:
            yield reader, []
        return
    directory = data_dir / "survey"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(mode=0o700)
    try:
        copy_database(data_dir / "state.db", directory / "state.db")
        with closing(StateMachine(directory / "state.db", verify_reads=False)) as state:
            changes = [
                change for index in indices for change in _apply_and_describe_entry(state, decode_entry(journal, index))
            ]
            with closing(Reader(directory / "state.db")) as reader:
                yield reader, changes
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def _apply_and_describe_entry(state: StateMachine, entry: CommittedEntry) -> list[UnappliedChange]:
    results = state.apply(entry.index, entry.term, entry.commands, entry.configuration)
    if state.pacer.needs_emptying:
        state.pacer.empty_if_too_large()
    if entry.configuration is not None:
        names = ", ".join(member.id for member in decode_configuration(entry.configuration).members)
        return [
            UnappliedChange(entry.index, entry.term, "Configuration", [], f"set the members to {names}", None, "ok")
        ]
    pairs = zip(entry.commands, results, strict=True)
    return [_describe_change(entry, command, result) for command, result in pairs]


def _describe_change(entry: CommittedEntry, command: bytes, result: Result) -> UnappliedChange:
    code = result.code.name.lower().replace("_", " ")
    outcome = "retry of an earlier write; changes nothing" if result.replayed else code
    try:
        envelope = decode_envelope(command)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return UnappliedChange(entry.index, entry.term, "", [], "a command that cannot be decoded", None, outcome)
    paths, text = _describe_command(envelope.command, result)
    kind = str(type(envelope.command).__struct_config__.tag)
    return UnappliedChange(entry.index, entry.term, kind, paths, text, envelope.time_ms, outcome)


_DESCRIPTIONS: Final[dict[type, str]] = {
    commands.CommitFile: "write {0.path} ({0.size} bytes)",
    commands.MakeDirectory: "create directory {0.path}",
    commands.PutDirectoryKey: "create directory {0.path}",
    commands.Remove: "delete {0.path}",
    commands.Rename: "rename {0.source} to {0.target}",
    commands.Copy: "copy {0.source} to {0.target}",
    commands.SetMetadata: "change the metadata of {0.path}",
    commands.UploadBegin: "begin an upload to {0.path}",
    commands.UploadChunk: "{0.chunk.length} bytes at offset {0.offset} of upload {0.upload}",
    commands.UploadAbort: "abort an upload",
    commands.UploadExpire: "delete expired uploads",
    commands.SetClock: "set the cluster's time back",
    commands.CompactAppends: "CompactAppends",
    commands.SwitchFormat: "switch to data format {0.version}",
}


def _describe_command(command: commands.Command, result: Result) -> tuple[list[str], str]:
    """Return the paths of a command and a human-readable description."""
    if isinstance(command, commands.CopyVersion):
        command = commands.Copy(command.source.path, command.file.path)
    if isinstance(command, commands.CommitChunk | commands.CompleteMultipart):
        command = command.file
    if isinstance(command, commands.UploadChunk) and result.upload is not None and result.code is Code.OK:
        path = result.upload.path
        return [path], f"{command.chunk.length} bytes at offset {command.offset} of the upload to {path}"
    if isinstance(command, commands.DeleteKeys):
        keys = list(dict.fromkeys(command.changed_paths()))
        return keys, f"delete {keys[0]}" if len(keys) == 1 else f"delete {len(keys)} keys"
    found = (getattr(command, name, None) for name in ("path", "source", "target"))
    template = _DESCRIPTIONS.get(type(command), str(command.__struct_config__.tag))
    return [path for path in found if path], template.format(command)


def iter_missing_chunks(
    reader: Reader, store: Path, *, read: bool, is_expected: Callable[[bytes], bool]
) -> Iterator[ChunkRef]:
    """Yield each referenced chunk that ``is_expected`` here, but is missing, or corrupt beyond what the node can repair
    from its own files. ``read``: also verify the digests."""
    files = StoppedChunkStore(store)
    after = b""
    while page := reader.run_query(chunks_by_digest, after, limits.BACKFILL_PAGE_CHUNKS):
        for chunk in page:
            if is_expected(chunk.digest) and not files.is_usable(chunk.digest, chunk.length, reader, read=read):
                yield chunk
        after = page[-1].digest


def iter_stored_chunks(store: Path) -> Iterator[bytes]:
    """Yield the digests of all chunk files in ascending order. Only one directory is in memory at a time."""
    for slot in range(FOLDERS):
        with suppress(FileNotFoundError):
            yield from sorted(iter_slot(store, slot))


def _held_digest_prefixes(reader: Reader, store: Path, *, read: bool) -> bytes:
    files = StoppedChunkStore(store)
    prefixes = bytearray()
    for digest in heapq.merge(iter_stored_chunks(store), files.iter_only_quarantined()):
        length = reader.run_query(read_chunk_length, digest)
        if length is not None:
            is_held = files.is_usable(digest, length, reader, read=read)
        else:  # a survivor with a longer log may reference it
            is_held = chunk_path(store, digest).exists() and (not read or files.is_intact(digest))
        if is_held:
            prefixes += digest[:_PREFIX_BYTES]
    return bytes(prefixes)


def _has_digest_prefix(prefixes: bytes, digest: bytes) -> bool:
    """Search the packed prefixes in place: a set would take ten times their memory."""

    def prefix_at(offset: int) -> bytes:
        return prefixes[offset : offset + _PREFIX_BYTES]

    wanted = digest[:_PREFIX_BYTES]
    position = bisect_left(range(0, len(prefixes), _PREFIX_BYTES), wanted, key=prefix_at)
    return prefix_at(position * _PREFIX_BYTES) == wanted


def _uses_of_corrupt_contents(reader: Reader) -> list[ChunkUse]:
    """Return the files and old versions whose data in packs is corrupt or missing."""
    lengths = dict[int, int]()
    after: int | None = 0
    while after is not None:
        after, _, corruptions = reader.run_query(verify_packed_contents, after)
        lengths.update((corruption.content, corruption.length) for corruption in corruptions)
    uses = reader.run_query(find_content_uses, lengths) if lengths else {}
    return sorted(use._replace(chunks=0, chunk_bytes=lengths[content]) for content in uses for use in uses[content])


def _lost_files_of_kind(uses: list[ChunkUse], kind: str) -> list[Lost]:
    return [Lost(h.path, h.size, h.revision, h.chunks, h.chunk_bytes) for h in uses if h.kind == kind]


def choose(surveys: Sequence[Survey]) -> Survey:
    """Choose which of several survivors to recover. Among the nodes that have every entry that any survivor has
    applied, take the highest (last term, last index); break ties by the fewest corrupt small files, which other
    survivors cannot bring along as they do chunks, and then by the fewest missing bytes.

    An applied entry is committed and identical on all nodes, so the node that has applied the most has all of them.
    Comparing (last term, last index) alone is not enough: an entry of an old term that a later leader committed may be
    missing from a log that ends with a term between the two (Raft, section 5.4.2).

    Raises ConfigError if the nodes belong to different clusters or one appears twice, or Conflict if they form a
    majority and need no recovery.
    """
    first = surveys[0]
    for other in surveys[1:]:
        if other.cluster_id != first.cluster_id:
            raise ConfigError(
                f"{other.id} belongs to cluster {other.cluster_id!r}, but {first.id} belongs to {first.cluster_id!r}"
            )
    for kind in ("id", "uuid"):
        if len({getattr(survey, kind) for survey in surveys}) < len(surveys):
            raise ConfigError(
                f"two of the surveys being compared have the same {kind}: "
                "each survey (the output of `raftfs cluster recover --dry-run --json`) must come from a different node"
            )
    eligible = [survey for survey in surveys if all(map(survey.has_commits_of, surveys))]
    best = max(
        eligible, key=lambda survey: (survey.last_term_and_index, -survey.corrupt_small_files, -survey.missing_bytes)
    )
    voter_uuids = {member.uuid for member in best.members if member.voter}
    surviving_voters = [survey.id for survey in surveys if survey.uuid in voter_uuids]
    if len(surveys) > 1 and len(surviving_voters) > len(best.voters) // 2:
        raise Conflict(
            f"{', '.join(sorted(surviving_voters))} form a majority of {', '.join(best.voters)}, so no recovery is "
            "needed: start them, and no data will be lost"
        )
    return best
