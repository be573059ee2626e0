"""Commands that change the whole cluster: its settings, placement, data format and time."""

from typing import Annotated

from raftfs.server.state.command_properties import Added, BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.standby_markers import _ReplicationRecord


@declare(Weight.LIGHT, Space.NONE, Changes.BUCKET_CACHE, Standby.ACCEPTS, since=1)
class SetSettings(BaseCommand, frozen=True, tag="SetSettings"):
    """Change cluster settings (see ``history.settings``). A value of None restores the default."""

    values: dict[str, int | None]


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=4)
class SetPlacement(BaseCommand, frozen=True, tag="Place"):
    """Replace the ``Placement`` table. Rejected unless the current table has the number ``expected_number``."""

    expected_number: int
    replicas: int = 0
    slots: list[list[str]] = []
    draining: list[str] = []
    witness: Annotated[str, Added(5, always_encoded=True)] = ""


@declare(Weight.LIGHT, Space.NONE, Changes.BUCKET_CACHE, Standby.ACCEPTS, since=0)
class SwitchFormat(BaseCommand, frozen=True, tag="SwitchVersion"):
    """Activate the data format ``version`` for all following commands. Rejected unless the active format is
    ``expected`` (0: none chosen yet) and older than ``version``. A node that does not support ``version`` stops.
    ``nonce``: random bytes that only affect the state hash, from which ``timelines`` derives the cluster's identity."""

    expected: int
    version: int
    nonce: bytes = b""


@declare(Weight.LIGHT, Space.NONE, Changes.BUCKET_CACHE, Standby.ACCEPTS, since=5)
class SetCorsOrigins(BaseCommand, frozen=True, tag="SetCorsOrigins"):
    """Replace the origins that S3 gateways allow for buckets without CORS rules."""

    origins: list[str]


@declare(Weight.HEAVY, Space.NONE, Changes.BUCKET_CACHE, Standby.ACCEPTS, since=4)
class SetClock(BaseCommand, frozen=True, tag="SetClock"):
    """Rewind the state's time to ``time_ms`` after wrong clocks moved it ahead. Never moves the time forward."""

    time_ms: int


class ClockStep(_ReplicationRecord, frozen=True):
    """A jump of the cluster's time by ``length_ms`` from ``from_ms``: the clocks were set, or all members were down."""

    from_ms: int
    length_ms: int


class Placement(_ReplicationRecord, frozen=True):
    """The placement table, which assigns chunks to members.

    ``number`` increases with each table; 0 if none was ever set. ``replicas``: the replication factor; 0 means that
    every member stores every chunk, and ``slots`` is empty. ``slots``: the ids of the replica owners, indexed by the
    first byte of a digest. ``draining``: members that will be removed, whose replicas do not count. ``witness``: the
    member that is never assigned a slot and stores chunks only as a substitute, if any.
    """

    number: int = 0
    replicas: int = 0
    slots: list[list[str]] = []
    draining: list[str] = []
    witness: str = ""

    @property
    def write_quorum(self) -> int:
        """The number of replicas that a chunk needs before the log may reference it; 0: a majority of the voters."""
        return self.replicas // 2 + 1 if self.replicas else 0

    def replica_owners(self, digest: bytes) -> frozenset[str] | None:
        """Return the ids of the members that should store a chunk, or None if every member should."""
        return frozenset(self.slots[digest[0]]) if self.slots else None

    def owns_slot(self, member: str, slot: int) -> bool:
        """Return True if a member should store the chunks whose digests start with the byte ``slot``."""
        return not self.slots or member in self.slots[slot]
