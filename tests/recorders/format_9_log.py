"""Records ``tests/server/state/format-9.log.gz``: the scenarios and random commands of format 8, and what 9 added.

The log starts in format 8, so that the switch has data to migrate.

usage: python -m tests.recorders.format_9_log
"""

import random
import tempfile
from pathlib import Path

from msgspec.structs import replace

from raftfs.server.state import commands as c
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.rules import RULES
from raftfs.server.state.version_tables.read_holds import load_read_holds
from tests.recorders import format_6_log, format_8_log
from tests.recorders.format_6_log import Recorder
from tests.recorders.format_8_log import RandomFormat8Commands, prune_all_expendable, set_expendable
from tests.recorders.random_commands import Makers
from tests.server.state.recorded_logs import hash_rows, log_path, write_log

HOLD_PHASES = (("holds", "keys"), ("holds", "operations", "versions"), ("holds", "operations", "protection"))
READ_WINDOW_MS = 1000 * RULES[9].history_read_s


class RandomFormat9Commands(RandomFormat8Commands):
    def holds(self) -> Makers:
        hold = c.ReadHold(self.entry(), self.driver.machine.revision - self.pick(0, 0, 3, 100))
        released = [one for one in sorted(self.reader.run_query(load_read_holds)) if self.chance(0.4)]
        return [
            (20, lambda: c.SetReadHolds(added=[hold])),
            (8, lambda: c.SetReadHolds(released=released)),
            (8, c.Prune),
            (4, lambda: replace(prune_all_expendable(self.reader), chunk_grace_ms=self.pick(0, 60_000))),
        ]


def count_rows(log: Recorder, rows: str) -> int:
    return log.reader.run_query(lambda db: db.execute(f"SELECT count(*) FROM {rows}").fetchone()[0])


def record_expendable_history(log: Recorder) -> None:
    """Prune on both sides of the read window, and before and after a hold is released."""
    log.must(c.MakeDirectory("/expendable"))
    log.must(set_expendable("/expendable", True))
    log.write("/expendable/held")
    log.write("/expendable/free")
    hold = c.ReadHold("/expendable/held", log.machine.revision)
    log.must(c.SetReadHolds(added=[hold]))
    log.write("/expendable/held", 1)
    log.write("/expendable/free", 1)
    log.wait(READ_WINDOW_MS - 1)
    assert not log.must(prune_all_expendable(log.reader)).pruned
    log.wait(1)
    assert log.must(prune_all_expendable(log.reader)).pruned
    assert log.read(hold.path, hold.revision) == b"xxxxx"
    log.must(c.SetReadHolds(released=[hold]))
    log.must(prune_all_expendable(log.reader))


def record_read_window_of_rules(log: Recorder) -> None:
    log.write("/window/file")
    revision = log.machine.revision
    log.write("/window/file", 1)
    log.must(c.ImportLifecycle("/window", [LifecycleRule("soon", noncurrent_s=1)], {}, is_paused=False))
    log.wait(1000)
    log.expire("/window", ["/window/file"])
    log.wait(READ_WINDOW_MS - 1001)
    assert log.read("/window/file", revision) == b"xxxxx"
    log.wait(1)


def record_directory_ownership(log: Recorder) -> None:
    log.write("/owned/d/file")
    log.must(c.SetMetadata("/owned/d", {"uid": "7"}))
    log.must(c.PutDirectoryKey("/owned/d", {"k": "v"}))
    log.must(c.DeleteKeys([c.KeyDeletion("/owned/d", is_directory=True)]))
    assert log.stat("/owned/d").metadata["uid"] == "7"


def record_lock_gaps(log: Recorder) -> None:
    """Reinstate one version after it was locked, and another before."""
    log.must(c.MakeDirectory("/gaps"))
    log.must(c.ConfigureObjectLock("/gaps"))
    for path, order in (("/gaps/locked-first", 1), ("/gaps/reinstated-first", -1)):
        log.write(path)
        hold = c.SetLegalHold(path, log.machine.revision, True)
        log.write(path, 1)
        for command in [hold, c.Forget(path, [log.machine.revision])][::order]:
            log.must(command)
    assert count_rows(log, "locked_version WHERE gap_to IS NOT NULL") == 2


def record_former_files(log: Recorder) -> None:
    """Delete the oldest version of paths that had as many files as a search visits, and more."""
    log.must(c.MakeDirectory("/former"))
    log.enable_versioning("/former")
    for files in (RULES[9].former_files_searched_max, RULES[9].former_files_searched_max + 1):
        path = f"/former/{files}/lock"
        version_ids = []
        for _ in range(files):
            log.write(path)
            version_ids.append(log.stat(path).version_id)
            log.must(c.DeleteKeys([c.KeyDeletion(path)]))
        log.must(c.DeleteKeys([c.KeyDeletion(path, version_id=version_ids[0])]))


def record_scenarios(log: Recorder) -> None:
    for record in (
        record_expendable_history,
        record_read_window_of_rules,
        record_directory_ownership,
        record_lock_gaps,
        record_former_files,
    ):
        record(log)
        log.entries[-1].rows = hash_rows(log.path)


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, Recorder(Path(folder) / "state.db") as log:
        rng = random.Random(9)
        log.switch(0, 8)
        format_6_log.record_phase(log, RandomFormat8Commands(log, rng), ("operations", "access"))
        log.switch(8, 9)
        format_8_log.record_earlier_scenarios(log)
        record_scenarios(log)
        commands = RandomFormat9Commands(log, rng)
        for focus in HOLD_PHASES:
            format_6_log.record_phase(log, commands, focus)
        format_8_log.record_phases_and_recovery(log, commands)
        write_log(log_path(9), log.entries)
        print(len(log.entries), log.machine.state_hash.hex())


if __name__ == "__main__":
    main()
