"""The response to a leader query. Every client imports it, so that routing and failover never depend on an import."""

from raftfs.models.base import _Response


class LeaderRef(_Response):
    """The leader's node ID and the URL of its HTTP API."""

    id: str
    url: str


class MemberAddress(_Response):
    """A member's ID and the URL of its HTTP API."""

    id: str
    url: str


class LeaderStatus(_Response):
    """The current leader as seen by ``node``, or null if that node knows of no leader. ``identity`` has the same
    meaning as in ``ClusterStatus``.

    Gateways find the member on their machine by three fields, which a forwarded response omits:

    - ``is_local``: the request came from the node's own address, or from loopback.
    - ``kernel_id``: the same for all containers on the node's machine, or null if it is unknown.
    - ``serves_downloads``: the node is ready, is one of several voters, is not the witness, and lacks no chunks.
    """

    cluster_id: str
    leader: LeaderRef | None
    term: int
    node: str
    members: list[MemberAddress]
    identity: str | None = None
    is_local: bool = False
    kernel_id: str | None = None
    serves_downloads: bool = False
