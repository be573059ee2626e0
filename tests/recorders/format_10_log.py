"""Records ``tests/server/state/format-10.log.gz``: the scenarios and random commands of format 9, and what 10 changed.

Format 10 added no command and no field. The log starts in format 9 and has the scenarios of the changed behavior on
both sides of the switch, which therefore has data to migrate.

usage: python -m tests.recorders.format_10_log
"""

import random
import tempfile
from pathlib import Path

from raftfs.common.buckets import BucketConfiguration
from raftfs.server.state import commands as c
from raftfs.server.state.reads.access import read_shares
from raftfs.server.state.reads.housekeeping import needs_pruning
from tests.recorders import format_6_log, format_8_log, format_9_log
from tests.recorders.format_6_log import Recorder
from tests.recorders.format_9_log import HOLD_PHASES, READ_WINDOW_MS, RandomFormat9Commands
from tests.server.state.recorded_logs import hash_rows, log_path, write_log

NEW_BUCKETS = ("mkdir", "parents", "write", "rename", "copy", "restore", "import")
"""The ways in which a bucket arrives at a free path."""


def is_new_format(log: Recorder) -> bool:
    return log.machine.active_format == 10


def compare_rows(log: Recorder) -> None:
    """Make the replay compare all tables here. The state hash covers only the results of commands."""
    log.entries[-1].rows = hash_rows(log.path)


def share_names(log: Recorder, bucket: str) -> set[str]:
    shares = log.reader.run_query(read_shares, log.now_ms)
    return {one.name.rpartition(".")[2] for one in shares if f"{one.path}/".startswith(f"{bucket}/")}


def create_shared_bucket(log: Recorder, bucket: str) -> None:
    name = bucket[1:]
    log.write(f"{bucket}/d/file")
    log.must(c.SetBucketPolicy(f"{name}.policy", bucket, c.BucketPolicy("{}", ["*"], [])))
    log.must(c.ShareCreate(f"{name}.acl", bucket))
    log.must(c.ShareCreate(f"{name}.below", f"{bucket}/d"))
    log.must(c.ShareCreate(f"{name}.link", f"{bucket}/d/file", name.encode().ljust(32)))


def move_away_and_back(log: Recorder, path: str) -> None:
    log.must(c.Rename(path, "/away"))
    log.must(c.Rename("/away", path))


def record_shares_of_buckets(log: Recorder, top: str) -> None:
    """Shares end when their bucket leaves its path, but not when it is replaced, and not those of similar paths."""
    neighbors = [f"{top}-removed-", f"{top}-removed0"]
    endings = [
        c.Remove(f"{top}-removed", recursive=True),
        c.Rename(f"{top}-renamed", f"{top}-target"),
        c.Rename(f"{top}-nested", f"{top}-target/nested"),
    ]
    for bucket in neighbors:
        create_shared_bucket(log, bucket)
    for command in endings:
        bucket = command.path if isinstance(command, c.Remove) else command.source
        create_shared_bucket(log, bucket)
        log.must(command)
        assert len(share_names(log, bucket)) == (0 if is_new_format(log) else 4)

    bucket = f"{top}-kept"
    create_shared_bucket(log, bucket)
    revision = log.machine.revision
    rejected = c.Transaction([], [c.Remove(bucket, recursive=True), c.Remove("/missing")])
    assert log.do(rejected, at_ms=log.now_ms).code is c.Code.NOT_FOUND
    log.must(c.MakeDirectory(bucket, exist_ok=True))
    log.must(c.Remove(f"{bucket}/d", recursive=True))
    log.must(c.Copy(f"{top}-target", bucket, replace=True))
    log.must(c.Rename(f"{top}-target", bucket, replace=True))
    log.must(c.Undelete(bucket, revision, replace=True))
    assert [len(share_names(log, one)) for one in (bucket, *neighbors)] == [4, 4, 4]

    file = f"{top}-file"  # at the top level, but no bucket
    log.write(file)
    log.must(c.ShareCreate(file[1:], file))
    move_away_and_back(log, file)
    log.must(c.Remove(file))
    log.must(c.Transaction([], [c.CommitFile(file, 1, b"f"), c.Remove(file)]))  # the slow path of a deletion
    assert share_names(log, file)


def record_shares_of_files(log: Recorder, top: str) -> None:
    """Share and import files and directories, and replace a shared file with a directory."""
    log.write(f"{top}/d/file")
    for name, path in (("file", f"{top}/d/file"), ("directory", f"{top}/d")):
        name = f"{top[1:]}.{name}"
        log.must(c.ShareCreate(name, path))
        digest = name.encode().ljust(32)
        log.must(c.ImportShare(f"{name}-imported", path, digest, None, "", None, None, None, True, None, False, None))
    log.write(f"{top}/replaced")
    share = c.ShareCreate(f"{top[1:]}.replaced", f"{top}/replaced")
    log.must(share)
    log.must(c.Remove(share.path))
    log.must(c.MakeDirectory(share.path))
    compare_rows(log)
    assert (log.must(share).code is c.Code.CREATED) == is_new_format(log)


