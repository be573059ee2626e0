"""The timeout that counts only the time without progress."""

import gc
import weakref

from raftfs.common.net.stall_timeout import stall_timeout


async def test_progress_callback_is_freed_without_a_garbage_collection() -> None:
    """The callback of a chunk transfer refers to the chunk's buffer."""

    def progress_s() -> float:
        return 0.0

    reference = weakref.ref(progress_s)
    gc.disable()
    try:
        async with stall_timeout(60.0, progress_s):
            del progress_s
        assert reference() is None
    finally:
        gc.enable()
