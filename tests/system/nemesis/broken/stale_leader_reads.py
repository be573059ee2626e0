"""A node that, as leader, serves reads without confirming its leadership with a majority."""

from __future__ import annotations

from raftfs.server.consensus.core.read_index import ReadIndex, _answer
from raftfs_cli.main import main


def _begin_sure_round(self: ReadIndex) -> None:
    callbacks, self._waiting = self._waiting, []
    _answer(callbacks, self._state.commit_index)


ReadIndex._begin_round = _begin_sure_round  # type: ignore[method-assign]
main()
