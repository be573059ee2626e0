"""Records ``tests/server/state/format-8.log.gz``: the scenarios and random commands of format 7, and what 8 added.

The log starts in format 7, so that the switch has data to migrate.

usage: python -m tests.recorders.format_8_log
"""

import random
import tempfile
from pathlib import Path

from msgspec.structs import replace

from raftfs.common.buckets import BucketConfiguration
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.bucket_history import iter_old_versions, list_bucket_spans
from raftfs.server.state.rules import RULES
from tests.recorders import format_5_log, format_6_log, format_7_log
from tests.recorders.format_6_log import Recorder
from tests.recorders.format_7_log import RandomFormat7Commands
from tests.recorders.random_commands import DAY_MS, TOPS, Makers
from tests.server.state.driver import chunk
from tests.server.state.recorded_logs import hash_rows, log_path, write_log

KEY_PHASES = (("keys",), ("keys", "versions"), ("keys", "operations", "protection"), ("keys", "standby"))


class RandomFormat8Commands(RandomFormat7Commands):
    def object_condition(self) -> c.ObjectCondition | None:
        if self.chance(0.75):
            return None
        return self.pick(
            c.ObjectCondition(etags=[self.pick("*", "another")]),
            c.ObjectCondition(other_etags=[self.pick("*", "another")]),
            c.ObjectCondition(size=self.pick(1, 2)),
            c.ObjectCondition(modified_from_s=self.past_ms() // 1000),
            c.ObjectCondition(modified_until_s=self.past_ms() // 1000),
        )

    def key_write(self, path: str, data: bytes | None = None) -> c.CommitFile:
        write = c.CommitFile(path, len(data or b""), data, metadata=self.metadata(), lock=self.lock(path))
        return replace(write, as_key=True, condition=self.object_condition())

    def key_copy(self) -> c.CopyVersion:
        path = self.path()
        source = c.CopySource(
            path,
            version_id=self.pick("", "", self.version_id(path)),
            revision=self.pick(None, None, self.revision(path)),
            condition=self.object_condition(),
            must_be_current=self.chance(0.2),
        )
        return c.CopyVersion(self.key_write(self.path()), source, self.chance(0.3), self.chance(0.3))

    def key_deletion(self) -> c.KeyDeletion:
        is_directory = self.chance(0.2)
        path = self.directory() if is_directory else self.path()
        return c.KeyDeletion(
            path,
            is_directory,
            version_id=self.pick(None, None, self.version_id(path)),
            condition=self.object_condition(),
            recursive=self.chance(0.1),
            if_unversioned=self.chance(0.1),
            may_lift_quota=self.chance(0.5),
        )

    def keys(self) -> Makers:
        directory = self.directory()
        deletions = [self.key_deletion() for _ in range(self.pick(1, 1, 4))]
        uploaded = self.stored("SELECT path FROM upload WHERE name = 's3u-id'", self.path())
        return [
            (50, lambda: self.key_write(self.path(), self.pick(b"k", b"kk"))),
            (30, self.key_copy),
            (30, lambda: c.DeleteKeys(deletions, self.chance(0.3))),
            (8, lambda: c.PutDirectoryKey(directory, self.metadata(), self.chance(0.3), self.chance(0.3))),
            (8, lambda: c.UploadBegin(uploaded, DAY_MS, self.pick("s3u-id", "s3u-id", "s3p-id-1"))),
            (6, lambda: c.CompleteMultipart(self.key_write(uploaded, b"parts"), "id")),
            (3, lambda: c.MakeDirectory(self.pick(*TOPS))),
            (3, lambda: c.Remove(directory, unchanged_since=self.driver.machine.revision - self.pick(0, 30))),
            (4, lambda: set_expendable(self.pick(*TOPS), self.chance(0.8))),
            (4, lambda: prune_all_expendable(self.reader)),
        ]


def set_expendable(bucket: str, is_expendable: bool) -> c.ConfigureBucket:
    return c.ConfigureBucket(bucket, ["expendable_history"], BucketConfiguration(expendable_history=is_expendable))


def prune_all_expendable(reader: Reader) -> c.PruneExpendable:
    """Nominate protected versions too, so that the state machine has to decide."""
    old = [version for bucket in list_bucket_spans(reader) for version in iter_old_versions(reader, bucket)]
    return c.PruneExpendable([c.NominatedVersion(one.inode, one.revision, one.until, [one.path]) for one in old])


def record_inline_limit(log: Recorder) -> None:
    size_max = RULES[log.machine.active_format].inline_bytes_max
    log.write("/largest-inline", size_max)
    assert log.do(c.CommitFile("/too-large", size_max + 1, bytes(size_max + 1))).code >= c.Code.NOT_FOUND


def record_keys(log: Recorder) -> None:
    """Record conditions that hold, the deepest key, and a bulk deletion that needs several commands."""
    log.must(c.MakeDirectory("/keys"))
    log.must(c.PutDirectoryKey("/keys/a/b", {"k": "v"}, public=True, if_absent=True))
    log.must(c.PutDirectoryKey("/keys/a/b", {}, if_match=log.stat("/keys/a/b").revision))
    log.must(c.PutDirectoryKey("/keys/a/b", {}, condition=c.ObjectCondition(etags=["*"])))
    log.must(c.Remove("/keys/a/b", unchanged_since=log.machine.revision))
    log.must(c.CommitChunk(c.CommitFile("/keys/c/chunk", 100, as_key=True), chunk(1), ["n1", "n2"]))
    for components in (RULES[8].key_components_max, RULES[8].key_components_max + 1):
        path = "/keys" + "/d" * (components - 1)
        log.write(path)
        log.must(c.DeleteKeys([c.KeyDeletion(path)]))
    keys = [c.KeyDeletion(f"/keys/{number}" + "/d" * 40) for number in range(60)]
    for key in keys:
        log.write(key.path)
    deleted = len(log.must(c.DeleteKeys(keys)).operations)
    assert 0 < deleted < len(keys)
    log.entries[-1].rows = hash_rows(log.path)


def record_expendable_history(log: Recorder) -> None:
    log.must(c.MakeDirectory("/expendable"))
    log.must(set_expendable("/expendable", True))
    for size in range(3):
        log.write("/expendable/d/file", size)
    log.must(c.DeleteKeys([c.KeyDeletion("/expendable/d/file")]))
    assert log.must(prune_all_expendable(log.reader)).pruned == 3
    log.entries[-1].rows = hash_rows(log.path)


def record_earlier_scenarios(log: Recorder) -> None:
    log.must(c.SetSettings({"retention_days_max": None, "encrypted_storage": 1}))
    record_inline_limit(log)
    format_5_log.record_erasure_and_compaction(log)
    format_5_log.record_rules(log)
    format_6_log.record_queued_truncation(log)
    format_6_log.record_sequences(log)
    format_7_log.record_rotation(log)
    format_7_log.record_policy_rules(log)
    log.must(c.SetAccessPolicy(c.AccessPolicy("unused", "{}", [])))
    log.must(c.DeleteAccessPolicy("unused"))
    log.must(c.ImportBinding(c.SetBinding("imported", "company", "groups", "ops", [c.Grant("reader", "/")]), None))
    format_7_log.record_tags_on_standby(log)


def record_phases_and_recovery(log: Recorder, commands: RandomFormat8Commands) -> None:
    for focus in (*KEY_PHASES, *format_6_log.PHASES, ("rare_commands",)):
        format_6_log.record_phase(log, commands, focus)
    record_keys(log)  # late, because each later hash of the rows has to read its many directories
    format_6_log.record_recovery(log)
    format_6_log.record_revoked_token(log)
    log.wait(8 * DAY_MS)  # withheld versions and ended policies expire
    log.entries[-1].rows = hash_rows(log.path)


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, Recorder(Path(folder) / "state.db") as log:
        rng = random.Random(8)
        log.switch(0, 7)
        format_6_log.record_phase(log, RandomFormat7Commands(log, rng), ("operations", "access"))
        record_inline_limit(log)
        log.switch(7, 8)
        record_earlier_scenarios(log)
        record_expendable_history(log)
        record_phases_and_recovery(log, RandomFormat8Commands(log, rng))
        write_log(log_path(8), log.entries)
        print(len(log.entries), log.machine.state_hash.hex())


if __name__ == "__main__":
    main()
