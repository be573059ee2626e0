"""Encoding of log entries. The first byte gives the type: a command batch, a configuration, or a term's no-op."""

from collections.abc import Sequence
from typing import Final

import msgspec

from raftfs.common.net.decoding import UNDECODABLE
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.membership import CONFIGURATION_TYPE, decode_configuration
from raftfs.server.consensus.log.segments import ENTRY_DATA_BYTES_MAX
from raftfs.server.consensus.log.worker_thread import WorkerThread

NO_OP: Final = b"\x01"  # the entry that PySyncObj appends at the start of a term
COMMANDS_TYPE: Final = 0x10  # first byte of a command batch; PySyncObj does not know this type and ignores it
_APPLY_ENTRIES_MAX: Final = 64  # per call of the applier; the byte limit below is approximate
_APPLY_BYTES_MAX: Final = 4 * 1024 * 1024

_COMMANDS_PREFIX: Final = bytes([COMMANDS_TYPE])
_batch_decoder = msgspec.msgpack.Decoder(list[bytes])
_batch_checker = msgspec.msgpack.Decoder(list[memoryview])  # validates the same format without copying


class CommittedEntry(msgspec.Struct, frozen=True):
    """A decoded entry: its commands in order (none for a term's no-op), or an encoded configuration."""

    index: int
    term: int
    commands: list[bytes]
    configuration: bytes | None = None


def decode_entry(journal: Journal, index: int) -> CommittedEntry:
    """Read and decode the entry at ``index``. Raises CorruptData if it is corrupt on disk."""
    return _decode(journal, index, journal.data(index))


def _decode(journal: Journal, index: int, data: bytes) -> CommittedEntry:
    if data[0] == CONFIGURATION_TYPE:
        return CommittedEntry(index, journal.term(index), [], data)
    return CommittedEntry(index, journal.term(index), [] if data == NO_OP else decode_batch(memoryview(data)[1:]))


def decode_entries(journal: Journal, first: int, last: int) -> list[CommittedEntry]:
    """Return the entries from ``first`` to ``last``, or a prefix of them if they are too many to apply at once."""
    entries, size = list[CommittedEntry](), 0
    for index in range(first, min(last, first + _APPLY_ENTRIES_MAX - 1) + 1):
        entry = decode_entry(journal, index)
        entries.append(entry)
        size += sum(map(len, entry.commands))
        if size > _APPLY_BYTES_MAX:
            break
    return entries


async def load_entries(journal: Journal, first: int, last: int, thread: WorkerThread) -> list[CommittedEntry]:
    """Like ``decode_entries``, but read the disk in ``thread``. The log must not be compacted meanwhile."""
    if journal.is_cached(first):
        return decode_entries(journal, first, last)
    stored = journal.locate(first, min(last, first + _APPLY_ENTRIES_MAX - 1))
    found = await thread.call(journal.read, stored)
    return [_decode(journal, index, data) for index, data in enumerate(found, first)]


def encode_batch(commands: Sequence[bytes]) -> bytes:
    return msgspec.msgpack.encode(list(commands))


def decode_batch(data: bytes | memoryview) -> list[bytes]:
    """Return the commands of a batch. Raises msgspec.MsgspecError if ``data`` is not a batch."""
    return _batch_decoder.decode(data)


def check_entries(message: m.Append) -> None:
    """Raise ProtocolViolation if an entry's type is unknown, or the terms decrease or exceed the leader's term."""
    if message.prev_index < 1 or message.commit_index < 0:
        raise m.ProtocolViolation(
            f"invalid append request: previous index {message.prev_index}, commit index {message.commit_index}"
        )
    term = message.prev_term
    for entry in message.entries:
        if not term <= entry.term <= message.term:
            raise m.ProtocolViolation(
                f"an entry of term {entry.term} follows one of term {term}, sent by the leader of term {message.term}"
            )
        term = entry.term
        _check_entry_data(entry.data)


def _check_entry_data(data: bytes) -> None:
    if len(data) > ENTRY_DATA_BYTES_MAX:
        raise m.ProtocolViolation(
            f"an entry of {len(data)} bytes has an invalid size and could not be read back from the Raft log"
        )
    try:  # an entry that cannot be decoded would stop every member when it is applied
        if data[:1] == _COMMANDS_PREFIX:
            _batch_checker.decode(memoryview(data)[1:])
        elif data != NO_OP:
            decode_configuration(data)
    except (ValueError, *UNDECODABLE) as error:
        raise m.ProtocolViolation(f"invalid Raft log entry: {error}") from None
