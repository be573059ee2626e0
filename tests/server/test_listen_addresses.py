"""A host name that resolves to loopback is reported by the node's log and by ``doctor``."""

import pytest

from raftfs import AsyncClient, Node, NodeConfig
from raftfs.client.doctor import diagnose
from tests.support.ports import free_address


@pytest.mark.parametrize("has_listen_address", [False, True])
async def test_name_that_resolves_to_loopback(tmp_path, caplog, has_listen_address) -> None:
    peer = free_address()
    named = peer.replace("127.0.0.1", "0x7f000001")  # resolved like a name, without an entry in /etc/hosts
    config = NodeConfig(
        id="n1",
        cluster_id="files",
        data_dir=tmp_path,
        members=[{"id": "n1", "peer": named, "url": f"http://{free_address()}"}],
        peer_listen=peer if has_listen_address else None,
        reserve_bytes=0,
        insecure=True,
    )
    async with Node(config) as node, AsyncClient(node.url) as fs:
        await fs.write("/a", b"a")
        findings = [one for one in (await diagnose(fs)).findings if one.about == "listen"]
    if has_listen_address:
        assert not findings
    else:
        assert "0x7f000001 resolves to 127.0.0.1" in findings[0].what
        assert "peer_listen" in findings[0].do
        assert "listens only on loopback" in caplog.text
