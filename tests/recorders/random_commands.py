"""Random commands of every type of format 5. They refer to the present state, so that many of them succeed."""

import random
from collections.abc import Callable
from typing import Any

from raftfs.common.buckets import VERSIONING_KEY
from raftfs.server.state import commands as c
from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.lease_claims import Claim
from raftfs.server.state.lifecycle_records import LifecycleRule, PassTotals
from raftfs.server.state.object_lock_records import DefaultRetention, ObjectLock, Retention
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import list_path_history
from raftfs.server.state.reads.standby import read_standby_marker
from raftfs.server.state.standby_markers import Lag, StandbyMarker, StandbyMarkerChange
from tests.server.state.driver import Driver, chunk
from tests.server.state.reference_model.random_histories import draw_weighted

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
TOPS = ("/a", "/b", "/worm", "/vault")
LOCKABLE = ("/worm", "/vault", "/vault/d", "/")
AUTHORS = (None, c.Author("root", "root"), c.Author("member", "n1"))
Makers = list[tuple[int, Callable[[], Any]]]


class RandomCommands:
    def __init__(self, driver: Driver, rng: random.Random) -> None:
        self.driver = driver
        self.reader = driver.reader
        self.rng = rng

    def apply_entry(self) -> None:
        step = None
        if self.chance(0.005):
            step = c.ClockStep(self.driver.now_ms, self.pick(30_000, HOUR_MS, DAY_MS))
            self.driver.now_ms += step.length_ms
        elif self.chance(0.005):
            self.driver.now_ms += 3 * HOUR_MS  # a step that no leader has reported
        elif self.chance(0.4):
            self.driver.now_ms += self.pick(1000, 1000, 10_000, 60_000, 600_000, HOUR_MS)
        envelopes = [self.envelope(step) for _ in range(self.pick(1, 1, 1, 3))]
        self.driver.apply_entry(*map(c.encode, envelopes))
        self.driver.now_ms = self.driver.machine.time_ms

    def envelope(self, step: c.ClockStep | None) -> c.Envelope:
        makers = [*self.operations(), *self.contents(), *self.protection(), *self.access(), *self.cluster()]
        command = draw_weighted(makers, self.rng)
        token = 0
        if self.chance(0.15) or isinstance(command, c.CreatePersonalKey):
            token = self.stored("SELECT id FROM token", 9999)
        key = self.pick("k1", "k2", str(self.driver.now_ms)) if self.chance(0.03) else None
        fingerprint = self.pick(b"f", b"f", b"g") if key else b""
        lease = self.claim() if self.chance(0.01) else None
        return c.Envelope(command, self.driver.now_ms, key, fingerprint, 5, token, lease, step, self.pick(*AUTHORS))

    # Arguments

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def pick(self, *choices: Any) -> Any:
        return self.rng.choice(choices)

    def stored(self, query: str, missing: Any) -> Any:
        """Return a value from the database, or sometimes ``missing``."""
        rows = self.reader.run_query(lambda db: db.execute(f"{query} ORDER BY 1").fetchall())
        return self.rng.choice(rows)[0] if rows and self.chance(0.9) else missing

    def path(self, top: str | None = None) -> str:
        return (top or self.pick(*TOPS)) + self.pick("/f", "/f", "/g", "/d/f", "/d/f", "/d/e/f", "/h/f")

    def directory(self) -> str:
        return self.pick(*TOPS) + self.pick("", "/d", "/d", "/h", "/d/e")

    def entry(self) -> str:
        return self.path() if self.chance(0.8) else self.directory()

    def revision(self, path: str) -> int:
        page = (
            self.reader.run_query(list_path_history, path, limit=6) if self.reader.run_query(stat_path, path) else None
        )
        return self.pick(*page.entries).stat.revision if page and page.entries else self.driver.machine.revision

    def metadata(self) -> dict[str, str]:
        return self.pick({}, {}, {"s3:tags": "a=1"}, {"s3:tags": "a=2&b=1"}, {"k": "v"}, {"k": "w", "mode": "600"})

    def retention(self) -> Retention:
        period_ms = self.pick(0, 60_000, HOUR_MS, 5 * HOUR_MS, 2 * DAY_MS)
        return Retention(self.pick("governance", "compliance"), self.driver.now_ms + period_ms)

    def lock(self, path: str) -> ObjectLock | None:
        if not self.chance(0.4 if path.startswith(("/worm", "/vault")) else 0.02):
            return None
        return ObjectLock(self.pick(None, self.retention(), self.retention()), self.chance(0.15))

    def grants(self) -> list[c.Grant]:
        roles = ("reader", "writer", "admin", "admin")
        return [c.Grant(self.pick(*roles), self.pick("/", *TOPS)) for _ in range(self.pick(0, 1, 1, 2))]

    def digest(self) -> bytes:
        return bytes([self.rng.randrange(256)]) * 32

    def claim(self) -> Claim:
        return Claim("/lease", self.stored("SELECT token FROM lease", 1))

    def rule(self, name: str) -> LifecycleRule:
        filters = self.pick({}, {}, {}, {"prefix": "d/"}, {"larger_than": 2}, {"smaller_than": 3}, {"tags": {"a": "1"}})
        return LifecycleRule(
            name,
            enabled=self.chance(0.9),
            expire_s=self.pick(None, None, 600, 7200, 86_400),
            expire_at_ms=self.driver.now_ms + 2 * HOUR_MS if self.chance(0.1) else None,
            noncurrent_s=self.pick(None, None, 60, 3600),
            noncurrent_keep=self.pick(0, 0, 1, 2),
            expire_delete_markers=self.pick(None, None, True),
            **filters,
        )

    # Commands

    def operations(self) -> Makers:
        path = self.path()
        other = self.path()
        data = b"x" * self.rng.randint(0, 5)
        file = {"data": data, "parents": True, "lock": self.lock(path)}
        move = {"replace": self.chance(0.8), "parents": True}
        default = self.pick(None, None, DefaultRetention("governance", 1), DefaultRetention("compliance", 1))
        return [
            (50, lambda: c.CommitFile(path, len(data), metadata=self.metadata(), **file)),
            (8, lambda: c.Append(path, len(data), **file)),
            (2, lambda: c.MakeDirectory(self.directory(), parents=True)),
            (12, lambda: c.Remove(self.entry(), recursive=self.chance(0.8))),
            (8, lambda: c.Rename(path, other, **move)),
            (3, lambda: c.Rename(self.directory(), self.directory(), **move)),
            (5, lambda: c.Copy(other, path, lock=file["lock"], **move)),
            (1, lambda: c.Copy(self.pick(*TOPS) + "/h", self.directory(), **move)),
            (8, lambda: c.SetMetadata(self.entry(), self.metadata(), self.pick(None, None, None, "text/plain"))),
            (1, lambda: c.SetMetadata(self.pick("/b", "/worm"), {VERSIONING_KEY: self.pick("Enabled", "Suspended")})),
            (6, lambda: c.Undelete(self.entry(), **move)),
            (2, lambda: c.Undelete(path, self.revision(path), other, **move)),
            (4, lambda: c.ConfigureObjectLock(self.pick(*LOCKABLE), default)),
        ]

    def transaction(self) -> c.Transaction:
        operations = [draw_weighted(self.operations(), self.rng) for _ in range(self.rng.randint(1, 3))]
        if self.chance(0.2):
            path = self.path("/worm")
            write = c.CommitFile(path, 0, b"", parents=True, lock=self.lock(path))
            operations = [write, c.Rename(path, self.path(), replace=True, parents=True)]
        conditions = [c.Condition(self.path())] if self.chance(0.2) else []
        authors = [self.pick(*AUTHORS) for _ in operations] if self.chance(0.2) else []
        return c.Transaction(conditions, operations, authors=authors)

    def replication(self) -> c.Transaction:
        stored = self.reader.run_query(read_standby_marker)
        marker = StandbyMarker(
            "source", ["/b"], len(self.reader.run_query(load_snapshots)), is_promoted=self.chance(0.7)
        )
        write = c.CommitFile(self.path("/b"), 1, b"r", parents=True)
        return c.Transaction([], [write], StandbyMarkerChange(stored.version if stored else 0, marker))

    def contents(self) -> Makers:
        path = self.path()
        upload = self.stored("SELECT id FROM upload", 1)
        size = found.offset if (found := self.reader.run_query(load_upload, upload)) else 0
        content = self.stored("SELECT content FROM content_chunk", 0)
        plan = self.pick(None, c.UploadPlan(100, "text/plain", lock=self.lock(path)))
        file = {"parents": True, "lock": self.lock(path)}
        patched = c.CommitFile(path, 2, sources=[c.SourceFile(path, self.revision(path))], **file)
        return [
            (14, self.transaction),
            (3, lambda: c.CommitChunk(c.CommitFile(path, 100, **file), chunk(self.pick(1, 2)), ["n1", "n2"])),
            (3, lambda: c.UploadBegin(path, self.pick(0, 1000, DAY_MS, DAY_MS), plan and "named", plan)),
            (3, lambda: c.UploadChunk(upload, size, chunk(self.pick(1, 2)), self.pick([], ["n1", "n2"]))),
            (2, lambda: c.UploadCopy(upload, size, [c.ContentRange(content, 0, 100)])),
            (2, lambda: c.CommitFile(path, size, upload=upload, **file)),
            (1, lambda: c.UploadAbort(upload)),
            (1, c.UploadExpire),
            (4, lambda: c.PatchFile(patched, [c.Patch(0, b"pp")])),
            (1, lambda: c.CompactAppends(content, 0, chunk(1))),
            (1, lambda: c.CompactPatches(content, upload)),
            (1, lambda: c.TruncateContent(self.stored("SELECT content FROM locked_version", 0), 1)),
            (1, lambda: c.ReplaceChunk(content, 1, upload)),
            (1, lambda: c.Erase([self.pick(0, 1)], [self.stored("SELECT id FROM erasure_queue", 1)], seal=True)),
        ]

    def expiry(self) -> c.Expire:
        top = self.stored("SELECT path FROM lifecycle", "/a")
        version = self.stored(f"SELECT version FROM lifecycle WHERE path = '{top}'", 1)
        paths = sorted({self.path("/" + top.split("/")[1]) for _ in range(self.pick(0, 5, 9, 9))})
        files = [
            c.SourceFile(path, stat.revision) for path in paths if (stat := self.reader.run_query(stat_path, path))
        ]
        if files and self.chance(0.2):
            files[0] = c.SourceFile(files[0].path, self.revision(files[0].path))
        return c.Expire(top, version, files, paths, self.pick(None, PassTotals(1, 2, 3, 4)))

    def protection(self) -> Makers:
        path = self.path(self.pick("/worm", "/vault", None))
        revision = self.pick(None, self.revision(path))
        bypass = self.chance(0.4)
        names = self.pick("", "r", "r", "r", "rs", "rs", "rr")
        return [
            (40, self.expiry),
            (8, lambda: c.SetLifecycle(self.directory(), list(map(self.rule, names)), self.pick(None, None, 0))),
            (12, lambda: c.SetRetention(path, revision, self.pick(None, self.retention(), self.retention()), bypass)),
            (10, lambda: c.SetLegalHold(path, revision, self.chance(0.3))),
            (12, lambda: c.Forget(path, [self.revision(path)], bypass_governance=bypass)),
            (2, lambda: c.SnapshotCreate(self.pick("s", "t"), None, self.pick(HOUR_MS, 6 * HOUR_MS), bypass)),
            (2, lambda: c.SnapshotDelete(self.stored("SELECT name FROM snapshot", "s"))),
            (1, c.CreateScheduledSnapshot),
            (8, c.Prune),
        ]

    def access(self) -> Makers:
        person = c.Person(self.pick("company", "company", "company", "other"), self.pick("u1", "u2"), "Name")
        name = self.pick("one", "two", "three", "not valid")
        bindings = [self.stored("SELECT number FROM binding", 0) for _ in range(self.pick(0, 1, 1, 1, 2))]
        lifetime_ms = self.pick(None, None, HOUR_MS, 30 * DAY_MS)
        secret = self.pick(None, "s" * 40)
        flag = self.chance(0.3)
        policy = self.pick(None, c.BucketPolicy("{}", ["*"], []))
        return [
            (5, lambda: c.SetBinding(name, "company", "groups", self.pick("staff", "ops"), self.grants(), flag)),
            (1, lambda: c.DeleteBinding(name)),
            (14, lambda: c.SignIn(person, bindings, self.digest(), secret, lifetime_ms, flag)),
            (10, lambda: c.CreatePersonalKey(f"key-{name}", self.grants()[1:], self.digest(), secret, lifetime_ms)),
            (2, lambda: c.RevokePerson(person.provider, person.subject, flag, self.chance(0.5))),
            (2, lambda: c.TokenCreate(name, self.grants(), self.digest(), lifetime_ms, 0, secret, replace=flag)),
            (2, lambda: c.TokenRevoke(name, flag)),
            (1, lambda: c.RecordTokenUse([(self.stored("SELECT id FROM token", 1), self.driver.now_ms)])),
            (2, lambda: c.ShareCreate(name, self.entry(), self.pick(None, self.digest()), lists=flag)),
            (2, lambda: c.ShareRevoke(name)),
            (1, lambda: c.SetBucketPolicy(f"policy-{name}", self.directory(), policy)),
            (1, lambda: c.SetCorsOrigins([self.pick("https://example.org", "x" * 301)])),
        ]

    def settings(self) -> c.SetSettings:
        choices = {
            "history_age_s": (None, 3600, 86_400, -1),
            "history_versions": (None, 2, 5),
            "snapshot_every_s": (0, 86_400),
            "snapshot_keep_s": (3600,),
            "snapshot_locked": (0, 1),
            "retention_days_max": (None, 1),
            "session_s": (None, 86_400),
            "personal_key_s": (None, None, 3600),
        }
        return c.SetSettings({name: self.pick(*choices[name]) for name in self.rng.sample(sorted(choices), 3)})

    def cluster(self) -> Makers:
        claim = self.claim()
        path = self.pick("/a/f", "/a/g")
        inode = stat.inode if (stat := self.reader.run_query(stat_path, path)) and self.chance(0.5) else None
        table = self.pick((0,), (1,), (2, [["n1", "n2"]] * 256, [], "n3"))
        return [
            (3, self.settings),
            (1, self.replication),
            (1, lambda: c.SetQuota(self.directory(), self.pick(None, None, 3), self.pick(None, 500))),
            (1, lambda: c.SetPlacement(self.reader.placement().number, *table)),
            (1, lambda: c.SetClock(self.pick(-1, self.driver.now_ms - 1000, self.driver.now_ms - HOUR_MS))),
            (1, lambda: c.SwitchFormat(self.pick(4, 5), 5)),
            (1, lambda: c.ReportReplicationLag("source", self.pick("target", ""), Lag(1, 2, 3, failed_files=1))),
            (1, lambda: c.ReportBackup("disk", self.pick(1, -1), 2, 3, 4)),
            (2, lambda: c.LeaseAcquire(claim.name, "holder", self.pick(HOUR_MS, DAY_MS))),
            (1, lambda: c.LeaseRenew(claim.name, claim.token, DAY_MS)),
            (1, lambda: c.LeaseRelease(claim.name, claim.token)),
            (2, lambda: c.SetFileLock(path, claim, self.pick(1, 2), self.pick("read", "write", "none"), 0, 9, inode)),
            (1, lambda: c.Delegate(path, claim, 1, inode)),
            (1, lambda: c.ReturnDelegation(path, claim, 1, [c.DelegatedLock(1, True, 0, 5)], inode)),
        ]
