"""The envelope in which the Raft log stores a command, and the MessagePack encoding of commands and results."""

import operator
from functools import reduce
from typing import TYPE_CHECKING, TypeAlias

import msgspec

from raftfs.server.state.command_properties import BaseCommand, added_fields, declared_commands

# ``Command`` is the union of the commands that are declared so far, so every module with commands is imported first.
from raftfs.server.state.commands import (  # noqa: F401
    access,
    cluster,
    directory_settings,
    erasure,
    files,
    history,
    keys,
    lifecycle,
    locking,
    object_lock,
    public_access,
    recovery,
    transactions,
    uploads,
)
from raftfs.server.state.commands.cluster import ClockStep, Placement
from raftfs.server.state.commands.files import Author, PatchFile
from raftfs.server.state.commands.public_access import BucketPolicy, SetBucketPolicy
from raftfs.server.state.commands.results import Result
from raftfs.server.state.commands.transactions import Condition, Transaction
from raftfs.server.state.commands.uploads import UploadBegin, UploadPlan
from raftfs.server.state.lease_claims import Claim
from raftfs.server.state.standby_markers import _ReplicationRecord

if TYPE_CHECKING:
    Command: TypeAlias = BaseCommand
else:  # msgspec selects the type to decode by its tag, from a union
    Command = reduce(operator.or_, declared_commands())


class Envelope(_ReplicationRecord, frozen=True):
    """A command as it is stored in the Raft log, with everything else that its result depends on.

    - ``time_ms``: the cluster's time. The state machine uses the time of an earlier command instead if that is later.
    - ``key``, ``fingerprint``: the idempotency key and a digest of the client's request. A known key returns the stored
      result and changes nothing, or yields KEY_REUSED if the fingerprint differs.
    - ``format``: the oldest data format that supports the command. Under an older one, every release returns INVALID.
    - ``token``: the id of the client's token; 0 if not in the state. A revoked or expired token yields NOT_ALLOWED.
    - ``lease``: yields LEASE_LOST unless the client still holds it.
    - ``clock_step``: extends all leases by its length, once per step, and does not count as steady time.
    - ``author``: the author of the changes if the client has no ``token``, such as a root token. Format 4 ignores it.
    - ``grants_digest``: if the token's grants can change, a digest of those with which the leader authorized the
      command. Yields CATCHING_UP if they have changed since. No such token exists before format 6.
    """

    command: Command
    time_ms: int
    key: str | None = None
    fingerprint: bytes = b""
    format: int = 1
    token: int = 0
    lease: Claim | None = None
    clock_step: ClockStep | None = None
    author: Author | None = None
    grants_digest: bytes | None = None


_encoder = msgspec.msgpack.Encoder(order="deterministic")
_envelope_decoder = msgspec.msgpack.Decoder(Envelope)
_result_decoder = msgspec.msgpack.Decoder(Result)
_plan_decoder = msgspec.msgpack.Decoder(UploadPlan)
_placement_decoder = msgspec.msgpack.Decoder(Placement)


def encode(value: Envelope | Result | UploadPlan) -> bytes:
    """Encode a value as MessagePack, deterministically."""
    return _encoder.encode(omit_unused_fields(value) if type(value) is UploadPlan else value)


def omit_unused_fields(value: Command | UploadPlan | BucketPolicy | Condition) -> object:
    """Return an equivalent of ``value`` that is encoded without its newer fields, as far as they are unused. Stored
    upload plans and policies, and the fingerprints of requests, must be the same as in releases without them."""
    added = added_fields(type(value))
    if not added and not isinstance(value, (PatchFile, SetBucketPolicy, UploadBegin)):
        return value
    fields = [*msgspec.structs.astuple(value)]
    if isinstance(value, Transaction):
        fields[0] = [*map(omit_unused_fields, value.conditions)]
        fields[1] = [*map(omit_unused_fields, value.operations)]
    elif isinstance(value, PatchFile):
        fields[0] = omit_unused_fields(value.file)
    elif isinstance(value, SetBucketPolicy):
        fields[2] = value.policy and omit_unused_fields(value.policy)
    elif isinstance(value, UploadBegin):
        fields[3] = value.plan and omit_unused_fields(value.plan)
    for field in reversed(added):
        if field.added.always_encoded or fields[-1] != field.default:
            break
        del fields[-1]
    return (value.__struct_config__.tag, *fields) if isinstance(value, BaseCommand) else fields


def encode_result_for_hash(result: Result) -> bytes:
    """Encode the part of a result that goes into the state hash: its fields as of format 1. They are listed explicitly
    because newer releases have more fields. ``detail`` is omitted because its wording differs between releases."""
    stat, upload, snapshot, lease = result.stat, result.upload, result.snapshot, result.lease
    return _encoder.encode(
        (
            result.code,
            result.revision,
            result.replayed,
            stat
            and (
                stat.path,
                stat.is_directory,
                stat.inode,
                stat.size,
                stat.revision,
                stat.created_ms,
                stat.modified_ms,
                stat.content_type,
                stat.metadata,
            ),
            upload and (upload.id, upload.path, upload.offset, upload.expires_at_ms),
            snapshot and (snapshot.name, snapshot.revision, snapshot.created_ms, snapshot.expires_at_ms),
            result.pruned,
            [(done.code, done.is_directory, done.inode, done.size, done.revision) for done in result.operations],
            lease and (lease.name, lease.token, lease.holder, lease.acquired_ms, lease.expires_at_ms),
        )
    )


def decode_envelope(data: bytes) -> Envelope:
    """Decode a command envelope. Raises msgspec.DecodeError or ValidationError if this release cannot parse it."""
    return _envelope_decoder.decode(data)


def decode_result(data: bytes) -> Result:
    return _result_decoder.decode(data)


def decode_upload_plan(data: bytes) -> UploadPlan:
    return _plan_decoder.decode(data)


def encode_placement(table: Placement) -> bytes:
    """Encode a table for the database. Without a witness, the bytes are the same as in releases that have none."""
    return _encoder.encode(table if table.witness else msgspec.structs.astuple(table)[:-1])


def decode_placement(data: bytes) -> Placement:
    return _placement_decoder.decode(data)
