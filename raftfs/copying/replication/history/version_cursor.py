"""How far a standby's versions have been compared with the source's."""

from typing import NamedTuple, Self

from raftfs.common.revisions import StoreRevision
from raftfs.models.replication import Marker


class VersionCursor(NamedTuple):
    """The paths in the source's events up to ``revision``, and in its feed of other changes up to ``position``, are
    compared or are listed in ``Progress.uncompared``."""

    revision: StoreRevision
    position: str

    @classmethod
    def of(cls, marker: Marker) -> Self | None:
        revision, _, position = (marker.version_cursor or "").partition(" ")
        if not (revision.isdecimal() and position):
            return None
        return cls(StoreRevision(int(revision)), position)

    def __str__(self) -> str:
        return f"{self.revision} {self.position}"
