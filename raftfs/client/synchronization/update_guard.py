"""Keeps a sync with ``update`` from overwriting a file that was written in the target after the comparison."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftfs.errors import AlreadyExists, PreconditionFailed
lazy from raftfs.client.export_pages import TreeEntry

TARGET_CHANGED_ERRORS: Final = (PreconditionFailed, AlreadyExists)


def unchanged_condition(compared: TreeEntry | None) -> dict[str, Any]:
    """Return the condition for a write in place of the entry that was compared. A directory is deleted first."""
    if compared is None or compared.type == "directory":
        return {"if_absent": True}
    return {"if_match": compared.revision}


class LocalUpdateGuard:
    """Protects local files. ``compared``: their state at the comparison."""

    def __init__(self, compared: Mapping[Path, os.stat_result]) -> None:
        self._compared = {path: _fingerprint(found) for path, found in compared.items()}
        self.changed: set[Path] = set()

    def may_replace(self, path: Path) -> bool:
        """Return False, and add the path to ``changed``, if it was written since the comparison. Raises OSError."""
        try:
            if self._compared.get(path) == _fingerprint(path.lstat()):  # a stored link was compared as a link
                return True
            if self._compared.get(path) == _fingerprint(path.stat()):
                return True
        except FileNotFoundError:
            return True
        self.changed.add(path)
        return False


def _fingerprint(found: os.stat_result) -> tuple[int, int, int]:
    return found.st_ino, found.st_size, found.st_mtime_ns
