"""A KeyboardInterrupt at any moment of a blocking call leaves no lease behind, and breaks no object."""

import contextlib
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator

import pytest

from raftfs import Client
from tests.support.clusters import wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs SIGUSR1")

DELAYS_S = [0.0002 * step for step in range(40)]


@contextlib.contextmanager
def interrupt_after(delay_s: float) -> Iterator[None]:
    """Interrupt the block if it is waiting for the client's event loop at that time. Elsewhere, Python itself would
    lose the result of a call."""

    def interrupt(_: int, frame: object) -> None:
        if frame.f_code.co_name == "wait" and frame.f_code.co_filename.endswith("loop_thread.py"):  # type: ignore[attr-defined]
            time.sleep(delay_s % 0.003)  # lets the call finish in some runs
            raise KeyboardInterrupt

    before = signal.signal(signal.SIGUSR1, interrupt)
    timer = threading.Timer(delay_s, signal.pthread_kill, (threading.get_ident(), signal.SIGUSR1))
    timer.start()
    try:
        with contextlib.suppress(KeyboardInterrupt):
            yield
    finally:
        timer.cancel()
        timer.join()
        signal.signal(signal.SIGUSR1, before)


def test_interrupts_leave_no_lease(blocking: Client, folder: str) -> None:
    for number, delay_s in enumerate(DELAYS_S):
        with interrupt_after(delay_s), blocking.lease(f"{folder}/block-{number}", ttl_s=3600):
            pass
        entry = None
        with interrupt_after(delay_s / 2):
            entry = blocking.leases.acquire(f"{folder}/single-{number}", ttl_s=3600)
        if entry is not None:
            blocking.leases.release(entry.name)
    wait_until("the releases", lambda: not [one for one in blocking.leases.list() if one.name.startswith(folder)], 30)


def test_interrupted_listing_or_reading_continues(blocking: Client, folder: str) -> None:
    data = b"".join(b"%07d\n" % number for number in range(300_000))
    for name in "abc":
        blocking.write(f"{folder}/{name}", data if name == "a" else b"", parents=True)

    def collect(step: Callable[[], object], delay_s: float) -> list[object]:
        found = []
        for block in (interrupt_after(delay_s), contextlib.nullcontext()):
            with block:
                while item := step():
                    found.append(item)
        return found

    for delay_s in DELAYS_S[::2]:
        entries = blocking.list(folder, page_size=1)
        assert len(collect(lambda: next(entries, None), delay_s)) == 3  # noqa: B023
        with blocking.open(f"{folder}/a", "rb") as file:
            is_complete = b"".join(collect(file.read1, delay_s)) == data  # type: ignore[arg-type]
        assert is_complete
