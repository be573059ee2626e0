"""Measures the CPU time that recording authors adds to a small put on each node: ``python -m bench.authorship``."""

import itertools
import tempfile
import time
from pathlib import Path

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import CommitFile, Envelope, Grant, TokenCreate, encode
from tests.fault_injection.overrides import override

ROUNDS, ENTRIES, PUTS_PER_ENTRY, PUT_BYTES = 15, 50, 16, 4096


class WithoutAuthors(StateMachine):
    def __init__(self, path: Path, *, version: int) -> None:
        super().__init__(path, version=version)
        override(self._parts.tokens, author_of=lambda _envelope: None)
        override(self._parts.authorship, record=lambda _revision, _author: None)


def cpu_us_per_put(kind: type[StateMachine], writers: int) -> float:
    """Apply puts of new files by ``writers`` tokens in turn to an empty state machine."""
    with tempfile.TemporaryDirectory() as folder:
        machine, grants = kind(Path(folder, "state.db"), version=FORMAT_VERSION), [Grant("writer", "/")]
        tokens = [TokenCreate(f"writer-{number}", grants, bytes([number]) * 32) for number in range(writers)]
        machine.apply(1, 1, [encode(Envelope(one, 1)) for one in tokens])
        puts = (
            encode(Envelope(CommitFile(f"/{n}", PUT_BYTES, n.to_bytes(PUT_BYTES, "big")), 1, token=1 + n % writers))
            for n in itertools.count()
        )
        entries = [[*itertools.islice(puts, PUTS_PER_ENTRY)] for _ in range(ENTRIES)]
        start_s = time.process_time()
        for index, commands in enumerate(entries, 2):
            machine.apply(index, 1, commands)
        used_s = time.process_time() - start_s
        assert machine.revision == ENTRIES * PUTS_PER_ENTRY, "some puts were rejected"
        machine.close()
    return used_s * 1e6 / (ENTRIES * PUTS_PER_ENTRY)


if __name__ == "__main__":
    cases = {"no authors": (WithoutAuthors, 2), "one writer": (StateMachine, 1), "two in turn": (StateMachine, 2)}
    rounds = [[cpu_us_per_put(*case) for case in cases.values()] for _ in range(ROUNDS)]
    for name, times in zip(cases, zip(*rounds, strict=True), strict=True):
        print(f"{name}: {min(times):.1f} µs per put")
