"""A server frees reference cycles although it allocates too few objects to trigger Python's garbage collector, and
returns free memory to the kernel."""

import asyncio
import gc
import platform
import subprocess
import sys
import weakref

import pytest

from raftfs.common.process_tuning import collect_garbage_periodically

BURST = """
import asyncio, mmap, pathlib
from raftfs.common import process_tuning

def resident_mib():
    return int(pathlib.Path("/proc/self/statm").read_text().split()[1]) * mmap.PAGESIZE // 2**20

async def main():
    process_tuning.tune_malloc()
    buffers = [bytes([number]) * 2**20 for number in range(1, 65)]
    del buffers[:-1]  # the last one keeps the heap from shrinking
    before = resident_mib()
    collecting = asyncio.create_task(process_tuning.collect_garbage_periodically(0))
    for _ in range(3):
        await asyncio.sleep(0)
    print(before - resident_mib())

asyncio.run(main())
"""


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


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other allocators return memory by their own rules")
def test_periodic_collection_returns_free_memory_below_a_live_object():
    returned_mib = int(subprocess.check_output([sys.executable, "-c", BURST]))
    assert returned_mib >= 60
