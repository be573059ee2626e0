"""The CPU time, memory and file descriptors of a process."""

import sys
import time

from prometheus_client import ProcessCollector


class ProcessMetrics(ProcessCollector):
    """The base class exports nothing without /proc/stat, which systemd's ``ProcSubset=pid`` hides."""

    def _boot_time(self) -> float:
        boot_s = 0  # turns the metrics off
        if sys.platform == "linux":
            boot_s = int(time.time() - time.clock_gettime(time.CLOCK_BOOTTIME))
        return boot_s
