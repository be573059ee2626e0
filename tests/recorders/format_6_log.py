"""Records the logs of format 6 in ``tests/server/state/``: one with the real limits, and one with ``SMALL_LIMITS``.

Each starts in format 5, so that the switch has data to migrate. Scenarios and random commands follow.

usage: python -m tests.recorders.format_6_log
"""

import random
import tempfile
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from raftfs.common.buckets import BucketConfiguration
from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.lease_claims import Claim
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.reads.housekeeping import has_expired_uploads
from raftfs.server.state.reads.standby import is_standby_read_only
from raftfs.server.state.rules import RULES
from tests.recorders import format_5_log
from tests.recorders.random_commands import DAY_MS, RandomCommands
from tests.recorders.random_commands_6 import RandomFormat6Commands
from tests.server.state.driver import chunk, formats_with_rules
from tests.server.state.recorded_logs import SMALL_LIMITS, RecordedEntry, hash_results, hash_rows, log_path, write_log

FORMAT_5_ENTRIES = 400
ENTRIES_PER_PHASE = 250
ENTRIES_PER_ROW_HASH = 100
PHASES = (
    ("operations", "versions"),
    ("credentials", "access"),
    ("operations", "versions", "protection"),
    ("operations", "imports", "versions"),
    ("standby",),
    ("operations", "contents", "versions"),
    ("rare_commands",),
    ("credentials",),
)


class Recorder(format_5_log.Recorder):
    term = 1

    def apply_entry(self, *envelopes: bytes, configuration: bytes | None = None) -> list[c.Result]:
        index = len(self.entries) + 1
        results = self.machine.apply(index, self.term, envelopes, configuration)
        entry = RecordedEntry(
            term=self.term,
            commands=list(envelopes),
            codes=[result.code for result in results],
            state_hash_prefix=self.machine.state_hash[:2],
            rows=hash_rows(self.path) if index % ENTRIES_PER_ROW_HASH == 0 else None,
            results=hash_results(results),
            configuration=configuration,
        )
        self.entries.append(entry)
        return results

    def enable_versioning(self, bucket: str) -> None:
        self.must(c.ConfigureBucket(bucket, ["versioning"], BucketConfiguration("Enabled")))

    def switch(self, expected: int, version: int) -> None:
        switch = c.SwitchFormat(expected, version, b"recorded")
        self.apply_entry(c.encode(c.Envelope(switch, self.now_ms, format=0)))
        assert self.machine.active_format == version


def record_policy_boundaries(log: Recorder) -> None:
    """Prune one millisecond before a history policy lets versions expire, and at that moment."""
    log.must(c.SetSettings({"history_age_s": 0, "history_versions": 0}))
    for top, policy in (("/by-age", c.HistoryPolicy(age_s=7200)), ("/by-count", c.HistoryPolicy(versions=2))):
        log.must(c.MakeDirectory(top))
        log.must(c.SetHistoryPolicy(top, policy))
        for size in range(5):
            log.write(f"{top}/file", size)
    log.must(c.Remove("/by-age/file"))
    for wait_ms in (7_199_999, 1, 1):
        log.wait(wait_ms)
        log.entries[-1].rows = hash_rows(log.path)
    log.must(c.SetSettings({"history_age_s": None, "history_versions": None}))


def record_queued_truncation(log: Recorder) -> None:
    """Erase the appended end of a file in a versioned bucket, with the id of the version in the erasure queue."""
    log.must(c.MakeDirectory("/queued"))
    log.enable_versioning("/queued")
    for command in (c.CommitFile, c.Append):
        upload = log.must(c.UploadBegin("/queued/file", 1000)).upload.id
        for number in range(3):
            log.must(c.UploadChunk(upload, 100 * number, chunk(upload * 10 + number)))
        log.must(command("/queued/file", 300, upload=upload))
    content = log.reader.run_query(open_version, "/queued/file").content
    log.must(c.Forget("/queued/file", [log.stat("/queued/file").revision]))
    queued = log.newest_queued_erasure()
    while log.must(c.TruncateContent(content, 300, queued)).pruned:
        pass


