"""Records ``tests/server/state/format-11.log.gz``: the scenarios and random commands of format 9, and what 11 changed.

The log starts in format 10 and has the scenarios of the new fields and the changed behavior on both sides of the
switch, which therefore has data to migrate.

usage: python -m tests.recorders.format_11_log
"""

import hashlib
import random
import tempfile
from pathlib import Path

from msgspec.structs import replace

from raftfs.common.disk.file_attributes import MOUNT_MARK, S3_SUMS
from raftfs.server.state import commands as c
from raftfs.server.state.access.shares import find_share
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.rules import RULES
from raftfs.server.state.standby_markers import Lag
from tests.recorders import format_6_log, format_7_log, format_8_log, format_9_log
from tests.recorders.format_6_log import Recorder
from tests.recorders.format_9_log import HOLD_PHASES, READ_WINDOW_MS, RandomFormat9Commands, count_rows
from tests.recorders.format_10_log import compare_rows, create_shared_bucket, move_away_and_back, share_names
from tests.recorders.random_commands import HOUR_MS, Makers
from tests.server.state.driver import chunk
from tests.server.state.recorded_logs import log_path, write_log

FIELD_PHASES = (("new_fields", "operations"), ("new_fields", "operations", "protection", "access"))
ADMIN = [c.Grant("admin", "/")]
SUMS = S3_SUMS[0]
DENIAL = '{"Statement": [{"Effect": "Allow"}, {"Effect": "Deny", "Action": "s3:GetObject", "Resource": "*"}]}'


class RandomFormat11Commands(RandomFormat9Commands):
    def new_fields(self) -> Makers:
        recent = self.driver.machine.revision - self.pick(0, 1, 5, 50)
        unchanged = c.Condition(self.entry(), unchanged_since=recent)
        rename = c.Rename(self.directory(), self.directory(), replace=True, parents=True, keep_settings=True)
        lag = self.pick(None, Lag(1, 2, 3))
        return [
            (20, lambda: c.Transaction([unchanged], [c.CommitFile(self.path(), 1, b"u", parents=True)])),
            (10, lambda: rename),
            (10, lambda: c.Undelete(self.entry(), parents=True, if_removed_by=recent)),
            (4, lambda: c.ReportReplicationLag("source", self.pick("t1", "t2"), lag, self.pick(None, "no route"))),
        ]


def is_new_format(log: Recorder) -> bool:
    return log.machine.active_format == 11


def is_accepted(log: Recorder, command: c.Command, token: int = 0) -> bool:
    return log.do(command, at_ms=log.now_ms, token=token).code < c.Code.NOT_FOUND


def digest(name: str) -> bytes:
    return hashlib.sha256(name.encode()).digest()


def token_id(log: Recorder, name: str) -> int:
    return log.reader.run_query(find_token, name=name).id


def create_token(log: Recorder, name: str) -> int:
    log.must(c.TokenCreate(name, ADMIN, digest(name), s3_secret="s" * 40))
    return token_id(log, name)


def create_link(log: Recorder, creator: str, path: str) -> None:
    """The link gets the name of its creator."""
    link = c.ShareCreate(creator, path, digest(f"link of {creator}"), creator=creator)
    assert is_accepted(log, link, token_id(log, creator))


def has_share(log: Recorder, name: str) -> bool:
    return log.reader.run_query(find_share, name=name) is not None


def has_rules(log: Recorder, path: str) -> bool:
    return log.reader.run_query(lifecycle_version, path) != 0


