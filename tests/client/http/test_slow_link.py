"""Uploads over a link that needs longer than the timeouts to carry what the socket has accepted at once."""

import asyncio
import random

import pytest

from raftfs import AsyncClient
from raftfs.common.net.sockets import REPORTS_SENDING
from raftfs.errors import UnknownOutcome
from tests.support.counting_relay import CountingRelay

pytestmark = pytest.mark.skipif(not REPORTS_SENDING, reason="only Linux reports that it is still sending")

_BYTES_PER_S = 200_000
_DATA = random.Random(1).randbytes(1_200_000)


async def test_body_that_is_still_being_delivered_is_sent_once(fs: AsyncClient, server_url: str) -> None:
    buffered = _DATA[:1_000_000]
    batch = {f"/slow-link/{number}": _DATA[number : number + 25_000] for number in range(28)}
    with CountingRelay(server_url, bytes_per_s=_BYTES_PER_S) as relay:
        async with AsyncClient(relay.url, direct=False, attempt_s=3, deadline_s=4) as slow:

            async def write_batch() -> None:
                async with slow.transaction() as tx:
                    for path, data in batch.items():
                        tx.write(path, data, parents=True)

            await asyncio.gather(
                slow.write("/slow-link/buffered", buffered, parents=True),
                slow.write("/slow-link/streamed", _DATA, parents=True),
                write_batch(),
            )
    base64_bytes = sum(map(len, batch.values())) * 4 / 3
    assert relay.sent_bytes < 1.05 * (len(buffered) + len(_DATA) + base64_bytes)
    for path, data in (batch | {"/slow-link/buffered": buffered, "/slow-link/streamed": _DATA}).items():
        assert await fs.read(path) == data


async def test_timeout_of_a_call_includes_the_delivery(server_url: str) -> None:
    with CountingRelay(server_url, bytes_per_s=_BYTES_PER_S) as relay:
        async with AsyncClient(relay.url, direct=False, attempt_s=1) as slow:
            with pytest.raises(UnknownOutcome):
                await slow.write("/slow-link-timeout", _DATA[:1_000_000], timeout=1.5)


async def test_call_ends_if_the_link_stops_in_the_middle_of_the_body(server_url: str) -> None:
    with CountingRelay(server_url) as relay:
        relay.hold_after(100_000)
        async with AsyncClient(relay.url, direct=False, attempt_s=0.5, deadline_s=1) as slow:
            with pytest.raises(UnknownOutcome):
                await slow.write("/slow-link-stopped", _DATA[:1_000_000])
