"""The evidence that lets a replacement proceed without a member's chunks: an empty node at its address."""

import pytest

from tests.server.consensus.harness.peers import RecordingPeer, make_configuration
from tests.support.ports import free_address
from tests.support.three_services import until


@pytest.mark.parametrize("is_empty", [True, False])
async def test_only_an_empty_node_at_its_address_shows_that_a_member_has_lost_its_data(is_empty: bool) -> None:
    addresses = {name: free_address() for name in ("n1", "n2")}
    members = make_configuration(*((name, address, f"uuid-{name}", True) for name, address in addresses.items()))
    observer = RecordingPeer("n1", "uuid-n1", members, 2, addresses["n1"]).port
    newcomer = RecordingPeer("n2", "other", members, 0, addresses["n2"])
    newcomer.roster.is_fresh = lambda: is_empty
    await newcomer.port.start()
    await observer.start()
    try:
        assert not observer.has_lost_data_directory("n2")
        await until(lambda: observer.rejection_reason("n2") is not None)
        assert observer.has_lost_data_directory("n2") is is_empty
    finally:
        await observer.stop()
        await newcomer.port.stop()
