"""A deliberately broken replicator that fails back without merging the old source's last changes."""

from raftfs.copying.replication.failback.merge import FailbackMerge
from raftfs_cli.main import main
from tests.fault_injection.overrides import override


async def _run(self, roots):
    pass


override(FailbackMerge, run=_run)
main()
