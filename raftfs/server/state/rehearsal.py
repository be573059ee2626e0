"""Loads the pages that a command needs into the page cache, by applying it to a throwaway view of the database.

Nothing but speed depends on a rehearsal. It shares no buffer or cache with the state machine, and writes to no file.
"""

import os
import sqlite3
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from raftfs.common.disk import portability
from raftfs.server.state.applying.entries import EntryApplier
from raftfs.server.state.applying.envelopes import decode_envelopes
from raftfs.server.state.applying.parts import StateParts
from raftfs.server.state.commands import Result
from raftfs.server.state.storage.pack_writer import PackSizeLimits, PackWriter
from raftfs.server.state.storage.packs import PackReader
from raftfs.server.state.storage.page_checksums import PAGE_BYTES
from raftfs.server.state.storage.page_verifier import PageVerifier, find_verifier
from raftfs.server.state.storage.schema import load_meta
from raftfs.server.state.storage.scratch_view import ScratchView

_ATTEMPTS_MAX: Final = 10
_BLOCK_BYTES: Final = 256 * 1024  # a hard disk reads this in a quarter of the time of a seek
_MISSED_BLOCKS_MAX: Final = 1024


class _ReadOnlyPacks(PackWriter):
    def add(self, content: int, data: bytes) -> bytes:
        return data

    def flush(self) -> None:
        """New contents stay in their rows, so there is nothing to write."""


class Rehearser:
    """Thread-safe. The database's ``StateMachine`` must stay open while this is in use."""

    def __init__(self, path: Path, verifier: PageVerifier) -> None:
        self._path = path
        self._verifier = verifier
        self._missed_blocks: set[tuple[int, int]] = set()  # (descriptor, offset) of those with a recent cache miss

    @classmethod
    def open(cls, path: Path) -> Rehearser | None:
        """Return None if this build of Python does not support it; see ``read_hooks``."""
        verifier = find_verifier(path)
        if verifier is None or verifier.vfs is None:
            return None
        return cls(path, verifier)

    def rehearse(self, envelope: bytes, should_stop: Callable[[], bool]) -> Result | None:
        """Return the result that a command would have now, or None if it was stopped or a page is unreadable.
        Reporting corruption is left to the connections that can tell it from an overwritten page."""
        for _ in range(_ATTEMPTS_MAX):
            view = ScratchView(self._verifier, partial(self._read_page, should_stop))
            try:
                return self._apply(view, envelope)
            except sqlite3.DatabaseError:
                if not view.has_lost_page:
                    break
        return None

    def _apply(self, view: ScratchView, envelope: bytes) -> Result:
        with closing(view.connect(PackReader(self._path))) as db:
            meta = load_meta(db)
            packs = db.packs = _ReadOnlyPacks(self._path, db, meta, PackSizeLimits())
            applier = EntryApplier(StateParts(db, meta, packs))
            entry = (meta.applied_index + 1, meta.applied_term, [envelope], None)
            (result,) = applier.apply(entry, decode_envelopes([envelope]))
            applier.flush()
            return result

    def _read_page(self, should_stop: Callable[[], bool], fd: int, offset: int) -> bytes:
        if should_stop():
            raise InterruptedError  # fails the query
        if not portability.is_in_page_cache(fd, PAGE_BYTES, offset):
            self._read_block_at_second_miss(fd, offset - offset % _BLOCK_BYTES)
        return os.pread(fd, PAGE_BYTES, offset)

    def _read_block_at_second_miss(self, fd: int, start: int) -> None:
        """Save seeks where misses are dense, without flooding the cache where they are not."""
        if (fd, start) in self._missed_blocks:
            self._missed_blocks.discard((fd, start))
            portability.prefetch_file(fd, start, _BLOCK_BYTES)
            return
        if len(self._missed_blocks) >= _MISSED_BLOCKS_MAX:
            self._missed_blocks.clear()
        self._missed_blocks.add((fd, start))
