"""Wipes all deleted data from the files of a state: the database, its write-ahead log and the packs."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from raftfs.errors import StorageFull
from raftfs.server.state.machine import StateMachine

_SWEEPS_MAX: Final = 3


def wipe_deleted_data(machine: StateMachine) -> Iterator[bool]:
    """Overwrite all data that was deleted before the first iteration. Each iteration is one bounded step, to be run
    between two log entries. It yields False if a reader, or a full or slow disk, prevents emptying the WAL.

    After a crash or an exception (CorruptData, StorageFull, OSError), the data is intact and wiping starts over.
    """
    # Pages come first, because this also verifies the pages from which the dead bytes of packs are determined.
    for _ in range(_SWEEPS_MAX):
        # SQLite may swap an unwiped page with a wiped one, so sweep repeatedly. A sweep skips unchanged pages.
        last, steps = None, 0
        while last != 0:
            yield from _retry_until_wal_is_empty(machine)
            last, steps = machine.wiper.wipe_unused_page_space(last), steps + 1
            yield True
        if steps == 1:
            break
    yield from _retry_until_wal_is_empty(machine)
    with machine.node_local_transaction():  # records that the packs are synced to their ends
        pass
    yield from (True for _ in machine.wiper.packs.scan())
    yield from _retry_until_wal_is_empty(machine)
    yield from (True for _ in machine.wiper.packs.wipe())
    machine.wal.checkpoint(should_copy=machine.pacer.can_copy_at_once())


def _retry_until_wal_is_empty(machine: StateMachine) -> Iterator[bool]:
    while True:
        with suppress(StorageFull):
            if machine.pacer.empty_gradually():
                return
        yield False
