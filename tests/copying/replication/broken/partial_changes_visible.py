"""A deliberately broken replicator that lets readers see the intermediate states of a multi-transaction step."""

from raftfs.copying.replication.target import Standby
from raftfs_cli.main import main
from tests.fault_injection.overrides import override

_commit = Standby.commit


async def _commit_unhidden(self, marker, txn=None, **options):
    await _commit(self, marker, txn, **options | {"is_hidden": False})


override(Standby, commit=_commit_unhidden)
main()
