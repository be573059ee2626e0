"""Records ``tests/server/state/format-5.log.gz``: one scenario for each kind of lifecycle rule, then random commands.

usage: python -m tests.recorders.format_5_log
"""

import random
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from blake3 import blake3

from raftfs.common.buckets import VERSIONING_KEY
from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.lifecycle.scan import scan_stored_rules
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.lifecycle_records import LifecycleRule, PassTotals
from raftfs.server.state.object_lock_records import DefaultRetention, ObjectLock, Retention
from raftfs.server.state.reads.entries import open_version, stat_path
from tests.recorders.random_commands import DAY_MS, HOUR_MS, RandomCommands
from tests.server.state.driver import Driver, chunk
from tests.server.state.recorded_logs import RecordedEntry, hash_rows, log_path, write_log

START_MS = 20_000 * DAY_MS + 20 * HOUR_MS
RANDOM_ENTRIES = 4000
ENTRIES_PER_TERM = 500
ENTRIES_PER_ROW_HASH = 250


class Recorder(Driver):
    def __init__(self, path: Path, open_machine: Callable[[Path], StateMachine] = StateMachine) -> None:
        super().__init__(path, open_machine)
        self.now_ms = START_MS
        self.entries: list[RecordedEntry] = []

    def apply_entry(self, *envelopes: bytes) -> list[c.Result]:
        index = len(self.entries) + 1
        term = 1 + index // ENTRIES_PER_TERM
        results = self.machine.apply(index, term, envelopes)
        rows = hash_rows(self.path) if index % ENTRIES_PER_ROW_HASH == 0 else None
        codes = [result.code for result in results]
        self.entries.append(RecordedEntry(term, list(envelopes), codes, self.machine.state_hash[:2], rows))
        return results

    def must(self, command: c.Command) -> c.Result:
        result = self.do(command, at_ms=self.now_ms)
        assert result.code < c.Code.NOT_FOUND, result
        return result

    def write(self, path: str, size: int = 5, **fields: Any) -> None:
        self.must(c.CommitFile(path, size, data=b"x" * size, parents=True, **fields))

    def wait(self, duration_ms: int) -> None:
        """Let time pass in steps that do not count as clock steps."""
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.now_ms = min(end_ms, self.now_ms + HOUR_MS)
            self.must(c.Prune())

    def enable_versioning(self, bucket: str) -> None:
        self.must(c.SetMetadata(bucket, {VERSIONING_KEY: "Enabled"}))

    def newest_queued_erasure(self) -> int:
        return self.reader.run_query(lambda db: db.execute("SELECT max(id) FROM erasure_queue").fetchone()[0])

    def expire(self, top: str, paths: list[str]) -> None:
        """Nominate all of ``paths``, so that the state machine has to decide which are due."""
        files = [
            c.SourceFile(path, stat.revision) for path in paths if (stat := self.reader.run_query(stat_path, path))
        ]
        page = self.reader.run_query(scan_stored_rules, top, "", self.now_ms)
        totals = PassTotals(len(page.files), page.file_bytes, page.versions, page.version_bytes, page.locked)
        self.must(c.Expire(top, self.reader.run_query(lifecycle_version, top), files, paths, totals))


def record_rule(log: Recorder, rule: LifecycleRule, *waits_ms: int, is_versioned: bool = False) -> None:
    """Apply one rule to varied files and histories, one millisecond before the end of each wait and at its end."""
    top = f"/{rule.id}"
    log.must(c.MakeDirectory(top))
    if is_versioned:
        log.enable_versioning(top)
    log.must(c.SetLifecycle(top, [rule]))
    paths = [f"{top}/{name}" for name in ("4", "5", "6", "logs/a/old", "kept/old", "tag", "tags", "busy", "deleted")]
    for path, size in zip(paths, (4, 5, 6, 5, 5), strict=False):
        log.write(path, size)
    log.must(c.SetQuota(f"{top}/kept", files=9))
    log.write(f"{top}/tag", metadata={"s3:tags": "a=1"})
    log.write(f"{top}/tags", metadata={"s3:tags": "a=1&b=&c=3"})
    for size in range(1, 6):
        log.write(f"{top}/busy", size)
    log.write(f"{top}/deleted")
    log.must(c.Remove(f"{top}/deleted"))
    for wait_ms in waits_ms:
        for part_ms in (wait_ms - 1, 1):
            log.wait(part_ms)
            log.expire(top, paths)
    log.must(c.SetLifecycle(top, []))


