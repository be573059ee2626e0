"""Watches share their reads of the change events."""

import asyncio

from tests.support.three_services import FakeCluster


async def test_completed_event_read_is_not_reused_by_later_watches(three: FakeCluster) -> None:
    """A completed read may lack newer events. A watch that kept receiving it would spin and block the node."""
    watches = three.leader.watches
    await three.put("/f", b"1")
    reading = asyncio.create_task(watches._read_events_coalesced(0))
    await asyncio.sleep(0)
    page = watches._pending_reads[0]
    while not page.done():
        assert watches._pending_reads[0] is page, "who comes meanwhile shares it"
        await asyncio.sleep(0)
    assert watches._pending_reads == {}
    assert [event.revision for event in await reading] == [1]
