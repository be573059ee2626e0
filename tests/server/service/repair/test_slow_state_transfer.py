"""Creating a state snapshot may take longer than any request timeout."""

import asyncio
import threading

import pytest

from raftfs import limits
from raftfs.server.state import verify_database_copy
from tests.support.three_services import FakeCluster, until


async def test_member_keeps_waiting_while_its_state_snapshot_is_being_created(
    three: FakeCluster, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "raftfs")
    three.log.slow.add("n2")
    await three.put("/f", b"1")
    unblock, workers = threading.Event(), three.leader.context.workers
    busy = [asyncio.create_task(workers.run(unblock.wait)) for _ in range(limits.CHUNK_THREADS)]
    fetcher = three.services["n2"].snapshot_fetcher
    fetcher.start_catch_up("n1")
    await until(lambda: "is still creating a state snapshot" in caplog.text)
    assert not fetcher.restart_needed.is_set()
    unblock.set()
    await asyncio.wait_for(fetcher.restart_needed.wait(), 60)
    await asyncio.gather(*busy)
    assert verify_database_copy(three.folder / "n2" / "snapshot" / "incoming.db").index == len(three.log.entries)