def record_sequences(log: Recorder) -> None:
    """Record sequences that random arguments would rarely complete."""
    log.write("/shared", 9)
    inode = log.stat("/shared").inode
    claim = Claim("/holder", log.must(c.LeaseAcquire("/holder", "a mount", DAY_MS)).lease.token)
    log.must(c.LeaseRenew(claim.name, claim.token, DAY_MS))
    log.must(c.SetFileLock("/shared", claim, 1, "write", 0, 9, inode))
    log.must(c.Delegate("/shared", claim, 1, inode))
    log.must(c.ReturnDelegation("/shared", claim, 1, [c.DelegatedLock(1, True, 0, 5)], inode))
    log.must(c.LeaseRelease(claim.name, claim.token))

    uploads = [log.must(c.UploadBegin("/copied", 1000)).upload.id for _ in range(12)]
    for upload in uploads:
        for number in range(3):
            log.must(c.UploadChunk(upload, 100 * number, chunk(number)))
    log.must(c.UploadChunk(uploads[0], 200, chunk(2)))  # a repetition
    log.do(c.UploadChunk(uploads[0], 0, chunk(9, 400)))  # merges more chunks than SMALL_LIMITS allows
    log.must(c.CommitFile("/copied", 300, upload=uploads[1]))
    log.must(
        c.UploadCopy(uploads[2], 300, [c.ContentRange(log.reader.run_query(open_version, "/copied").content, 100, 200)])
    )
    log.must(c.UploadAbort(uploads[3]))
    log.wait(1000)
    while log.reader.run_query(has_expired_uploads, log.now_ms):
        log.must(c.UploadExpire())

    for offset in (5, 150, 7):
        source = c.SourceFile("/copied", log.stat("/copied").revision)
        log.must(c.PatchFile(c.CommitFile("/copied", 300, sources=[source], in_place=True), [c.Patch(offset, b"new")]))
    log.must(c.Forget("/copied", [log.stat("/copied").revision]))
    log.must(c.ShareCreate("link", "/copied", b"d" * 32))
    log.must(c.ShareRevoke("link"))
    log.must(c.SnapshotCreate("before"))
    log.must(c.ImportRemoval("/copied", if_match=log.stat("/copied").revision))
    log.must(c.SnapshotDelete("before"))
    log.must(c.SkipCounters(log.machine.revision))


def record_limits_of_credentials(log: Recorder) -> None:
    """Create more dependent keys, descendants and policies than ``SMALL_LIMITS`` allows."""
    creator = 0
    for number in range(5):
        name = f"generation-{number}"
        create = c.TokenCreate(name, [c.Grant("admin", "/")], name.encode().ljust(32))
        if log.do(create, token=creator).code is not c.Code.CREATED:
            break
        creator = log.reader.run_query(find_token, name=name).id
    parent = log.reader.run_query(find_token, name="generation-0").id
    for number in range(8):
        name = f"dependent-{number}"
        key = c.CreateDependentKey(name, name.encode().ljust(32), "s" * 40, expires_ms=DAY_MS + number)
        log.do(replace(key, is_temporary=number >= 3), token=parent)
        log.do(c.SetAccessPolicy(c.AccessPolicy(name, "{}", [])))
    log.do(c.TokenRevoke("generation-0", descendants=True))


def record_revoked_token(log: Recorder) -> None:
    """Repeat the last command of each type with a token that does not exist."""
    envelopes = [c.decode_envelope(data) for entry in log.entries for data in entry.commands]
    for command in {type(one.command): one.command for one in envelopes}.values():
        assert log.do(command, token=9999).code is c.Code.NOT_ALLOWED


def record_phase(log: Recorder, commands: RandomFormat6Commands, focus: tuple[str, ...]) -> None:
    commands.focus = focus
    for _ in range(ENTRIES_PER_PHASE):
        commands.apply_entry()
    while log.reader.run_query(is_standby_read_only):
        promotion = commands.replicated_transaction(is_promoted=True)
        log.do(replace(promotion, marker=replace(promotion.marker, is_hidden=False)))
    log.term += 1


def record_recovery(log: Recorder) -> None:
    """Record the entry that ``raftfs cluster recover`` appends."""
    log.term += RULES[6].recovery_term_gap
    log.apply_entry(configuration=b"the surviving member")


def record(path: Path, seed: int, rounds: int, **rules: Any) -> None:
    open_machine = partial(StateMachine, formats=formats_with_rules(**rules))
    with tempfile.TemporaryDirectory() as folder, Recorder(Path(folder) / "state.db", open_machine) as log:
        rng = random.Random(seed)
        log.switch(0, 5)
        older = RandomCommands(log, rng)
        while len(log.entries) < FORMAT_5_ENTRIES or log.reader.run_query(is_standby_read_only):
            older.apply_entry()
        log.switch(5, 6)
        log.must(c.SetSettings({"retention_days_max": None}))
        if not rules:
            format_5_log.record_erasure_and_compaction(log)
            format_5_log.record_rules(log)
            format_5_log.record_locks_against_rules(log)
        record_policy_boundaries(log)
        record_queued_truncation(log)
        record_sequences(log)
        commands = RandomFormat6Commands(log, rng)
        for _ in range(rounds):
            for focus in PHASES:
                record_phase(log, commands, focus)
            record_recovery(log)
        record_limits_of_credentials(log)
        record_revoked_token(log)
        log.wait(8 * DAY_MS)  # withheld versions and ended policies expire
        log.entries[-1].rows = hash_rows(log.path)
        write_log(path, log.entries)
        print(path.name, len(log.entries), log.machine.state_hash.hex())


def main() -> None:
    record(log_path(6), seed=6, rounds=2)
    record(log_path(6, "small-limits"), seed=7, rounds=2, **SMALL_LIMITS)


if __name__ == "__main__":
    main()
