"""A deliberately broken replicator that fails back without merging the old source's last changes."""

from __future__ import annotations

from raftfs.follow.failback_merge import FailbackMerge
from raftfs_cli.main import main


async def _run(self, roots):
    pass


FailbackMerge.run = _run
main()
