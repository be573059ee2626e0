"""Low-priority work pauses for the state machine, but is never starved by it."""

import time
from concurrent.futures import ThreadPoolExecutor, wait

from raftfs.server.state import writer_priority
from raftfs.server.state.writer_priority import LowPriorityWork, WriterActivity
from raftfs.server.state_applier import StateApplier
from tests.fault_injection.overrides import overridden
from tests.server.state.driver import Driver


def test_work_pauses_only_until_the_writer_ends_its_step(driver: Driver) -> None:
    work = LowPriorityWork(driver.machine.activity, time.monotonic)
    with overridden(writer_priority, _PAUSE_S_MAX=60), ThreadPoolExecutor(1) as thread:
        thread.submit(work.yield_to_writer).result(20)

        def step(_machine):
            return wait([thread.submit(work.yield_to_writer)], timeout=0.1).not_done

        (paused,) = StateApplier(driver.machine).run_on_state_machine(step)
        paused.result(20)


def test_work_continues_beside_a_writer_that_is_never_idle() -> None:
    writer = WriterActivity()
    times_s = iter([0.0, 2.0, 2.9, 3.1, 4.0])
    work = LowPriorityWork(writer, times_s.__next__)
    with ThreadPoolExecutor(1) as thread, writer:
        with overridden(writer_priority, _PAUSE_S_MAX=0):
            work.yield_to_writer()  # from 0 to 2 s, which earns it a second
        with overridden(writer_priority, _PAUSE_S_MAX=60):
            thread.submit(work.yield_to_writer).result(20)
            assert wait([thread.submit(work.yield_to_writer)], timeout=0.1).not_done
