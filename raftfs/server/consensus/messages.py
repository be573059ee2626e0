"""The Raft messages between members, and their MessagePack encoding.

Field names follow figure 2 of the Raft paper. ``seq`` numbers a process's appends; a reset in response to an append
older than the last reset is stale. Entries carry their term, and their index follows from ``prev_index``.

A message is encoded as an array that starts with its tag, which never changes. New fields go at the end and need a
default; older releases skip them. A new message needs a higher ``PROTOCOL_VERSION``, and may be sent only to members
that announce that protocol version in the handshake.
"""

from typing import Annotated, Final

import msgspec

COUNT_MAX: Final = 2**62
"""Upper limit of terms, indexes and numbers in messages. Real values never approach it; it rejects a forged value
before its successors overflow the fields on disk."""

Count = Annotated[int, msgspec.Meta(ge=0, le=COUNT_MAX)]


class ProtocolViolation(Exception):
    """A peer sent a message that no correct member sends. The message is dropped and the connection closed."""


class _Message(msgspec.Struct, frozen=True, array_like=True):
    """Base class of Raft messages. ``term`` is the sender's term unless the subclass says otherwise."""

    term: Count


class WireEntry(msgspec.Struct, frozen=True, array_like=True):
    term: Count
    data: bytes


class LogPosition(msgspec.Struct, frozen=True, array_like=True):
    """How far a member has durably advanced. ``directory`` is its data directory's UUID, ``term`` its term, ``index``
    an entry of that term (0 if none is known), and ``committed`` the last committed entry in its log."""

    directory: Annotated[str, msgspec.Meta(max_length=64)]
    term: Count
    index: Count = 0
    committed: Count = 0


class Append(_Message, frozen=True, tag="Append"):
    """AppendEntries, or a heartbeat if it has no entries. The first entry has index ``prev_index + 1``. ``time_ms`` is
    the cluster time in Unix ms. ``positions`` holds all members' log positions if any has advanced."""

    seq: Count
    prev_index: Count
    prev_term: Count
    commit_index: Count
    entries: list[WireEntry]
    time_ms: Count | None = None
    positions: list[LogPosition] | None = None


class StateSnapshotRequired(_Message, frozen=True, tag="Behind"):
    """Tells a follower to fetch a state snapshot, because its log ends before the leader's ``first_index``."""

    first_index: Count


class AppendAck(_Message, frozen=True, tag="AppendAck"):
    """Response to ``Append``: the sender's log is durable and matches the leader's up to ``match_index``.

    With ``reset``, the append did not match, and ``match_index + 1`` is only an unverified hint of where to resume.
    ``counts`` is False while the sender is rejoining: the leader may send more entries, but must not count the
    acknowledgement towards a majority. ``clock_ms`` is the sender's wall clock.
    """

    seq: Count
    match_index: Count
    reset: bool
    counts: bool = True
    clock_ms: Count | None = None


class VoteRequest(_Message, frozen=True, tag="VoteRequest"):
    """RequestVote. With ``transfer``, the leader requested this election, so its followers may grant the vote."""

    last_log_index: Count
    last_log_term: Count
    transfer: bool = False


class PreVote(_Message, frozen=True, tag="PreVote"):
    """Asks whether the receiver would vote for the sender in its next term, ``term``. Changes no term or vote."""

    last_log_index: Count
    last_log_term: Count


class PreVoteGrant(_Message, frozen=True, tag="PreVoteGrant"):
    """The sender would vote for the receiver in the requested ``term``."""


class TimeoutNow(_Message, frozen=True, tag="TimeoutNow"):
    """Leadership transfer: tells the receiver to start an election immediately (Raft dissertation, section 3.10)."""


class VoteGrant(_Message, frozen=True, tag="VoteGrant"):
    """The sender votes for the receiver in ``term``. ``clock_ms`` is the sender's wall clock."""

    clock_ms: Count | None = None


class StaleTerm(_Message, frozen=True, tag="StaleTerm"):
    """Response to a message from an older term. The receiver adopts ``term``, the sender's current term."""


class Probe(_Message, frozen=True, tag="Probe"):
    """ReadIndex: the leader asks for confirmation that there is no newer term. The response echoes ``number``."""

    number: Count


class ProbeAck(_Message, frozen=True, tag="ProbeAck"):
    """Response to ``Probe``: the sender knows no term newer than ``term``."""

    number: Count


class ReadIndexRequest(_Message, frozen=True, tag="ReadIndexRequest"):
    """A follower's request for a read index. The response echoes ``number``."""

    number: Count


class ReadIndexAnswer(_Message, frozen=True, tag="ReadIndexAnswer"):
    """Response to ``ReadIndexRequest``. A read is linearizable once the entry ``index`` is applied. ``index`` is None
    if the sender is not the leader."""

    number: Count
    index: Count | None


class RejoinQuestion(_Message, frozen=True, tag="RejoinQuestion"):
    """A rejoining member's request for the receiver's term and, if the receiver leads, its last log index."""

    number: Count


class LogSummary(msgspec.Struct, frozen=True, array_like=True):
    """A member's last log entry, and the ``voters`` of its newest configuration at ``configuration_index``.
    ``rolled_back`` means that the log is intact, but older than the member once reported."""

    last_term: Count
    last_index: Count
    configuration_index: Count
    configuration_committed: bool
    voters: list[str]
    rolled_back: bool


class RejoinAnswer(_Message, frozen=True, tag="RejoinAnswer"):
    """Response to ``RejoinQuestion``, with the sender's current ``term``. With ``term_is_certain``, the sender has
    never voted in a later term. ``last_index`` and ``commit_index`` are None unless the sender leads. ``commit_index``
    is also None until the leader has committed an entry of its own term, because it may be out of date until then."""

    number: Count
    term_is_certain: bool
    last_index: Count | None
    commit_index: Count | None
    log: LogSummary | None = None


Message = (
    Append
    | StateSnapshotRequired
    | AppendAck
    | VoteRequest
    | VoteGrant
    | PreVote
    | PreVoteGrant
    | TimeoutNow
    | StaleTerm
    | Probe
    | ProbeAck
    | ReadIndexRequest
    | ReadIndexAnswer
    | RejoinQuestion
    | RejoinAnswer
)

READ_INDEX_MESSAGES: Final = (Probe, ProbeAck, ReadIndexRequest, ReadIndexAnswer)
"""These messages change neither terms nor logs."""

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


def encode(message: Message) -> bytes:
    return _encoder.encode(message)


def decode(raw: bytes | memoryview) -> Message:
    """Decode a message. Raises msgspec.MsgspecError if its shape or types are wrong."""
    return _decoder.decode(raw)
