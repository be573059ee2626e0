"""Serves a batch of reads from a node's data directory, given the node's response to their barrier."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

import msgspec

import raftfs
from raftfs import limits
from raftfs.common.buckets import bucket_of
from raftfs.common.http.conditions import parse_range
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.protocol.local_reads import FallbackReason, LocalRead, LocalResponse, MemberName, ReplicaUnusable
from raftfs.common.protocol.multiplexing_protocol import FramedEntry
from raftfs.common.thread_pool import to_thread
from raftfs.errors import CorruptData, RaftfsError
from raftfs.server.data_directory import read_identity
from raftfs.server.local_replica.chunks import LocalChunks
from raftfs.server.local_replica.state import LocalState
from raftfs.server.service.caller import Caller
from raftfs.server.service.files.local_read_barrier import LocalReadBarrier, process_name
from raftfs.server.service.files.misses import describe_missing_file
from raftfs.server.service.files.piece_reader import PieceRange
from raftfs.server.service.files.reads import find_piece_ranges, framed_entry
from raftfs.server.state.commands import FileVersion, Stat
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.storage.read_hooks import HooksUnavailable
from raftfs.server.state.tables.patches import find_patched

LOCAL_READ_BYTES_MAX: Final = 256 * limits.CHUNK_BYTES  # a longer range is read by a node, which looks it up in steps

_decode_barrier: Final = msgspec.msgpack.Decoder(LocalReadBarrier).decode


class _ShortRead(NamedTuple):
    """A range that is still to be read from chunks, in one piece."""

    entry: FramedEntry
    parts: list[PieceRange]


_Lookup: TypeAlias = LocalResponse | _ShortRead | FallbackReason


class LocalReplica:
    """A ``ReplicaReader`` for the node with this ``data_dir``. It opens nothing until it is used, on one event loop."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir.absolute()
        self._state: LocalState | None = None
        self._chunks: LocalChunks | None = None

    def __repr__(self) -> str:
        return f"<LocalReplica {self._data_dir}>"

    async def identify_member(self) -> MemberName:
        try:
            identity = await to_thread(read_identity, self._data_dir)
        except (OSError, CorruptData) as error:
            raise ReplicaUnusable("directory", f"cannot read {self._data_dir}: {error}") from None
        if identity is None:
            raise ReplicaUnusable("directory", f"{self._data_dir} is not the data directory of a node")
        return MemberName(identity.cluster_id, identity.id)

    def barrier_query(self) -> str:
        if self._state is None:
            return "frames=0"
        view = self._state.view
        return f"run={self._state.run}&salts={view.salts.hex()}&frames={view.frame_count}"

    def release_files(self) -> None:
        state, self._state = self._state, None
        if state is not None:
            state.close()
        if self._chunks is not None:
            self._chunks.forget_cached_data()

    async def close(self) -> None:
        self.release_files()
        if self._chunks is not None:
            await self._chunks.close()

    def serve(self, barrier: bytes, reads: Sequence[LocalRead]) -> None:
        decoded = _decode_and_check(barrier)
        state = self._open_state(decoded)
        if self._chunks is None:
            self._chunks = LocalChunks(self._data_dir / "chunks")
        lookups = self._look_up_all(state, self._chunks, decoded, reads)
        chunk_reads = []
        for read, found in zip(reads, lookups, strict=True):
            if isinstance(found, LocalResponse):
                read.respond(found)
            elif isinstance(found, _ShortRead):
                send = partial(_respond_with_body, read, found.entry)
                chunk_reads.append(self._chunks.prepare_read(found.parts, send, partial(read.fall_back, "chunk")))
            else:
                read.fall_back(found)
        self._chunks.queue.add(chunk_reads)

    def _open_state(self, barrier: LocalReadBarrier) -> LocalState:
        if self._state is not None and self._state.run == barrier.run:
            return self._state
        self.release_files()  # the node may have replaced them
        try:
            state = LocalState(self._data_dir / "state.db", barrier.run)
        except OSError as error:
            raise ReplicaUnusable("directory", f"cannot read {error.filename}: {error.strerror}") from None
        if not state.view.owns(barrier.position):
            state.close()
            raise ReplicaUnusable("directory", f"the running member does not use {self._data_dir}")
        self._state = state
        return state

    def _look_up_all(
        self, state: LocalState, chunks: LocalChunks, barrier: LocalReadBarrier, reads: Sequence[LocalRead]
    ) -> list[_Lookup]:
        """Return results that all come from the barrier's state."""
        unavailable: list[_Lookup] = ["state"] * len(reads)
        lookups = unavailable
        try:
            if state.try_advance(barrier.position):
                batch = _Batch(state, chunks, barrier)
                lookups = [batch.look_up(read) for read in reads]
        except CorruptData:
            pass  # a page is not cached, or one of the cases below
        except HooksUnavailable as reason:
            raise ReplicaUnusable("directory", f"this build of Python cannot verify pages: {reason}") from None
        if state.view.is_at(barrier.position) and not state.view.is_intact():
            self.release_files()  # SQLite may have cached a page of a later state
            return unavailable
        if (page := state.view.corrupt_page) is not None:
            self.release_files()
            raise ReplicaUnusable("state", f"page {page} of {state.view.path} is corrupt")
        return lookups


