"""Decodes the commands of an entry, and recognizes the plain writes among them. None is an undecodable envelope."""

from collections.abc import Sequence

import msgspec

from raftfs.common.buckets import bucket_of
from raftfs.server.state import commands as c
from raftfs.server.state.commands import Envelope, decode_envelope
from raftfs.server.state.keys.deletion import is_light_deletion


def decode_envelopes(commands: Sequence[bytes]) -> list[Envelope | None]:
    return [_try_decode_envelope(command) for command in commands]


def _try_decode_envelope(command: bytes) -> Envelope | None:
    try:
        return decode_envelope(command)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return None


def is_plain_write(envelope: Envelope | None) -> bool:
    """Return True for an ordinary write of inline data or one chunk, the deletion of a file, and the creation of a
    directory within a bucket."""
    if envelope is None or envelope.clock_step is not None:
        return False
    command = envelope.command
    if type(command) is c.CommitChunk:
        return command.file.imported is None
    if type(command) is c.CommitFile:
        return command.data is not None and command.imported is None
    if type(command) is c.MakeDirectory:
        return bucket_of(command.path) is not None
    if type(command) is c.DeleteKeys:
        return is_light_deletion(command)
    return type(command) is c.Remove and command.kind == "file"


def inline_sizes(envelopes: Sequence[Envelope | None]) -> list[int]:
    commands = (envelope.command for envelope in envelopes if envelope is not None)
    return [len(command.data or b"") for command in commands if type(command) is c.CommitFile]
