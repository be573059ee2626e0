"""A node that never reclaims the space of deleted small files."""

from __future__ import annotations

from raftfs.server.state.storage.repacking import Repacking
from raftfs_cli.main import main


def _step(self: Repacking, *arguments: object, **options: object) -> bool:
    return False


Repacking.step = _step  # type: ignore[method-assign]
main()
