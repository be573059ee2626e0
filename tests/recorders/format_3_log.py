"""Records ``tests/server/state/format-3.log.gz``: random commands that format 3 has, with this release's generator.

The hashes in ``test_format_stability.py`` must come from release 0.1.1, so this program replays the log with its code.

usage: python -m tests.recorders.format_3_log
"""

import gzip
import random
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import msgspec

from raftfs.server.state import commands as c
from raftfs.server.state.formats import min_format_for_command
from tests.recorders.format_5_log import START_MS, Recorder
from tests.recorders.random_commands import RandomCommands
from tests.server.state.recorded_logs import hash_rows, log_path
from tests.support.releases import extract_release

ENTRIES = 1500
REPLAY = """
import gzip, pathlib, sys, msgspec
from raftfs.state.machine import StateMachine
machine = StateMachine(pathlib.Path(sys.argv[2]))
for index, commands in enumerate(msgspec.msgpack.decode(gzip.open(sys.argv[1]).read()), 1):
    machine.apply(index, 1, commands)
print(machine.state_hash.hex())
machine.close()
"""


class RandomFormat3Commands(RandomCommands):
    def stored(self, query: str, missing: Any) -> Any:
        table = query.partition(" FROM ")[2].split()[0]
        if table in ("binding", "erasure_queue", "lifecycle", "locked_version"):  # of later formats
            return missing
        return super().stored(query, missing)

    def envelope(self, step: c.ClockStep | None) -> c.Envelope:
        while True:
            envelope = super().envelope(None)
            if min_format_for_command(envelope.command) <= 3 and not isinstance(envelope.command, c.SwitchFormat):
                return msgspec.structs.replace(envelope, format=3, author=None)


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        with Recorder(folder / "generated.db") as log:
            log.apply_entry(c.encode(c.Envelope(c.SwitchFormat(0, 3), START_MS, format=0)))
            commands = RandomFormat3Commands(log, random.Random(3))
            while len(log.entries) < ENTRIES:
                commands.apply_entry()
        encoded = msgspec.msgpack.encode([entry.commands for entry in log.entries])
        log_path(3).write_bytes(gzip.compress(encoded, mtime=0))
        release = extract_release(3, folder / "release")
        subprocess.run([sys.executable, "-c", REPLAY, log_path(3), folder / "state.db"], cwd=release.folder, check=True)
        print(hash_rows(folder / "state.db"))


if __name__ == "__main__":
    main()
