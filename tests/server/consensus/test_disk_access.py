"""Real members leave all access to their logs and terms to threads."""

import threading
from functools import partial
from pathlib import Path

from raftfs.server.consensus.interfaces import MemberComponents
from raftfs.server.consensus.log.journal import Journal
from tests.server.consensus.harness.members import running_members


async def test_event_loop_neither_reads_entries_nor_writes_terms(tmp_path: Path) -> None:
    accesses = set()

    class RecordingJournal(Journal):
        def read(self, stored):
            accesses.add(("read", threading.current_thread().name))
            return super().read(stored)

        def _write_term(self, term, voted_for):
            accesses.add(("term", threading.current_thread().name))
            super()._write_term(term, voted_for)

    parts = MemberComponents(journal=partial(RecordingJournal, tail_bytes_max=0))
    async with running_members(tmp_path, "abc", parts=parts) as group:
        group.transports["c"].set_isolated(True)
        commands = [bytes([number]) * 200_000 for number in range(12)]  # more than one read returns
        for command in commands:
            await group.propose(command, among="ab")
        group.transports["c"].set_isolated(False)
        await group.until(lambda: group.states["c"].commands == commands)
    assert accesses == {("term", "journal"), ("read", "journal"), ("read", "apply")}
