"""A node that never reclaims the space of deleted small files."""

from raftfs.server.state.storage.repacking import Repacker
from raftfs_cli.main import main
from tests.fault_injection.overrides import override


def _step(self: Repacker, *arguments: object, **options: object) -> bool:
    return False


override(Repacker, step=_step)
main()