def record_shares_of_entries(log: Recorder, top: str) -> None:
    """A share ends when its file or directory leaves its path, but not when one of the same kind replaces it."""
    endings = {
        "removed": lambda bucket: [c.Remove(f"{bucket}/d", recursive=True)],
        "renamed": lambda bucket: [c.Rename(f"{bucket}/d", f"{bucket}/e")],
        "recreated": lambda bucket: [
            c.Transaction([], [c.Remove(f"{bucket}/d", recursive=True), c.MakeDirectory(f"{bucket}/d")])
        ],
    }
    for name, commands in endings.items():
        bucket = f"{top}-{name}"
        create_shared_bucket(log, bucket)
        for command in commands(bucket):
            log.must(command)
        assert len(share_names(log, bucket)) == (2 if is_new_format(log) else 4)

    create_shared_bucket(log, top)
    log.write(f"{top}/d/file", 1)
    log.write(f"{top}/saved")
    log.must(c.Rename(f"{top}/saved", f"{top}/d/file", replace=True))
    assert not is_accepted(log, c.Transaction([], [c.Remove(f"{top}/d/file"), c.Remove("/missing")]))
    assert len(share_names(log, top)) == 4
    log.must(c.MakeDirectory(f"{top}/empty"))
    log.must(c.Rename(f"{top}/empty", f"{top}/d", replace=True))
    assert "below" in share_names(log, top)
    assert ("link" in share_names(log, top)) != is_new_format(log)

    name = f"{top[1:]}.missing"
    imported = c.ImportShare(name, f"{top}/missing", digest(name), None, "", None, None, None, True, None, False, None)
    assert is_accepted(log, imported) != is_new_format(log)


def record_links_of_tokens(log: Recorder, top: str) -> None:
    """A link ends with its token, user or temporary key. It outlasts a new secret, and so does a public share."""
    file = f"{top}/file"
    log.write(file)
    revoked, narrowed, renewed, rotated = (f"{top[1:]}-{name}" for name in ("revoked", "narrow", "renewed", "rotated"))
    for name in (revoked, narrowed, renewed, rotated):
        create_token(log, name)
        create_link(log, name, file)
    assert is_accepted(log, c.ShareCreate(f"{revoked}.public", file), token_id(log, revoked))
    account = f"{top[1:]}-account"
    log.must(c.CreateDependentKey(account, digest(account), "a" * 40, parent=rotated))
    create_link(log, account, file)
    temporary = f"{top[1:]}-temporary"
    key = c.CreateDependentKey(temporary, digest(temporary), "t" * 40, expires_ms=HOUR_MS, is_temporary=True)
    assert is_accepted(log, key, token_id(log, rotated))
    create_link(log, temporary, file)
    user = f"{top[1:]}-user"
    log.must(c.SetAccessPolicy(c.AccessPolicy("links", "{}", ADMIN)))
    log.must(c.SetUser(user, c.ChosenSecret("a chosen secret", digest(user)), policies=["links"]))
    create_link(log, user, file)
    compare_rows(log)

    log.must(c.TokenRevoke(revoked))
    log.must(c.TokenCreate(narrowed, [c.Grant("reader", top)], digest(f"new {narrowed}"), replace=True))
    log.must(c.TokenCreate(renewed, ADMIN, digest(f"new {renewed}"), s3_secret="n" * 40, replace=True))
    log.must(format_7_log.rotation_of(rotated, ADMIN, digest(f"new {rotated}")))
    log.must(c.SetUser(user, is_enabled=False))
    for name in (revoked, narrowed, temporary, user):
        assert has_share(log, name) != is_new_format(log), name
    for name in (renewed, rotated, account, f"{revoked}.public"):
        assert has_share(log, name), name


def record_denials(log: Recorder, top: str) -> None:
    """A bucket policy keeps its denials when the shares of its creator are revoked."""
    name = top[1:]
    log.must(c.MakeDirectory(top))
    policy = c.SetBucketPolicy(name, top, c.BucketPolicy(DENIAL, ["*"], []), creator=name)
    assert is_accepted(log, policy, create_token(log, name))
    log.must(c.TokenRevoke(name, shares=True))
    assert has_share(log, name) == is_new_format(log)


