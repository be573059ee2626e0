"""Leaks that the verdict must find. As a program, this is ``raftfs`` with a thread that leaks every day."""

import os
import sys
import threading
import time
from collections.abc import Callable

from raftfs_cli.main import main
lazy from tests.system.aging.installation import Installation

_DAY_S = 86_400
_PAUSE_S = 0.05  # short, or one pass more or less in a measurement would hide the growth
_CPU_S_PER_PAIR = 0.00001  # other processes reduce what a thread gets, which would hide linear growth


def plant_leaks(installation: Installation) -> Callable[[int], None]:
    """Restart the frontend with leaks, and return a daily activity that makes the store grow."""
    installation.cluster.stop("frontend")
    installation.cluster.start("frontend", program=[sys.executable, "-P", __file__])

    def leave_things_behind(day: int) -> None:
        installation.fs.write(f"/leak-{day}", os.urandom(1024**2))
        for number in range(4):
            installation.fs.admin.tokens.create(f"leak-{day}-{number}", ["reader:/"])

    return leave_things_behind


def _leak() -> None:
    started_s = time.monotonic()
    leaked = []
    while True:
        time.sleep(_PAUSE_S)
        while len(leaked) < (time.monotonic() - started_s) / _DAY_S:
            leaked.append((os.urandom(2 * 1024**2), os.pipe()))
        busy_until_s = time.thread_time() + _CPU_S_PER_PAIR * len(leaked) ** 2  # like a periodic comparison of all
        while time.thread_time() < busy_until_s:
            pass


if __name__ == "__main__":
    threading.Thread(target=_leak, daemon=True).start()
    main()
