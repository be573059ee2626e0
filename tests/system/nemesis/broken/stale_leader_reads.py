"""A node that, as leader, serves reads without confirming its leadership with a majority."""

from raftfs.server.consensus.core.read_index import ReadIndex, _run_callbacks
from raftfs_cli.main import main
from tests.fault_injection.overrides import override


def _skip_confirmation_round(self: ReadIndex) -> None:
    callbacks, self._waiting = self._waiting, []
    _run_callbacks(callbacks, self._state.commit_index)


override(ReadIndex, _start_round=_skip_confirmation_round)
main()
