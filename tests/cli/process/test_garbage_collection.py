"""A server frees reference cycles although it allocates too few objects to trigger Python's garbage collector."""

import asyncio
import gc
import weakref

from raftfs.common.process_tuning import collect_garbage_periodically


class FailedRequest:
    def __init__(self):
        self.cycle = self


async def test_periodic_collection_frees_a_cycle_in_the_oldest_generation():
    request, freed = FailedRequest(), asyncio.Event()
    gc.collect()
    weakref.finalize(request, asyncio.get_running_loop().call_soon_threadsafe, freed.set)
    del request
    collecting = asyncio.create_task(collect_garbage_periodically(0.01))
    try:
        await asyncio.wait_for(freed.wait(), 30)
    finally:
        collecting.cancel()
