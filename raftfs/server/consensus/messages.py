"""The Raft messages between members, as msgspec structures, and their encoding (MessagePack).

Field names follow the Raft paper (figure 2). ``seq`` numbers the appends of a process; a reset that answers an append
older than the last reset is stale. Entries carry their term; their index follows from ``prev_index``.

A message is encoded as an array that begins with its tag, which never changes. New fields go at the end, with a
default, as older releases skip them. A new message needs a higher ``PROTOCOL_VERSION``, and may be sent only to members
whose greeting names that version.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

COUNT_MAX: Final = 2**62
"""Upper limit of terms, indexes and numbers in messages. No real one comes near it. A forged one is refused before the
numbers that follow it grow too large for the fields on disk."""

Count = Annotated[int, msgspec.Meta(ge=0, le=COUNT_MAX)]


class ProtocolViolation(Exception):
    """A peer sent a message that no correct member sends. Its connection is closed, and the message is not used."""


class _Message(msgspec.Struct, frozen=True, array_like=True):
    """Base class of the messages. ``term``: the sender's, unless the message says otherwise."""

    term: Count


class WireEntry(msgspec.Struct, frozen=True, array_like=True):
    """A log entry in an ``Append``."""

    term: Count
    data: bytes


class Position(msgspec.Struct, frozen=True, array_like=True):
    """What the data directory with the UUID ``directory`` has durably stored: the term ``term``, that term's entry
    ``index`` (0: none is known), and all committed entries up to ``committed``."""

    directory: Annotated[str, msgspec.Meta(max_length=64)]
    term: Count
    index: Count = 0
    committed: Count = 0


class Append(_Message, frozen=True, tag="Append"):
    """AppendEntries, also the heartbeat if it has no entries. The first entry has index ``prev_index + 1``.
    ``time_ms``: the cluster's time in ms since 1970. ``positions``: those of all members, if they have advanced."""

    seq: Count
    prev_index: Count
    prev_term: Count
    commit_index: Count
    entries: list[WireEntry]
    time_ms: Count | None = None
    positions: list[Position] | None = None


class SnapshotRequired(_Message, frozen=True, tag="Behind"):
    """The leader's log begins at ``first_index``, and the follower's log ends before that, so the follower has to fetch
    a state snapshot."""

    first_index: Count


class AppendAck(_Message, frozen=True, tag="AppendAck"):
    """Answer to ``Append``: up to ``match_index``, the sender's log is durable and equals that of the leader of
    ``term``.

    With ``reset``, the append did not fit the sender's log, and the leader should go on from ``match_index + 1``: a
    hint, nothing is verified. Without ``counts``, the sender rejoins: the leader may send more, but counts the
    acknowledgement for no majority. ``clock_ms``: the sender's wall clock.
    """

    seq: Count
    match_index: Count
    reset: bool
    counts: bool = True
    clock_ms: Count | None = None


class VoteRequest(_Message, frozen=True, tag="VoteRequest"):
    """RequestVote. ``transfer``: the leader itself asked for this election, so members that hear it may grant it."""

    last_log_index: Count
    last_log_term: Count
    transfer: bool = False


class PreVote(_Message, frozen=True, tag="PreVote"):
    """Asks if the receiver would vote for a member with this log in ``term``, which is one above the sender's. It
    changes neither side's term or vote."""

    last_log_index: Count
    last_log_term: Count


class PreVoteGrant(_Message, frozen=True, tag="PreVoteGrant"):
    """The sender would vote for the receiver in ``term``, the term that was asked for."""


class TimeoutNow(_Message, frozen=True, tag="TimeoutNow"):
    """The leader of ``term`` hands its leadership over: the receiver is to begin an election at once (Raft
    dissertation, section 3.10)."""


class VoteGrant(_Message, frozen=True, tag="VoteGrant"):
    """The sender votes for the receiver in ``term``. ``clock_ms``: the sender's wall clock."""

    clock_ms: Count | None = None


class StaleTerm(_Message, frozen=True, tag="StaleTerm"):
    """Answer to a message of an older term. ``term`` is the sender's current one, which the receiver adopts."""


class Probe(_Message, frozen=True, tag="Probe"):
    """ReadIndex: the leader of ``term`` asks if the receiver knows of no newer term. ``number`` comes back in the
    answer."""

    number: Count


class ProbeAck(_Message, frozen=True, tag="ProbeAck"):
    """Answer to ``Probe``: the sender knows of no term newer than ``term``."""

    number: Count


class ReadIndexRequest(_Message, frozen=True, tag="ReadIndexRequest"):
    """A follower asks the leader for a read index. ``number`` comes back in the answer."""

    number: Count


class ReadIndexAnswer(_Message, frozen=True, tag="ReadIndexAnswer"):
    """The answer to ``ReadIndexRequest``. ``index``: reads that wait until this entry is applied are linearizable. None
    if the sender does not lead (any more)."""

    number: Count
    index: Count | None


class RejoinQuestion(_Message, frozen=True, tag="RejoinQuestion"):
    """A member that rejoins asks for the receiver's term and, if the receiver leads, for the end of its log."""

    number: Count


class LogSummary(msgspec.Struct, frozen=True, array_like=True):
    """A member's log: its last entry, and the ``voters`` of its newest configuration, which is at
    ``configuration_index``. ``rolled_back``: the log is undamaged, but older than the member had reported."""

    last_term: Count
    last_index: Count
    configuration_index: Count
    configuration_committed: bool
    voters: list[str]
    rolled_back: bool


class RejoinAnswer(_Message, frozen=True, tag="RejoinAnswer"):
    """Answer to ``RejoinQuestion``. ``term`` is the sender's current one; with ``sure``, the sender has never voted in
    a later one. ``last_index``: the end of the leader's log, None if the sender does not lead. ``commit_index``: the
    leader's, None as long as it has committed no entry of its own term, as it may be out of date until then."""

    number: Count
    sure: bool
    last_index: Count | None
    commit_index: Count | None
    log: LogSummary | None = None


Message = (
    Append | SnapshotRequired | AppendAck | VoteRequest | VoteGrant | PreVote | PreVoteGrant | TimeoutNow | StaleTerm
    | Probe | ProbeAck | ReadIndexRequest | ReadIndexAnswer | RejoinQuestion | RejoinAnswer
)  # fmt: skip

READS: Final = (Probe, ProbeAck, ReadIndexRequest, ReadIndexAnswer)
"""The messages of linearizable reads: they change neither terms nor logs."""

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


def encode(message: Message) -> bytes:
    return _encoder.encode(message)


def decode(raw: bytes | memoryview) -> Message:
    """Decode a message. Raises msgspec.MsgspecError for anything else (wrong shape or types)."""
    return _decoder.decode(raw)