def record_lasting_changes(log: Recorder, top: str) -> None:
    """Make changes that an undo cannot reverse, with a token."""
    name = top[1:]
    author = create_token(log, name)
    assert is_accepted(log, c.CommitFile(f"{top}/d/file", 1, b"a", parents=True), author)
    own_revision = log.machine.revision
    log.write(f"{top}/d/file")
    foreign_revision = log.machine.revision
    log.write(f"{top}/d/file", 1)
    commands = (
        c.ShareCreate(name, f"{top}/d"),
        c.SetQuota(top, files=9),
        c.SetLifecycle(f"{top}/d", [LifecycleRule("old", expire_s=10**9)]),
        c.SetHistoryPolicy(top, c.HistoryPolicy(versions=5)),
        c.TokenCreate(f"{name}-created", ADMIN, digest(f"{name}-created")),
        c.TokenRevoke(f"{name}-created", descendants=True),
        c.SnapshotCreate(name),
        c.SnapshotDelete(name),
        c.SetSettings({"history_versions": 30}),
        c.SetSettings({"history_versions": None}),
        c.Forget(f"{top}/d/file", [own_revision]),
        c.Forget(f"{top}/d/file", [foreign_revision]),
        c.Remove(f"{top}/d", recursive=True),
    )
    for command in commands:
        before = count_rows(log, "lasting_change") if is_new_format(log) else 0
        assert is_accepted(log, command, author), command
        if is_new_format(log):
            assert count_rows(log, "lasting_change") > before, command


def record_long_version_ids(log: Recorder, top: str) -> None:
    log.must(c.MakeDirectory(top))
    log.enable_versioning(top)
    length_max = RULES[log.machine.active_format].version_id_characters_max
    for length in (64, 65, 1024, 1025):
        write = c.Transaction([], [c.CommitFile(f"{top}/file", 1, b"v")], version_ids=["v" * length])
        assert is_accepted(log, write) == (length <= length_max)


def record_intermediate_saves(log: Recorder, top: str) -> None:
    """Save one open file more often than the history has versions."""
    file = f"{top}/file"
    log.must(c.SetSettings({"history_versions": 2}))
    log.write(file, 1)
    first = log.machine.revision
    for size in range(2, 8):
        log.write(file, size, metadata={MOUNT_MARK: "one open file"})
    log.wait(READ_WINDOW_MS + 1000)
    while log.reader.run_query(needs_pruning, log.now_ms):
        log.must(c.Prune())
    assert count_rows(log, f"version_past WHERE rev_from = {first} AND content IS NOT NULL") == is_new_format(log)
    log.must(c.SetSettings({"history_versions": None}))


def record_checksums(log: Recorder, top: str) -> None:
    """Write a checksum back with its own content and with other content, small and large, and set it afterwards."""
    small = {SUMS: f"1 {hashlib.md5(b'a', usedforsecurity=False).hexdigest()}"}
    file = f"{top}/small"
    assert SUMS in log.must(c.CommitFile(file, 1, b"a", metadata=small, parents=True)).stat.metadata
    assert SUMS in log.must(c.CommitFile(file, 1, b"b", metadata=small, as_key=True)).stat.metadata
    assert (SUMS in log.must(c.CommitFile(file, 1, b"c", metadata=small)).stat.metadata) != is_new_format(log)
    log.write(file)
    assert (SUMS in log.must(c.SetMetadata(file, small)).stat.metadata) != is_new_format(log)
    log.must(c.Transaction([], [c.SetMetadata(file, small)]))
    assert SUMS in log.stat(file).metadata

    large = c.CommitFile(f"{top}/large", 100, metadata={SUMS: "100 of-parts-2"})
    for number, is_same_content in ((1, True), (1, True), (2, False)):
        stored = log.must(c.CommitChunk(large, chunk(number), ["n1", "n2"])).stat
        assert (SUMS in stored.metadata) == (is_same_content or not is_new_format(log))


def record_replaced_trees(log: Recorder, top: str) -> None:
    """A directory that is replaced is in the trash, unless it was empty."""
    for kind in (c.Rename, c.Copy):
        log.write(f"{top}/source/file")
        log.write(f"{top}/full/file")
        log.must(kind(f"{top}/source", f"{top}/full", replace=True))
    log.must(c.MakeDirectory(f"{top}/empty"))
    log.must(c.Rename(f"{top}/source", f"{top}/empty", replace=True))
    assert count_rows(log, f"removal WHERE path = '{top}/full'") == (2 if is_new_format(log) else 0)
    assert count_rows(log, f"removal WHERE path = '{top}/empty'") == 0


