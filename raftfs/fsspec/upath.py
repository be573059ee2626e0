"""The universal-pathlib class for ``UPath("raftfs:///...")``, loaded through an entry point."""

from __future__ import annotations

from upath import UPath


class RaftfsPath(UPath):
    """A path of the store that works like ``pathlib.Path``."""

    __slots__ = ()

    def unlink(self, missing_ok: bool = False) -> None:
        """Remove exactly this file, even if its name looks like a glob pattern."""
        try:
            self.fs.rm_file(self.path)
        except FileNotFoundError:
            if not missing_ok:
                raise
