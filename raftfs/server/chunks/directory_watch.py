"""Notices when another program changes a slot's directory, from the directory's inode number and timestamps.

The store announces its own changes, so any other difference is *foreign*: an operator, a repair tool or an older
release has added or deleted files, or the directory has been replaced. Two changes within one tick of the file
system's clock look like one, so this is a cheap early warning, and only the scrub is certain to find a vanished file.
"""

import os
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple


class DirectoryStamp(NamedTuple):
    inode: int
    modified_ns: int
    changed_ns: int  # unlike the modification time, no program can set it


_UNKNOWN: Final = DirectoryStamp(0, 0, 0)


class DirectoryWatch:
    """Watches the slot directories below ``root``. ``locks``: one for each, which the store holds to change it.
    Without locks, the watch is disabled."""

    def __init__(self, root: Path, locks: Sequence[threading.Lock]) -> None:
        self._paths = [f"{root}/{slot:02x}" for slot in range(len(locks))]
        self._locks = locks
        self._stamps_at_start = [_read_stamp(path) for path in self._paths]
        self._stamps = list(self._stamps_at_start)  # ``_UNKNOWN`` from a foreign change until it is reported
        self.marker: str | None = None
        """A file to touch after each own change. After a crash, its modification time separates the changes of the
        dead process from later ones."""

    def __repr__(self) -> str:
        return f"<DirectoryWatch of {len(self._paths)} directories>"

    @property
    def is_enabled(self) -> bool:
        return bool(self._paths)

    @contextmanager
    def own_change(self, slot: int) -> Iterator[None]:
        """Announce that the ``with`` block changes a slot's directory. The caller holds the slot's lock."""
        if not self.is_enabled:
            yield
            return
        if _read_stamp(self._paths[slot]) != self._stamps[slot]:
            self._stamps[slot] = _UNKNOWN
        yield
        if self._stamps[slot] != _UNKNOWN:
            if self.marker is not None:
                with suppress(OSError):  # after a crash, this change then counts as foreign, which is safe
                    os.utime(self.marker)
            self._stamps[slot] = _read_stamp(self._paths[slot])

    def take_foreign_changes(self) -> set[int]:
        """Return the slots that another program has changed since the last call, or since the store was opened."""
        changed = set()
        for slot, path in enumerate(self._paths):
            with self._locks[slot]:
                stamp = _read_stamp(path)
                if stamp != self._stamps[slot]:
                    changed.add(slot)
                    self._stamps[slot] = stamp
        return changed

    def stamps(self) -> list[DirectoryStamp]:
        """Return what the next process must pass to ``foreign_changes_before_start``."""
        return list(self._stamps)

    def foreign_changes_before_start(self, saved: Sequence[DirectoryStamp], marker_ns: int) -> set[int]:
        """Return the slots that were changed between the end of an earlier process and the opening of this store.
        ``saved``: the ``stamps`` of that process at any time. ``marker_ns``: the modification time of its marker."""
        pairs = zip(saved, self._stamps_at_start, strict=True)
        return {slot for slot, (old, new) in enumerate(pairs) if not _has_only_own_changes(old, new, marker_ns)}


def _has_only_own_changes(old: DirectoryStamp, new: DirectoryStamp, marker_ns: int) -> bool:
    if old == _UNKNOWN or old.inode != new.inode:
        return False
    if old == new:
        return True
    # A tool that restores a copy sets an old modification time. An earlier change time means that the file system
    # was rolled back, or has lost entries in a power failure.
    return new.modified_ns == new.changed_ns and old.changed_ns < new.changed_ns <= marker_ns


def _read_stamp(path: str) -> DirectoryStamp:
    try:
        stat = os.stat(path)
    except OSError:
        return _UNKNOWN
    return DirectoryStamp(stat.st_ino, stat.st_mtime_ns, stat.st_ctime_ns)
