"""A node that serves linearizable reads from its local state without contacting a quorum."""

from raftfs.server.consensus.core.read_index import ReadIndex
from raftfs_cli.main import main
from tests.fault_injection.overrides import override


def _tick(self: ReadIndex) -> None:
    callbacks, self._waiting = self._waiting, []
    for callback in callbacks:
        callback(self._state.commit_index)


override(ReadIndex, tick=_tick)
main()
