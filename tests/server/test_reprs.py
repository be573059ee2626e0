"""The objects of a running server have useful reprs."""

import gc
from pathlib import Path

from raftfs import AsyncClient, Node
from raftfs.config import FrontendConfig, NodeConfig
from raftfs.server.frontend import Frontend
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.ports import free_address


def describe_all(before: list[object]) -> dict[str, str]:
    """Return class name → repr for the raftfs objects that are not in ``before`` and define ``__repr__``."""
    known = set(map(id, before))
    created = [each for each in gc.get_objects() if id(each) not in known]
    ours = [each for each in created if str(type(each).__module__).startswith("raftfs.")]
    return {type(each).__name__: repr(each) for each in ours if "__repr__" in vars(type(each))}


async def test_each_object_describes_itself(tmp_path: Path) -> None:
    before = gc.get_objects()  # includes objects of earlier tests
    member = {"id": "n1", "peer": free_address(), "url": f"http://{free_address()}"}
    node = Node(
        NodeConfig(id="n1", cluster_id="c", data_dir=tmp_path, reserve_bytes=SMALL_RESERVE_BYTES, members=[member])
    )
    frontend = Frontend(FrontendConfig(listen=free_address(), nodes=[member["url"]]))
    async with node, frontend, AsyncClient(frontend.url) as client:
        await client.write("/a", b"a")
        texts = describe_all(before)
    assert texts["Node"] == f"<Node n1 of c, {node.url}>"
    assert texts["Replicas"] == "<Replicas of n1, 0 damaged chunks>"
    assert texts["Frontend"] == f"<Frontend {frontend.url} of ['{node.url}']>"
    assert {"Backfill", "ClusterClock", "NodeDirectory", "PeerTransport", "ProposalQueue", "Rejoin", "Scrub"} < set(
        texts
    )
