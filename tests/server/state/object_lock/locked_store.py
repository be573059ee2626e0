"""A state machine with a directory that has object lock, and the steps that the tests of object lock share."""

from functools import partial
from pathlib import Path
from typing import Any

from raftfs.server.state import DefaultRetention
from raftfs.server.state.commands import (
    ClockStep,
    Code,
    Command,
    ConfigureObjectLock,
    Envelope,
    MakeDirectory,
    Prune,
    Result,
    SetHistoryPolicy,
    SetSettings,
    encode,
)
from raftfs.server.state.reads.history import list_key_history, list_path_history
from raftfs.server.state.reads.housekeeping import needs_pruning
from tests.server.state.driver import Driver, open_test_machine

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


class LockedStore(Driver):
    """New versions below /b are retained for a day in compliance mode. Nothing else retains them."""

    def __init__(self, path: Path, **rules: Any) -> None:
        super().__init__(path, partial(open_test_machine, **rules))
        self.now_ms = 1000 * DAY_MS
        self.must(MakeDirectory("/b"))
        self.must(ConfigureObjectLock("/b", DefaultRetention("compliance", days=1)))
        self.must(SetHistoryPolicy("/b", None))
        self.must(SetSettings({"history_age_s": 0}))

    def must(self, command: Command, token: int = 0) -> Result:
        result = self.do(command, token=token)
        assert result.code < Code.NOT_FOUND, result
        return result

    def prune(self) -> None:
        while self.reader.run_query(needs_pruning, self.now_ms + 1):
            self.must(Prune())

    def wait(self, duration_ms: int) -> None:
        """Let time pass on an idle cluster, whose leader prunes whenever that is due."""
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.now_ms = min(end_ms, self.now_ms + HOUR_MS // 2)
            self.prune()

    def step_clock(self, length_ms: int) -> None:
        step, self.now_ms = ClockStep(self.now_ms, length_ms), self.now_ms + length_ms
        self.apply_entry(encode(Envelope(Prune(), self.now_ms, clock_step=step)))

    def history(self, path: str) -> list[tuple[str, int]]:
        """Return ("version" or "marker", revision) for the history of a path, newest first, read in pages of one."""
        found: list[tuple[str, int]] = []
        before = None
        while True:
            page = self.reader.run_query(list_path_history, path, limit=1, before=before)
            items = [(one.since, "version", one.stat.revision) for one in page.entries]
            items += [(one.revision, "marker", one.revision) for one in page.removals]
            found += [item[1:] for item in sorted(items, reverse=True)]
            if (before := page.next) is None:
                return found

    def key_versions(self) -> list[tuple[str, int]]:
        """Return (path, revision) for the file versions of the S3 version listing of /b, read in small pages."""
        found, after, before = list[tuple[str, int]](), "", None
        while True:
            page = self.reader.run_query(list_key_history, "/b", limit=3, after=after, before=before)
            found += [(one.stat.path, one.stat.revision) for one in page.entries if not one.stat.is_directory]
            if page.after is None:
                return found
            after, before = page.after, page.before

    def count_rows(self, table: str) -> int:
        return int(self.reader.run_query(lambda db: db.execute(f"SELECT count(*) FROM {table}").fetchone()[0]))
