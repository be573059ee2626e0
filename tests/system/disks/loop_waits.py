"""Finds where an event loop waits for a disk.

The disk serves a request only when the loop tells it to. Threads therefore get their data, but a loop that itself waits
for the disk, or for a thread that does, is deadlocked. A watchdog records its stack, and frees it.
"""

import asyncio
import sys
import threading
import time
import traceback
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from tests.fault_injection.slow_disk import SlowDisk
from tests.fault_injection.slow_disk.model import STEP_S_MAX

_STEP_S = 0.001
_SAMPLE_S = 0.05


class LoopWaitFinder:
    """Create it on the event loop."""

    def __init__(self, disk: SlowDisk) -> None:
        self.waits: list[str] = []
        self.deadlock_samples = 100
        self._disk = disk
        self._thread = threading.get_ident()
        self._task_directory = Path(f"/proc/self/task/{threading.get_native_id()}")
        self._steps = 0

    @asynccontextmanager
    async def watching(self, label: str) -> AsyncIterator[None]:
        ended = threading.Event()
        watchdog = threading.Thread(target=self._watch, args=(label, ended))
        watchdog.start()
        stepping = asyncio.create_task(self._step(label, ended))
        try:
            await asyncio.sleep(0)
            yield
        finally:
            ended.set()
            watchdog.join()
            self._disk.step(is_last=True)
            await stepping

    async def _step(self, label: str, ended: threading.Event) -> None:
        while not ended.is_set():
            self._disk.step()
            self._steps += 1
            stepped_s = time.monotonic()
            await asyncio.sleep(_STEP_S)
            if time.monotonic() - stepped_s >= STEP_S_MAX:
                self.waits.append(f"{label}: a thread has waited for the disk while it held the GIL")

    def _watch(self, label: str, ended: threading.Event) -> None:
        previous = None
        samples = 0
        while not ended.wait(_SAMPLE_S):
            call = (self._task_directory / "syscall").read_text()
            # A thread that only lacks a CPU is "running", so a busy machine causes no finding.
            is_asleep = (self._steps, call) == previous and not call.startswith("running")
            previous = (self._steps, call)
            samples = samples + 1 if is_asleep else 0
            if is_asleep and call.startswith("-1"):  # a page fault in SQLite's WAL index; see docs/design/requests.md
                self._disk.step()
            elif samples >= self.deadlock_samples and self._disk.waiting():
                stack = traceback.format_stack(sys._current_frames()[self._thread], limit=30)
                self.waits.append(f"{label}\n{''.join(stack)}")
                self._disk.step(is_last=True)
                samples = 0
