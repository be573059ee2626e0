"""The position from which ``raftfs watch --exec`` or ``--post`` resumes after a restart."""

from pathlib import Path

import msgspec

from raftfs.common.disk import fsync
from raftfs.common.revisions import StoreRevision
from raftfs.common.wording import describe_decode_error
from raftfs.errors import ConfigError
lazy from raftfs.models import Bookmark, WatchEvent


class _StoredPosition(msgspec.Struct, frozen=True, array_like=True):
    """The on-disk position: all events up to ``revision`` on ``timeline`` are handled, as are the first ``handled``
    changes of the next event, which is on ``next_timeline``. Older releases stored only the first two fields."""

    revision: StoreRevision
    handled: int = 0
    timeline: str | None = None
    next_timeline: str | None = None


class WatchPosition:
    """A watch position persisted in ``file``. Every update is durable when the method returns."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._stored: _StoredPosition | None = None

    def load(self) -> Bookmark | None:
        """Return the position that an earlier run saved, if any. Raises ConfigError if the file is corrupt."""
        try:
            stored = self._stored = msgspec.json.decode(self._file.read_bytes(), type=_StoredPosition)
        except FileNotFoundError:
            return None
        except msgspec.MsgspecError as error:
            raise ConfigError(
                f"{self._file} is corrupt ({describe_decode_error(error)}); set a new position with --since REVISION"
            ) from None
        return Bookmark(revision=stored.revision, timeline=stored.timeline)

    @property
    def timeline(self) -> str | None:
        return None if self._stored is None else self._stored.timeline

    def advance(self, bookmark: Bookmark) -> None:
        """Save ``bookmark`` as the resume position: all events up to it have been handled."""
        if self._stored is not None and self._stored.revision == bookmark.revision:
            self._save(msgspec.structs.replace(self._stored, timeline=bookmark.timeline))
        else:
            self._save(_StoredPosition(bookmark.revision, timeline=bookmark.timeline))

    def handled_change_count(self, event: WatchEvent) -> int:
        """Return how many changes of ``event`` were already handled; 0 if the store was rolled back since then."""
        stored = self._stored
        return 0 if stored is None or stored.next_timeline not in (None, event.timeline) else stored.handled

    def mark_handled(self, event: WatchEvent, count: int) -> None:
        assert self._stored is not None
        self._save(msgspec.structs.replace(self._stored, handled=count, next_timeline=event.timeline))

    def _save(self, stored: _StoredPosition) -> None:
        if stored != self._stored:
            fsync.write_durably(self._file, msgspec.json.encode(stored))
            self._stored = stored