def record_rules(log: Recorder) -> None:
    record_rule(log, LifecycleRule("days", expire_s=86_400), DAY_MS, 4 * HOUR_MS, DAY_MS)  # until midnight
    record_rule(log, LifecycleRule("age", expire_s=60), 60_000)
    record_rule(log, LifecycleRule("date", expire_at_ms=log.now_ms + 5000), 5000)
    record_rule(log, LifecycleRule("prefix", prefix="logs/", expire_s=1), 1000)
    record_rule(log, LifecycleRule("larger", larger_than=5, expire_s=1), 1000)
    record_rule(log, LifecycleRule("smaller", smaller_than=5, expire_s=1), 1000)
    record_rule(log, LifecycleRule("tags", tags={"a": "1", "b": ""}, expire_s=1), 1000)
    record_rule(log, LifecycleRule("disabled", enabled=False, expire_s=1), 1000)
    record_rule(log, LifecycleRule("noncurrent", noncurrent_s=60), 60_000)
    record_rule(log, LifecycleRule("keep", noncurrent_keep=2), 1000)
    record_rule(log, LifecycleRule("markers", noncurrent_s=1, expire_delete_markers=True), 1000)
    record_rule(log, LifecycleRule("versioned", expire_s=60, noncurrent_s=5), 5000, 55_000, 5000, is_versioned=True)


def record_locks_against_rules(log: Recorder) -> None:
    """A rule deletes four noncurrent versions, each as soon as its lock has ended."""
    log.must(c.MakeDirectory("/locked"))
    log.must(c.ConfigureObjectLock("/locked"))
    log.must(c.SetLifecycle("/locked", [LifecycleRule("locked", noncurrent_s=1)]))
    log.write("/locked/governance", lock=ObjectLock(Retention("governance", log.now_ms + 10_000)))
    log.write("/locked/compliance", lock=ObjectLock(Retention("compliance", log.now_ms + 20_000)))
    log.write("/locked/held", lock=ObjectLock(legal_hold=True))
    held = log.stat("/locked/held").revision
    log.must(c.ConfigureObjectLock("/locked", DefaultRetention("compliance", days=1)))
    log.write("/locked/default")
    paths = [f"/locked/{name}" for name in ("governance", "compliance", "held", "default")]
    for path in paths:
        log.write(path)
    for wait_ms in (9_999, 1, 9_999, 1, DAY_MS - 20_001, 1):
        log.wait(wait_ms)
        log.expire("/locked", paths)
    log.must(c.SetLegalHold("/locked/held", held, legal_hold=False))
    log.expire("/locked", paths)
    log.must(c.SetLifecycle("/locked", []))


def record_erasure_and_compaction(log: Recorder) -> None:
    """Record the commands that only a leader proposes, and that random arguments would rarely fit."""

    def upload(length: int) -> int:
        number = log.must(c.UploadBegin("/erased", 1000)).upload.id
        log.must(c.UploadChunk(number, 0, chunk(length, length)))
        return number

    log.must(c.CommitFile("/erased", 100, upload=upload(100)))
    content = log.reader.run_query(open_version, "/erased").content
    log.must(c.ReplaceChunk(content, 0, upload(100)))
    log.must(c.Append("/erased", 3, data=b"end"))
    log.must(c.CompactAppends(content, 100, c.ChunkRef(blake3(b"end").digest(), 3)))
    log.must(c.Forget("/erased", [log.stat("/erased").revision]))
    log.must(c.TruncateContent(content, 100))
    log.must(c.Erase([], [log.newest_queued_erasure()], seal=True))
    source = c.SourceFile("/erased", log.stat("/erased").revision)
    log.must(c.PatchFile(c.CommitFile("/erased", 100, sources=[source]), [c.Patch(5, b"new")]))
    log.must(c.CompactPatches(log.reader.run_query(open_version, "/erased").content, upload(100)))


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, Recorder(Path(folder) / "state.db") as log:
        log.apply_entry(c.encode(c.Envelope(c.SwitchFormat(0, 5, b"recorded"), START_MS, format=0)))
        record_rules(log)
        record_locks_against_rules(log)
        record_erasure_and_compaction(log)
        commands = RandomCommands(log, random.Random(5))
        while len(log.entries) < RANDOM_ENTRIES:
            commands.apply_entry()
        write_log(log_path(5), log.entries)
        print(log.machine.state_hash.hex())


if __name__ == "__main__":
    main()
