"""Keeps the garbage queue across a clean restart, which then needs no comparison of all chunks with the state.

The file is valid only for the state and the chunk directories with which it was saved, and is deleted when it is
loaded. After a crash, a state snapshot, a repair or a run of an older release, all slots are therefore compared.
"""

import logging
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from raftfs.common.disk import fsync
from raftfs.common.disk.space import Space
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.server.chunks import DIGEST_BYTES, ChunkStore, hash_chunk
from raftfs.server.chunks.garbage_queue import QueueContents
from raftfs.server.state import StateMachine

_log = logging.getLogger(__name__)

QUEUE_FILE: Final = "garbage-queue"


class _SavedQueue(msgspec.Struct, frozen=True):
    """The file's content, which follows its BLAKE3 digest."""

    state_hash: bytes  # covers every applied entry and its index
    directory_times_ns: list[int]  # by slot
    contents: QueueContents


def queue_released_chunks(store: ChunkStore, machine: StateMachine) -> None:
    """Move the state machine's released chunks to the garbage queue. Call this only between log entries: a chunk whose
    release is not committed yet would be found referenced, and be forgotten."""
    released = machine.space.take_released_chunks()
    store.garbage.add(QueueContents(released.digests, sorted(released.slots)))


def save_queue(data_dir: Path, store: ChunkStore, machine: StateMachine, space: Space | None = None) -> None:
    """Save the queue of a node that has stopped applying entries and storing chunks. A failure is only logged."""
    if space is not None and space.full:  # the log and the database need the reserve
        return
    path = data_dir / QUEUE_FILE
    queue_released_chunks(store, machine)
    try:
        store.sync_deletions()  # or a power failure could bring back chunks that the queue no longer lists
        saved = _SavedQueue(machine.state_hash, store.directory_times_ns(), store.garbage.contents())
        encoded = msgspec.msgpack.encode(saved)
        fsync.write_durably(path, hash_chunk(encoded) + encoded)
    except OSError as error:
        _log.warning("cannot save %s, so the next start will search all chunks for garbage: %s", path, error)
        with suppress(OSError):
            path.with_suffix(".new").unlink()


def load_queue(data_dir: Path, store: ChunkStore, machine: StateMachine) -> None:
    """Restore the saved queue, if it is valid, into a store that has just been opened. Raises OSError."""
    path = data_dir / QUEUE_FILE
    if not path.exists():
        return
    saved = _read_or_none(path)
    # Durably, before any chunk is stored: after a crash, this file would hide the garbage of the new run.
    path.unlink()
    fsync.sync_directory(data_dir)
    if saved is None or saved.state_hash != machine.state_hash:
        return
    times_ns = zip(saved.directory_times_ns, store.directory_times_ns(), strict=True)
    changed_slots = [slot for slot, (before_ns, now_ns) in enumerate(times_ns) if before_ns != now_ns]
    store.garbage.restore(QueueContents(saved.contents.digests, saved.contents.slots + changed_slots))


def _read_or_none(path: Path) -> _SavedQueue | None:
    try:
        data = path.read_bytes()
        checksum, encoded = data[:DIGEST_BYTES], data[DIGEST_BYTES:]
        return msgspec.msgpack.decode(encoded, type=_SavedQueue) if hash_chunk(encoded) == checksum else None
    except (OSError, *UNDECODABLE):
        return None
