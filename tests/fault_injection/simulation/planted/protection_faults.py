"""Planted bugs in what protects a version from the pruning of expendable history.

The leader and the state machine consult the same table, so these replace it for the whole process.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

from raftfs.server.service.garbage_collection import expendable_history
from raftfs.server.state.queries import protection
from raftfs.server.state.queries.protection import NEVER, RESPECTED, Deletion, Protection
from tests.fault_injection.overrides import overridden


def ignore(deletion: Deletion, ignored: Protection) -> AbstractContextManager[None]:
    return overridden(protection, RESPECTED={**RESPECTED, deletion: {**RESPECTED[deletion], ignored: NEVER}})


def ignore_read_holds() -> AbstractContextManager[None]:
    return ignore(Deletion.EXPENDABLE, Protection.READ_HOLD)


@contextmanager
def ignore_read_window() -> Iterator[None]:
    with (
        ignore(Deletion.EXPENDABLE, Protection.READ_WINDOW),
        overridden(expendable_history, read_window_s=lambda *_, **__: 0),
    ):
        yield
