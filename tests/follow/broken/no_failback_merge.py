"""A replicator that goes back without the last changes of the old source."""

from __future__ import annotations

from raftfs.follow.failback_merge import Merge
from raftfs_cli.main import main


async def _run(self, tops):
    pass


Merge.run = _run
main()
