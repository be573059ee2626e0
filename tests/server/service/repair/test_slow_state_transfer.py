"""Creating a state snapshot may take longer than any request timeout."""

from __future__ import annotations

import asyncio
import threading

import pytest

from raftfs import limits
from raftfs.server.state import check_copy
from tests.support.three_services import Trio, until


async def test_a_member_waits_as_long_as_its_copy_is_being_made(three: Trio, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "raftfs")
    three.log.slow.add("n2")
    await three.put("/f", b"1")
    go_on, workers = threading.Event(), three.leader.context.workers
    busy = [asyncio.create_task(workers.run(go_on.wait)) for _ in range(limits.CHUNK_THREADS)]
    fetcher = three.services["n2"].snapshots
    fetcher.behind("n1")
    await until(lambda: "is still creating a state snapshot" in caplog.text)
    assert not fetcher.ready.is_set()
    go_on.set()
    await asyncio.wait_for(fetcher.ready.wait(), 60)
    await asyncio.gather(*busy)
    assert check_copy(three.folder / "n2" / "snapshot" / "incoming.db").index == len(three.log.entries)
