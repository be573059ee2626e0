"""Names what a failback merges, brings back or leaves different, with the remedy."""

import logging
from collections.abc import Callable
from dataclasses import dataclass

from raftfs.copying.portable.omissions import Omissions

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class FailbackChange:
    """An unreplicated change of the old source.

    - ``what``, ``name``: a kind such as "file", "directory" or "token", and the path or name.
    - ``detail``: what happened to it, such as "created", "changed" or "deleted", or why it is not merged.
    - ``is_merged``: the failback repeats it on the promoted cluster.
    - ``is_conflict``: the promoted cluster has changed this path too, and keeps its own version in a merge.
    """

    what: str
    name: str
    detail: str
    is_merged: bool
    is_conflict: bool = False

    def __str__(self) -> str:
        conflict = " (conflict: both clusters changed it)" if self.is_conflict else ""
        return f"the {self.what} {self.name}: {self.detail}{conflict}"


class FailbackReport:
    """The log gets every item, or ``preview`` does. ``unmerged`` is a bounded summary for ``Progress``, because the
    merge may be run by another replicator than the operator's command. ``name``: the ID of the old source."""

    def __init__(self, name: str, preview: Callable[[FailbackChange], object] | None = None) -> None:
        self.name = name
        self.unmerged = Omissions()
        self._preview = preview

    def add(self, what: str, reason: str, example: str) -> None:
        change = FailbackChange(what, example, reason, is_merged=False)
        if self._preview is None:
            log.warning("NOT merged: %s", change)
        else:
            self._preview(change)
        self.unmerged.add(what, reason, example)

    def merged(self, verb: str, what: str, label: str) -> None:
        if self._preview is None:
            log.warning("%s %s the %s %s: %s it on the other cluster too", self.name, verb, what, label, verb)
        else:
            self._preview(FailbackChange(what, label, verb, is_merged=True))
