"""Encoding and decoding of log entries. The first byte of an entry says what it holds: a batch of commands, a
configuration of the members, or nothing (the no-op that begins a term)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from raftfs.net.decoding import UNDECODABLE
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.membership import CONFIGURATION, decode_configuration
from raftfs.server.consensus.log.segments import DATA_BYTES_MAX

NO_OP: Final = b"\x01"  # the entry that PySyncObj appends at the start of a term
COMMANDS: Final = 0x10  # first byte of a batch of commands; a type that PySyncObj does not know and leaves alone
_APPLY_ENTRIES_MAX: Final = 64  # at most so many entries, and about so many bytes, are applied in one transaction
_APPLY_BYTES_MAX: Final = 4 * 1024 * 1024

_COMMANDS: Final = bytes([COMMANDS])
_batch_decoder = msgspec.msgpack.Decoder(list[bytes])
_batch_checker = msgspec.msgpack.Decoder(list[memoryview])  # accepts the same, and copies nothing


class Entry(msgspec.Struct, frozen=True):
    """A committed entry: its commands in order (none for the no-op at the start of a term), or a configuration (as
    ``membership.decode_configuration`` takes it)."""

    index: int
    term: int
    commands: list[bytes]
    configuration: bytes | None = None


def decode_entry(journal: Journal, index: int) -> Entry:
    """Read and decode the entry at ``index``. Raises CorruptData if it is damaged on disk."""
    data = journal.data(index)
    if data[0] == CONFIGURATION:
        return Entry(index, journal.term(index), [], data)
    return Entry(index, journal.term(index), [] if data == NO_OP else decode_batch(memoryview(data)[1:]))


def decode_entries(journal: Journal, first: int, last: int) -> list[Entry]:
    """Return the entries from ``first`` to ``last``, or only the first of them if there are more than should be applied
    at a time."""
    entries, size = list[Entry](), 0
    for index in range(first, min(last, first + _APPLY_ENTRIES_MAX - 1) + 1):
        entry = decode_entry(journal, index)
        entries.append(entry)
        size += sum(map(len, entry.commands))
        if size > _APPLY_BYTES_MAX:
            break
    return entries


def encode_batch(commands: Sequence[bytes]) -> bytes:
    return msgspec.msgpack.encode(list(commands))


def decode_batch(data: bytes | memoryview) -> list[bytes]:
    """Return the commands of a batch. Raises msgspec.MsgspecError if ``data`` is not one."""
    return _batch_decoder.decode(data)


def check_entries(message: m.Append) -> None:
    """Check the entries of a received append: their terms must not fall nor exceed the leader's, and each must have a
    type that raftfs writes. Raises ProtocolViolation."""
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
        _check_data(entry.data)


def _check_data(data: bytes) -> None:
    if len(data) > DATA_BYTES_MAX:
        raise m.ProtocolViolation(
            f"an entry of {len(data)} bytes has an invalid size and could not be read back from the Raft log"
        )
    try:  # an entry that cannot be decoded would stop every member when it is applied
        if data[:1] == _COMMANDS:
            _batch_checker.decode(memoryview(data)[1:])
        elif data != NO_OP:
            decode_configuration(data)
    except (ValueError, *UNDECODABLE) as error:
        raise m.ProtocolViolation(f"invalid Raft log entry: {error}") from None
