"""A deliberately broken replicator that fails back without merging the old source's last changes."""

from __future__ import annotations

from raftfs.follow.failback_merge import Merge
from raftfs_cli.main import main


async def _run(self, tops):
    pass


Merge.run = _run
main()
