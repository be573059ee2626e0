"""The placement of large-file data on the members, and the witness."""

from pydantic import Field

from raftfs import limits
from raftfs.common.wording import describe_duration, human_bytes
from raftfs.models.base import _Request, _Response


class MemberPlacement(_Response):
    """One member's share of the large-file data. That data is partitioned into 256 slots, which are assigned to
    members.

    - ``slots``: the number of slots that the member stores.
    - ``disk_bytes``: the capacity of its disk, or null if the member is unreachable.
    - ``leaving``: true if the member is draining. It can be removed once the other members have all of its chunks.
    - ``missing_bytes``: the amount of data that it still has to fetch for its current slots.
    - ``planned_slots``, ``fetch_bytes``: if a plan was requested, the number of slots that the member would store and
      the additional data that it would fetch.
    """

    id: str
    disk_bytes: int | None
    slots: int
    missing_bytes: int | None = None
    leaving: bool = False
    planned_slots: int | None = None
    fetch_bytes: int | None = None


class WitnessReport(_Response):
    """The witness: a voting member that stores large files only while it stands in for a data node.

    - ``free_bytes``: the space that it has left for them; 0 if it is full, and null if it is unreachable or draining.
    - ``write_bytes_per_s``: the average rate at which large files were written to the cluster in the last hour, or
      since the witness started; null if unknown.
    - ``outage_s``: an estimate of how much longer it can stand in: ``free_bytes`` divided by that rate. Null if the
      rate is 0 or unknown, unless the witness is full.
    - ``stands_in_for``: the data nodes that are unreachable, full or have a storage fault, if writes of large files now
      need the witness.
    - ``cannot_stand_in_for``: those data nodes, if they are so many that large files are rejected even with the
      witness. ``outage_s`` is then 0.
    """

    id: str
    free_bytes: int | None = None
    write_bytes_per_s: int | None = None
    outage_s: int | None = None
    stands_in_for: list[str] = []
    cannot_stand_in_for: list[str] = []

    def describe(self) -> str:
        """Return a sentence that says how long an outage of a data node may last."""
        name, absent = f"the witness {self.id}", ", ".join(self.stands_in_for)
        if self.free_bytes is None:
            return f"{name} is unreachable or draining, so it cannot stand in for a data node"
        if self.cannot_stand_in_for:
            unavailable = " and ".join(self.cannot_stand_in_for)
            return f"{name} cannot stand in for {unavailable} at once, so large files are rejected"
        if not self.free_bytes and absent:
            return f"{name} has no space left to stand in for {absent}, so large files are rejected"
        if not self.free_bytes:
            return f"{name} has no space to stand in for a data node, so large files would be rejected in an outage"
        room = human_bytes(self.free_bytes)
        text = f"{name} is standing in for {absent} and has {room} left" if absent else f"{name} has {room}"
        text += " for large files" if absent else " for the large files written during an outage of a data node"
        if self.outage_s is None or not self.write_bytes_per_s:
            return f"{text} (no time estimate, because none were written recently)"
        duration, rate = describe_duration(self.outage_s * 1000), human_bytes(self.write_bytes_per_s)
        return f"{text}: an estimated {duration} at the recent write rate of {rate}/s"


class PlacementRequest(_Request):
    """The body of ``POST /v1/cluster/placement``. Omitted fields keep their current values.

    - ``copies``: the replication factor for large files; 0 keeps a replica on every member.
    - ``without``: members to drain before they are removed, in addition to those already draining. An empty list
      cancels all drains.
    - ``with_members``: members to stop draining.
    - ``witness``: the member that stores large files only while a data node is down. An empty string makes the current
      witness a data node.
    - ``number``: if given, the request succeeds only if the current placement still has this number.
    """

    copies: int | None = Field(default=None, ge=0, le=limits.MEMBERS_MAX)
    without: list[str] | None = None
    with_members: list[str] | None = None
    witness: str | None = None
    number: int | None = None


class PlacementPlan(_Response):
    """The effect of a new placement: the resulting capacity of the cluster, the total amount of data that the members
    would fetch, and how long that would take at their rate limit for background transfers. ``witness`` is the ID
    of its witness, if any.
    """

    copies: int
    witness: str | None = None
    capacity_bytes: int | None
    moved_bytes: int
    moved_s: int


class PlacementReport(_Response):
    """The placement of large-file data on the members, and the cluster's capacity for such data. The data is
    partitioned into 256 slots.

    - ``copies``: the replication factor, which is the number of members that store each slot; 0 means all members.
    - ``used_bytes``, ``capacity_bytes``: the used and total capacity, not counting additional replicas.
      ``capacity_bytes`` is null if a member is unreachable.
    - ``with_one_more_bytes``: the capacity after adding one member with a median-sized disk and rebalancing.
    - ``number``: a sequence number that increases with each new placement.
    - ``witness``: the witness, or null if the cluster has none.
    """

    number: int
    copies: int
    used_bytes: int
    capacity_bytes: int | None
    with_one_more_bytes: int | None
    members: list[MemberPlacement]
    plan: PlacementPlan | None = None
    witness: WitnessReport | None = None