def record_kept_settings(log: Recorder, top: str) -> None:
    """Replace a directory that has a quota and rules, by a restore and by a rename."""
    log.write(f"{top}/d/sub/file")
    created_ms = log.stat(f"{top}/d").created_ms
    revision = log.machine.revision
    log.must(c.SetQuota(f"{top}/d", files=9))
    log.must(c.SetLifecycle(f"{top}/d/sub", [LifecycleRule("old", expire_s=10**9)]))
    log.wait(1000)
    restored = log.must(c.Undelete(f"{top}/d", revision, replace=True))
    assert (restored.stat.created_ms == created_ms) == is_new_format(log)
    assert has_rules(log, f"{top}/d/sub") == is_new_format(log)
    compare_rows(log)

    rename = c.Rename(f"{top}/staged", f"{top}/d", replace=True, keep_settings=True)
    for number in range(10):
        log.write(f"{top}/staged/sub/{number}")
    assert not is_accepted(log, rename)  # one file more than the quota allows
    log.must(c.Remove(f"{top}/staged/sub/0"))
    assert is_accepted(log, rename) == is_new_format(log)
    assert has_rules(log, f"{top}/d/sub") == is_new_format(log)


def record_owners_of_names(log: Recorder, top: str) -> None:
    """Move, copy and restore directories to names that others have had, and set the clock back."""
    for name in ("left", "replaced", "first", "second", "restored/sub"):
        log.write(f"{top}/{name}/file")
        log.wait(1000)
    revision = log.machine.revision
    log.must(c.Remove(f"{top}/left", recursive=True))
    log.must(c.Rename(f"{top}/first", f"{top}/left"))
    log.must(c.Copy(f"{top}/second", f"{top}/replaced", replace=True))
    move_away_and_back(log, f"{top}/second")
    log.must(c.Undelete(f"{top}/restored", revision, replace=True))
    compare_rows(log)
    if is_new_format(log):
        assert count_rows(log, f"below WHERE owned_since_ms = {log.machine.time_ms}")
    log.now_ms -= 500
    log.must(c.SetClock(log.now_ms))
    log.wait(1000)


def record_conditional_undelete(log: Recorder, top: str) -> None:
    file = f"{top}/file"
    deletions = []
    for _ in range(2):
        log.write(file)
        deletions.append(log.must(c.Remove(file)).revision)
    assert not is_accepted(log, c.Undelete(file, if_removed_by=deletions[0]))
    assert is_accepted(log, c.Undelete(file, if_removed_by=deletions[1])) == is_new_format(log)


def is_unchanged(log: Recorder, path: str, revision: int) -> bool:
    return is_accepted(log, c.Transaction([c.Condition(path, unchanged_since=revision)], []))


def record_unchanged_subtrees(log: Recorder, top: str) -> None:
    """Change something beside a directory, below it, and above it."""
    directory = f"{top}/d"
    log.write(f"{directory}/sub/file")
    revision = log.machine.revision
    log.write(f"{top}/beside")
    assert is_unchanged(log, directory, revision) == is_new_format(log)
    changes = (
        [c.Append(f"{directory}/sub/file", 1, b"+")],
        [c.SetMetadata(f"{directory}/sub", {"k": "v"})],
        [c.Rename(f"{directory}/sub/file", f"{top}/moved")],
        [c.Rename(top, "/away"), c.Rename("/away", top)],
    )
    for commands in changes:
        revision = log.machine.revision
        for command in commands:
            log.must(command)
        assert not is_unchanged(log, directory, revision)


