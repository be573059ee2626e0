"""Free ports for servers in tests."""

from collections.abc import Mapping
from typing import Any

from raftfs.common.net.tls import Contexts
from raftfs.testing.ports import HOST, free_ports
lazy from raftfs.server.consensus import PeerTransport


def free_address() -> str:
    """Return a free loopback address as ``host:port``."""
    return f"{HOST}:{free_ports(1)[0]}"


def peer_transport(
    me: str,
    members: Mapping[str, str],
    *,
    cluster_id: str = "c",
    uuid: str = "",
    tls: Contexts | None = None,
    **more: Any,
) -> PeerTransport:
    """Return a transport among voting ``members`` (id → address). Without ``uuid``, identities are not checked."""
    from raftfs.server.consensus import Configuration, MemberRecord, PeerTransport, Roster  # Windows has no server

    records = tuple(MemberRecord(name, address, f"http://{address}") for name, address in members.items())
    roster = Roster(me=me, uuid=uuid, configuration=Configuration(records))
    return PeerTransport(roster=roster, cluster_id=cluster_id, listen=members[me], tls=tls, **more)
