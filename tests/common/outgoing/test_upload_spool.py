"""The sizes of the parts of concurrent uploads, and their memory."""

import asyncio
from contextlib import ExitStack, closing

from raftfs.common.net.memory_budget import MemoryBudget
from raftfs.common.outgoing.upload_spool import UploadSpool
from raftfs.limits import PART_BYTES_MIN


async def test_parts_shrink_with_the_free_memory_and_may_overcommit_it() -> None:
    budget = MemoryBudget(8 * PART_BYTES_MIN)
    with ExitStack() as stack:
        spools = [stack.enter_context(closing(UploadSpool(budget, overcommits=True))) for _ in range(6)]
        assert [await spool.start_part() / PART_BYTES_MIN for spool in spools] == [4, 2, 1, 1, 1, 1]
        assert not any(spool.is_spilling for spool in spools)
        assert budget.free_bytes == 0
    assert budget.free_bytes == 8 * PART_BYTES_MIN


async def test_beside_other_uploads_only_a_client_that_has_proved_fast_gets_a_large_part() -> None:
    budget = MemoryBudget(16 * PART_BYTES_MIN)
    with closing(UploadSpool(budget)) as first, closing(UploadSpool(budget)) as second:
        assert await first.start_part() == 8 * PART_BYTES_MIN
        assert await second.start_part() == PART_BYTES_MIN
        second.pace.record(PART_BYTES_MIN)
        second.mark_durable(PART_BYTES_MIN)
        assert await second.start_part() == 4 * PART_BYTES_MIN


async def test_part_queues_until_another_upload_ends() -> None:
    budget = MemoryBudget(PART_BYTES_MIN, stall_s=600)
    with closing(UploadSpool(budget)) as second:
        with closing(UploadSpool(budget)) as first:
            await first.start_part()
            starting = asyncio.create_task(second.start_part(100))
            await asyncio.sleep(0)
            assert not starting.done()
        assert await starting == 100
        assert not second.is_spilling


async def test_part_is_spilled_if_the_queue_stalls() -> None:
    budget = MemoryBudget(PART_BYTES_MIN, stall_s=0.01)
    with closing(UploadSpool(budget)) as first, closing(UploadSpool(budget)) as second:
        await first.start_part()
        assert await second.start_part() == PART_BYTES_MIN
        assert second.is_spilling
