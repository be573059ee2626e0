"""Watches share their reads of the change events."""

from __future__ import annotations

import asyncio

from tests.support.three_services import Trio


async def test_what_was_read_is_not_given_to_who_comes_later(three: Trio) -> None:
    """A completed read may lack newer events. A watch that kept receiving it would spin and block the node."""
    watches = three.leader.watches
    await three.put("/f", b"1")
    reading = asyncio.create_task(watches._read(0))
    await asyncio.sleep(0)
    page = watches._pages[0]
    while not page.done():
        assert watches._pages[0] is page, "who comes meanwhile shares it"
        await asyncio.sleep(0)
    assert watches._pages == {}
    assert [event.revision for event in await reading] == [1]