def record_independent_shares(log: Recorder, top: str) -> None:
    create_shared_bucket(log, top)
    private = c.CommitFile(f"{top}/d/file", 1, b"p", private=True)
    assert (log.do(private, at_ms=log.now_ms).code is c.Code.PRECONDITION_FAILED) != is_new_format(log)
    log.must(c.SetBucketPolicy(f"{top[1:]}.second", top, c.BucketPolicy("{ }", ["d/*"], [])))
    assert ("below" in share_names(log, top)) == is_new_format(log)
    compare_rows(log)
    log.must(c.ShareCreate(f"{top[1:]}.own", private.path))
    assert log.do(private, at_ms=log.now_ms).code is c.Code.PRECONDITION_FAILED
    log.must(c.SetBucketPolicy(f"{top[1:]}.second", top))
    assert share_names(log, top) == {"acl", "link"}


def record_ended_flags(log: Recorder, top: str) -> None:
    """Take a file and each directory above it away and bring them back, and then use the ended flag."""
    file = f"{top}/d/file"
    for path in (file, f"{top}/d", top):
        ways = [
            [c.Rename(path, "/away"), c.Rename("/away", path)],
            [c.Transaction([], [c.Rename(path, "/away"), c.Rename("/away", path)])],
            [c.Remove(path, recursive=True), c.Undelete(path)],
        ]
        for commands in ways:
            log.write(file, public=True)
            log.must(c.SetMetadata(file, {"k": "kept"}))
            for command in commands:
                log.must(command)
            assert log.must(c.SetMetadata(file, {"k": "ended"})).stat.is_public != is_new_format(log)

    log.write(file, public=True)
    directory = c.ImportDirectory(f"{top}/d", created_ms=1, modified_ms=1, public=True)
    log.must(directory)
    move_away_and_back(log, top)
    for command in (c.SetPublic(file, True), directory):
        for is_repeated in (False, True):
            revision = log.machine.revision
            assert log.must(command).stat.is_public
            assert (log.machine.revision > revision) == (is_new_format(log) and not is_repeated)


def record_flags_of_directories(log: Recorder, top: str) -> None:
    """Copy public directories, and give a public bucket a new version and a new name in one revision."""
    log.must(c.MakeDirectory(f"{top}/d", parents=True))
    for path in (top, f"{top}/d"):
        log.must(c.SetPublic(path, True))
    log.must(c.Copy(top, f"{top}-copy"))
    compare_rows(log)
    log.must(c.Rename(top, f"{top}-moved"))
    log.must(c.MakeDirectory(top))
    log.must(c.ConfigureBucket(top, ["tags"], BucketConfiguration(tags={"k": "v"})))
    log.must(c.Rename(f"{top}-moved", top, replace=True))
    assert log.stat(top).is_public != is_new_format(log)


def record_restores(log: Recorder, top: str) -> None:
    """Restore public files one by one and with their directory. Only a file that is still public with the same data
    stays public."""
    names = ("unchanged", "overwritten", "appended", "revoked", "moved", "removed")
    for directory, restored in ((f"{top}/files", names), (f"{top}/tree", ("",))):
        for name in names:
            log.write(f"{directory}/{name}", public=True)
        revision = log.machine.revision
        log.must(c.CommitFile(f"{directory}/overwritten", 5, b"other", public=True))
        log.must(c.Append(f"{directory}/appended", 1, b"+"))
        log.must(c.SetPublic(f"{directory}/appended", True))
        log.must(c.SetPublic(f"{directory}/revoked", False))
        move_away_and_back(log, f"{directory}/moved")
        log.must(c.Remove(f"{directory}/removed"))
        for name in restored:
            log.must(c.Undelete(f"{directory}/{name}".rstrip("/"), revision, replace=True))
        public = [name for name in names if log.stat(f"{directory}/{name}").is_public]
        assert public == (["unchanged"] if is_new_format(log) else list(names))
        log.must(c.SetMetadata(f"{directory}/unchanged", {"k": "v"}))