def record_interruptions(log: Recorder, top: str) -> None:
    """Give a reason without an earlier report, with a lag, for the stored report, and beyond the limit."""
    length_max = RULES[11].failure_reason_characters_max
    for lag, reason in ((None, "first"), (Lag(1, 2, 3), "with a lag"), (None, "x" * length_max)):
        assert is_accepted(log, c.ReportReplicationLag("source", top, lag, reason)) == is_new_format(log)
        compare_rows(log)
    assert not is_accepted(log, c.ReportReplicationLag("source", top, None, "x" * (length_max + 1)))
    log.must(c.ReportReplicationLag("source", top, Lag(0, 0, 0)))


def record_repeated_snapshots(log: Recorder, top: str) -> None:
    """Create a snapshot again: without its revision, to shorten it, to extend it, and to lock it."""
    snapshot = c.SnapshotCreate(top[1:], log.machine.revision, HOUR_MS)
    log.must(snapshot)
    assert is_accepted(log, replace(snapshot, revision=None)) != is_new_format(log)
    assert is_accepted(log, replace(snapshot, expires_ms=HOUR_MS - 1)) != is_new_format(log)
    log.must(snapshot)
    log.must(replace(snapshot, expires_ms=None))
    assert is_accepted(log, snapshot) != is_new_format(log)
    log.must(replace(snapshot, expires_ms=1000, locked=True))
    log.wait(1000)


def record_changed_behavior(log: Recorder) -> None:
    for scenario in (
        record_shares_of_entries,
        record_links_of_tokens,
        record_denials,
        record_lasting_changes,
        record_long_version_ids,
        record_intermediate_saves,
        record_checksums,
        record_replaced_trees,
        record_kept_settings,
        record_owners_of_names,
        record_conditional_undelete,
        record_unchanged_subtrees,
        record_interruptions,
        record_repeated_snapshots,
    ):
        name = scenario.__name__.removeprefix("record_")
        scenario(log, f"/{name}-{log.machine.active_format}")
        compare_rows(log)


def record_switch(log: Recorder) -> None:
    """Switch with the shares and links that the scenarios have left in format 10."""
    ended = ["shares_of_entries-10-removed.link", "shares_of_entries-10.missing"]
    ended += [f"links_of_tokens-10-{name}" for name in ("revoked", "user")]
    kept = [f"links_of_tokens-10-{name}" for name in ("renewed", "revoked.public")]
    assert all(has_share(log, name) for name in (*ended, *kept))
    log.write("/switched/file")
    revision = log.machine.revision
    log.write("/beside")
    log.switch(10, 11)
    compare_rows(log)
    assert [name for name in (*ended, *kept) if has_share(log, name)] == kept
    assert is_unchanged(log, "/switched", log.machine.revision)
    assert not is_unchanged(log, "/switched", revision)  # the changes before the switch were not recorded


def record_imports(log: Recorder) -> None:
    """The random commands rarely have valid ones."""
    log.must(c.ImportSnapshot(c.Snapshot("imported", log.machine.revision, 1, None), None))
    log.must(c.SnapshotDelete("imported"))
    log.must(c.MakeDirectory("/imported"))
    log.must(c.ImportDirectory("/imported", created_ms=1, modified_ms=1))
    log.must(c.ImportHistoryPolicy("/imported", c.HistoryPolicy(versions=3), None))


def record(path: Path) -> str:
    """Write the log, and return its state hash."""
    with tempfile.TemporaryDirectory() as folder, Recorder(Path(folder) / "state.db") as log:
        rng = random.Random(11)
        log.switch(0, 10)
        record_changed_behavior(log)
        format_6_log.record_phase(log, RandomFormat9Commands(log, rng), ("operations", "access"))
        record_switch(log)
        record_changed_behavior(log)
        format_8_log.record_earlier_scenarios(log)
        format_9_log.record_scenarios(log)
        record_imports(log)
        commands = RandomFormat11Commands(log, rng)
        for focus in (*FIELD_PHASES, *HOLD_PHASES):
            format_6_log.record_phase(log, commands, focus)
        format_8_log.record_phases_and_recovery(log, commands)
        write_log(path, log.entries)
        return log.machine.state_hash.hex()


if __name__ == "__main__":
    print(record(log_path(11)))