def _decode_and_check(body: bytes) -> LocalReadBarrier:
    try:
        barrier = _decode_barrier(body)
    except UNDECODABLE as error:
        raise ReplicaUnusable("node", f"the node's response is invalid: {error}") from None
    if barrier.release != raftfs.__version__:
        raise ReplicaUnusable("node", f"the node runs release {barrier.release}, not {raftfs.__version__}")
    if barrier.process == process_name():  # closing a file of the database would drop the node's locks
        raise ReplicaUnusable("node", "the node runs in the gateway's own process")
    return barrier


def _respond_with_body(read: LocalRead, entry: FramedEntry, body: bytes) -> None:
    read.respond(LocalResponse(entry, entry.bucket_stamp, len(body), body))


class _Batch:
    """The lookups of the reads that share a barrier."""

    def __init__(self, state: LocalState, chunks: LocalChunks, barrier: LocalReadBarrier) -> None:
        self._state = state
        self._reader = state.reader
        self._chunks = chunks
        self._barrier = barrier
        self._callers = {key: Caller("S3 key", grants) for key, grants in barrier.grants.items()}
        self._revision = state.reader.revision()

    def look_up(self, read: LocalRead) -> _Lookup:
        # After a quorum recovery, the node may belong to another cluster than the one that gets the client's writes.
        if read.leader_url != self._barrier.leader_url:
            return "leader"
        if (caller := self._callers.get(read.key)) is None:
            return "key"
        if not caller.has_role("get", read.path):
            return "permission"
        try:
            return self._look_up_file(read, caller)
        except CorruptData, OSError:
            return "state"
        except RaftfsError:  # such as an invalid range
            return "unsupported"

    def _look_up_file(self, read: LocalRead, caller: Caller) -> _Lookup:
        bucket = self._state.buckets.state_of(read.path)
        found = (
            self._reader.run_query(stat_path, read.path)
            if read.is_head
            else self._reader.run_query(open_version, read.path)
        )
        if found is None:
            miss = describe_missing_file(self._reader, bucket, read.path, lambda _marker: True)
            # The marker may be that of an earlier owner of the key's prefix, which only a node decides.
            if miss.marker_id and not caller.has_role("get", bucket_of(read.path) or read.path, is_directory=True):
                return "permission"
            return LocalResponse(None, bucket.stamp, miss=miss)
        stat = bucket.with_version_id(found if isinstance(found, Stat) else found.stat)
        if stat.is_directory or self._state.has_object_lock(stat):
            return "unsupported"
        if isinstance(found, Stat):
            return LocalResponse(framed_entry(stat, self._revision, bucket.stamp, 0), bucket.stamp)
        start, stop = parse_range(read.byte_range, stat.size) or (0, stat.size)
        return self._look_up_content(found, framed_entry(stat, self._revision, bucket.stamp, start), stop)

    def _look_up_content(self, version: FileVersion, entry: FramedEntry, stop: int) -> _Lookup:
        length = stop - entry.start
        if version.data is not None or not length:
            return LocalResponse(entry, entry.bucket_stamp, length, (version.data or b"")[entry.start : stop])
        if length <= limits.FRAMED_BODY_BYTES_MAX:
            return _ShortRead(entry, find_piece_ranges(self._reader, version, entry.start, stop))
        if length > LOCAL_READ_BYTES_MAX or self._reader.run_query(find_patched, version.content) is not None:
            return "unsupported"
        if self._barrier.verifies_once:  # the node sends verified chunks without reading them, which is cheaper
            return "unsupported"
        parts = find_piece_ranges(self._reader, version, entry.start, stop)
        return LocalResponse(entry, entry.bucket_stamp, length, stream=partial(self._chunks.stream, parts))
