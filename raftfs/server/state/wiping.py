"""Wipes all deleted data from the files of a state: the database, its write-ahead log and the packs."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from raftfs.server.state.machine import StateMachine

_SWEEPS_MAX: Final = 3


def wipe_state(machine: StateMachine) -> Iterator[bool]:
    """Wipe what was deleted before the first step. Each item is one bounded step, to be run between two entries: False
    if it could do nothing, as a reader or a full disk keeps the write-ahead log from being emptied.

    After an exception (CorruptData, StorageFull, OSError) or a crash, the data are intact, and wiping starts over."""
    # First, as it checks the pages by which the dead bytes of packs are found.
    for _ in range(_SWEEPS_MAX):
        # SQLite may swap a page that is still to be wiped with one that is done. A sweep skips unchanged pages.
        last, steps = None, 0
        while last != 0:
            yield from _empty_log(machine)
            last, steps = machine.wipe_pages(last), steps + 1
            yield True
        if steps == 1:
            break
    yield from _empty_log(machine)
    with machine.local_transaction():  # records that the packs are synced to their ends
        pass
    yield from (True for _ in machine.pack_wiper.scan())
    yield from _empty_log(machine)
    yield from (True for _ in machine.pack_wiper.wipe())
    machine.checkpoint()


def _empty_log(machine: StateMachine) -> Iterator[bool]:
    while not machine.empty_log():
        yield False
