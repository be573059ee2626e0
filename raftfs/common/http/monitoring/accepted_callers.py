"""The callers that nodes have recently accepted, to whom a server shows its metrics while no node responds."""

import time
from typing import Final

from raftfs.common.workers import current_worker
from raftfs.common.workers.time_table import SharedTimeTable
from raftfs.limits import ACCEPTED_CALLERS_MAX

_NEVER: Final = 0.0


class AcceptedCallers:
    """Remembers credentials by a hash. Workers share them, because the next scrape may reach any worker."""

    def __init__(self) -> None:
        worker = current_worker()
        if worker is None:
            self._accepted_s = SharedTimeTable(ACCEPTED_CALLERS_MAX)
        else:
            self._accepted_s = worker.group.accepted_callers

    def __contains__(self, credentials: str) -> bool:
        return self._accepted_s.get(credentials, _NEVER) != _NEVER

    def add(self, credentials: str) -> None:
        self._accepted_s[credentials] = time.monotonic()

    def discard(self, credentials: str) -> None:
        if credentials in self:  # otherwise, rejected callers would evict accepted ones
            self._accepted_s[credentials] = _NEVER