def prune_by_age(log: Recorder) -> None:
    """Prune everything that has ended, unless something protects it."""
    log.must(c.SetSettings({"history_age_s": READ_WINDOW_MS // 1000}))
    log.wait(READ_WINDOW_MS + 1000)
    while log.reader.run_query(needs_pruning, log.now_ms):
        log.must(c.Prune())
    log.must(c.SetSettings({"history_age_s": None}))
    compare_rows(log)


def record_restore_of_pruned_version(log: Recorder, top: str) -> None:
    """Restore a public version of which only the bucket's kept copy is left."""
    log.must(c.MakeDirectory(top))
    log.enable_versioning(top)
    log.write(f"{top}/file", public=True)
    revision = log.machine.revision
    log.write(f"{top}/file", 1)
    prune_by_age(log)
    assert log.must(c.Undelete(f"{top}/file", revision, replace=True)).stat.is_public != is_new_format(log)


def record_removed_trees(log: Recorder, top: str) -> None:
    """Prune trees that were written at one path and removed at another, under a hold elsewhere and under their own."""
    log.write(f"{top}/web/page")
    for name in ("unchanged", "held", "renamed", "modified"):
        log.write(f"{top}/draft/sub/file")
        log.must(c.Rename(f"{top}/draft", f"{top}/{name}"))
    log.must(c.Copy(f"{top}/unchanged", f"{top}/copied"))
    holds = [c.ReadHold(path, log.machine.revision) for path in (f"{top}/web", f"{top}/held/sub")]
    log.must(c.SetReadHolds(added=holds))
    log.must(c.SetMetadata(f"{top}/modified", {"k": "v"}))  # its last version is newer than the holds
    log.must(c.Rename(f"{top}/renamed", f"{top}/web/renamed"))
    for name in ("unchanged", "held", "web/renamed", "modified", "copied"):
        log.must(c.Remove(f"{top}/{name}", recursive=True))
    prune_by_age(log)
    assert log.read(f"{top}/held/sub/file", holds[1].revision) == b"xxxxx"
    log.must(c.SetReadHolds(released=holds))
    prune_by_age(log)


def record_changed_behavior(log: Recorder) -> None:
    for record in (
        record_shares_of_buckets,
        record_shares_of_files,
        record_independent_shares,
        record_ended_flags,
        record_flags_of_directories,
        record_restores,
        record_restore_of_pruned_version,
        record_removed_trees,
    ):
        name = record.__name__.removeprefix("record_")
        record(log, f"/{name}-{log.machine.active_format}")
        compare_rows(log)


def record_switch(log: Recorder) -> None:
    """Switch with shares that have lost their bucket, and with a flag that has returned with its path."""
    for way in NEW_BUCKETS:
        create_shared_bucket(log, f"/left-{way}")
        log.must(c.Remove(f"/left-{way}", recursive=True))
    log.must(c.MakeDirectory("/source"))
    log.write("/returned/file", public=True)
    move_away_and_back(log, "/returned")  # its name has the last revision of format 9
    log.switch(9, 10)
    compare_rows(log)

    assert log.must(c.SetMetadata("/returned/file", {"k": "v"})).stat.is_public
    move_away_and_back(log, "/returned")
    assert not log.must(c.SetMetadata("/returned/file", {"k": "w"})).stat.is_public
    arrivals = (
        c.MakeDirectory("/left-mkdir"),
        c.MakeDirectory("/left-parents/d", parents=True),
        c.CommitFile("/left-write/file", 1, b"w", parents=True),
        c.Rename("/source", "/left-rename"),
        c.Copy("/left-rename", "/left-copy"),
        c.Undelete("/left-restore"),
        c.ImportDirectory("/left-import", created_ms=1, modified_ms=1),
    )
    for way, command in zip(NEW_BUCKETS, arrivals, strict=True):
        assert share_names(log, f"/left-{way}")
        log.must(command)
        assert not share_names(log, f"/left-{way}")
    compare_rows(log)


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, Recorder(Path(folder) / "state.db") as log:
        rng = random.Random(10)
        log.switch(0, 9)
        record_changed_behavior(log)
        format_6_log.record_phase(log, RandomFormat9Commands(log, rng), ("operations", "access"))
        record_switch(log)
        record_changed_behavior(log)
        format_8_log.record_earlier_scenarios(log)
        format_9_log.record_scenarios(log)
        # The random commands rarely have a valid one.
        log.must(c.ImportSnapshot(c.Snapshot("imported", log.machine.revision, 1, None), None))
        log.must(c.SnapshotDelete("imported"))
        commands = RandomFormat9Commands(log, rng)
        for focus in HOLD_PHASES:
            format_6_log.record_phase(log, commands, focus)
        format_8_log.record_phases_and_recovery(log, commands)
        write_log(log_path(10), log.entries)
        print(len(log.entries), log.machine.state_hash.hex())


if __name__ == "__main__":
    main()
