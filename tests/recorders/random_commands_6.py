"""Random commands of every type of format 6, with the fields that it added to older commands."""

import random
from typing import Any

from msgspec.structs import replace

from raftfs.common.buckets import SETTING_KEYS, BucketConfiguration, CorsRule, NotificationRule, PublicAccessBlock
from raftfs.server.state import commands as c
from raftfs.server.state.access.anonymous_writers import token_of
from raftfs.server.state.access.tokens import digest_grants, find_token, load_token
from raftfs.server.state.reads.access import read_shares
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import list_path_history
from raftfs.server.state.reads.standby import read_standby_marker
from raftfs.server.state.standby_markers import (
    DirectoryTimestamps,
    EntryTimestamps,
    ReplicatedObjects,
    StandbyMarker,
    StandbyMarkerChange,
)
from tests.recorders.random_commands import AUTHORS, DAY_MS, HOUR_MS, TOPS, Makers, RandomCommands
from tests.server.state.driver import Driver
from tests.server.state.reference_model.random_histories import draw_weighted

ROLES = ("reader", "writer", "admin", "admin", "admin", "get,list", "get,put,delete,list", "put,below", "publish,tag")
SECRET = "s" * 40


class RandomFormat6Commands(RandomCommands):
    """``focus`` names the methods that supply most commands. An even mix would rarely build up a complex state."""

    def __init__(self, driver: Driver, rng: random.Random) -> None:
        super().__init__(driver, rng)
        self.focus: tuple[str, ...] = ()

    def envelope(self, step: c.ClockStep | None) -> c.Envelope:
        envelope = super().envelope(step)
        if self.chance(0.9):
            makers = [maker for name in self.focus for maker in getattr(self, name)()]
            envelope = replace(envelope, command=draw_weighted(makers, self.rng), token=0)
        token = self.caller(envelope.command) or envelope.token
        grants_digest = None
        if (stored := self.reader.run_query(load_token, token)) is not None and stored.has_changing_grants:
            grants_digest = digest_grants(stored.grants if self.chance(0.9) else self.grants())
        return replace(envelope, format=6, token=token, grants_digest=grants_digest)

    def caller(self, command: c.Command) -> int:
        if isinstance(command, c.CreatePersonalKey):
            return self.stored("SELECT id FROM token WHERE kind = 'session'", 0)
        if isinstance(command, c.CommitFile | c.Remove | c.UploadBegin) and self.chance(0.1):
            policies = [
                share for share in self.reader.run_query(read_shares, self.driver.now_ms) if share.policy is not None
            ]
            return token_of(self.pick(*policies)) if policies else 0
        if self.chance(0.45 if "credentials" in self.focus else 0.08):
            return self.stored("SELECT id FROM token", 0)
        return 0

    # Arguments

    def grants(self) -> list[c.Grant]:
        return [c.Grant(self.pick(*ROLES), self.pick("/", "/", "/", *TOPS)) for _ in range(self.pick(0, 1, 1, 1, 2))]

    def past_ms(self) -> int:
        return self.driver.now_ms - self.pick(0, 1000, HOUR_MS, 40 * DAY_MS)

    def future_ms(self) -> int | None:
        return self.pick(None, self.driver.now_ms - 1, self.driver.now_ms + HOUR_MS, self.driver.now_ms + 9 * DAY_MS)

    def kept_path(self) -> str:
        return self.stored("SELECT path FROM kept_version", self.path())

    def past_revision(self, path: str) -> int:
        """Return the revision of a version or a delete marker."""
        page = self.reader.run_query(list_path_history, path, limit=12)
        revisions = [one.stat.revision for one in page.entries] + [one.revision for one in page.removals]
        return self.pick(*revisions) if revisions else 1

    def revision(self, path: str) -> int:
        return self.past_revision(path)

    def version_id(self, path: str) -> str:
        page = self.reader.run_query(list_path_history, path, limit=12)
        known = [one.stat.version_id or str(one.stat.revision) for one in page.entries]
        known += [one.version_id or str(one.revision) for one in page.removals]
        return self.pick("null", "unknown", *known, *known)

    def new_version_id(self, path: str) -> str:
        return self.pick("", "", "null", self.version_id(path), *[f"v{self.rng.randrange(10**6)}"] * 4)

    def position(self, path: str) -> int:
        return max(1, self.past_revision(path) - self.rng.randrange(20))

    def history_policy(self) -> c.HistoryPolicy:
        return c.HistoryPolicy(self.pick(None, None, 0, 600, 86_400, -1), self.pick(None, None, 0, 1, 3))

    def token_name(self, condition: str = "1") -> str:
        return self.stored(f"SELECT name FROM token WHERE {condition}", self.new_name())

    def new_name(self) -> str:
        return f"t{self.rng.randrange(14)}"

    def digest(self) -> bytes:
        return self.rng.randrange(3000).to_bytes(2, "big") * 16

    def person(self) -> c.Person:
        return c.Person("company", self.pick("u1", "u2"), "Name")

    def owner(self) -> c.Owner | None:
        return self.pick(None, c.Owner(self.token_name(), self.token_name(), self.pick(0, 0, 0, -5, 1)))

    def lineage(self) -> list[c.Ancestor]:
        ids = self.rng.sample(["root", f"token:{self.token_name()}", "token:gone"], self.pick(0, 1, 2))
        return [c.Ancestor(id, self.pick(0, 0, 10), self.chance(0.2)) for id in ids]

    def policy_names(self) -> list[str]:
        return sorted({self.stored("SELECT name FROM access_policy", "p1") for _ in range(self.pick(0, 1, 1, 2))})

    def bucket_policy(self) -> c.BucketPolicy:
        writable = self.pick([], [("put", "*"), ("delete", "d/*")], [("put", "f*")], [("admin", "*")])
        return c.BucketPolicy("{}", self.pick([], ["*"], ["d/*"]), self.pick([], ["*"]), writable)

    def binding(self) -> c.SetBinding:
        binding = c.SetBinding(self.pick("one", "two", "three"), "company", "groups", "staff", self.grants())
        if self.chance(0.5):
            conditions = [c.ClaimCondition("groups", "staff"), c.ClaimCondition("ref", self.pick("v", ""), True)]
            binding = replace(binding, claim=self.pick("", "", "", "groups"), value="", conditions=conditions)
        return replace(binding, replace=self.chance(0.3))

    def details(self) -> c.AccountDetails | None:
        return self.pick(None, c.AccountDetails(self.pick("", "{}"), "label", self.pick("", "text")))

    # Commands

    def bucket_configuration(self) -> c.ConfigureBucket:
        values = BucketConfiguration(
            versioning=self.pick("Enabled", "Enabled", "Suspended", None),
            cors=self.pick(None, [CorsRule(origins=["*"], methods=["GET"])]),
            tags=self.pick(None, {"team": "a"}),
            notifications=self.pick(None, [NotificationRule("n", "Queue", "arn", ["s3:ObjectCreated:*"])]),
            ownership=self.pick(None, None, "ObjectWriter", "BucketOwnerEnforced"),
            public_access_block=self.pick(None, PublicAccessBlock(*(self.chance(0.3) for _ in range(4)))),
        )
        names = self.pick(["versioning"], self.rng.sample(sorted(SETTING_KEYS), 2))
        return c.ConfigureBucket(self.pick(*TOPS, "/a/d"), names, values, self.pick(*[None] * 9, 1))

    def operations(self) -> Makers:
        path = self.path()
        flags = {name: self.chance(0.4) for name in ("public", "in_place", "private")}
        swap = {"replace": self.chance(0.7), "parents": True}
        return [
            *super().operations(),
            (12, lambda: c.CommitFile(path, 1, b"6", parents=True, metadata=self.metadata(), **flags)),
            (2, lambda: c.Copy(self.entry(), path, public=True, **swap)),
            (5, self.bucket_configuration),
            (3, lambda: c.SetPublic(self.entry(), self.chance(0.6))),
            (2, lambda: c.SetPublic(path, self.chance(0.6), if_match=self.revision(path))),
            (1, lambda: c.Rename(self.pick(*TOPS, "/c"), self.pick(*TOPS, "/c"), **swap)),
            (1, lambda: c.Rename(self.directory(), self.pick(*TOPS, "/c"), **swap)),
            (1, lambda: c.Copy(self.pick(*TOPS), self.pick("/b", "/c"), **swap)),
            (1, lambda: c.Remove(self.pick("/b", "/c"), recursive=True)),
        ]

    def versions(self) -> Makers:
        path = self.kept_path()
        gap = (self.past_revision(path), self.past_revision(path))
        forget = c.Forget(path, [], bypass_governance=self.chance(0.3), if_absent=self.chance(0.15))
        public_settings = {name: self.pick(0, 1) for name in ("ignore_public_acls", "allow_anonymous_writes")}
        history = {"history_age_s": self.pick(0, 600, 86_400), "history_versions": self.pick(0, 2, 20)}
        return [
            (10, lambda: c.SetHistoryPolicy(self.directory(), self.pick(None, *[self.history_policy()] * 3))),
            (10, lambda: replace(forget, version_ids=[self.version_id(path) for _ in range(self.pick(1, 1, 3))])),
            (8, lambda: replace(forget, revisions=[self.past_revision(path)], gaps=self.pick([], [gap]))),
            (5, lambda: c.TagVersion(path, self.version_id(path), self.pick(None, "a=1", "b=2"))),
            (5, lambda: c.SetPublic(path, self.chance(0.2), version_id=self.version_id(path))),
            (3, lambda: c.Undelete(path, self.past_revision(path), replace=True, parents=True)),
            (2, lambda: c.SetSettings(public_settings)),
            (3, lambda: c.SetSettings(history)),
            (3, lambda: c.SetQuota(self.directory(), self.pick(None, None, 8), self.pick(None, 500))),
            (3, lambda: c.SetBucketPolicy(f"policy-{self.new_name()}", self.pick(*TOPS), self.bucket_policy())),
            (2, lambda: c.PauseLifecycle(self.stored("SELECT path FROM lifecycle", "/a"), self.chance(0.3))),
            (25, c.Prune),
        ]

    def imported_operations(self) -> Makers:
        path = self.pick(self.path(), self.kept_path())
        current = c.Imported(self.past_ms(), self.past_ms())
        noncurrent = replace(current, position=self.position(path), ended_ms=self.past_ms(), removed=self.chance(0.3))
        file = c.CommitFile(path, 1, b"i", parents=True, lock=self.lock(path), public=self.chance(0.2))
        amendment = c.AmendVersion(
            path,
            self.past_revision(path),
            position=self.pick(0, 0, self.position(path)),
            ended_ms=self.pick(None, self.past_ms()),
            attributes=self.pick(None, c.VersionAttributes(file.content_type, self.metadata(), self.chance(0.3))),
            lock=self.lock(path),
        )
        times = (self.past_ms(), self.past_ms())
        names_ms = self.pick(0, self.past_ms())
        return [
            (6, lambda: replace(file, imported=current)),
            (10, lambda: replace(file, imported=noncurrent)),
            (5, lambda: c.ImportDeleteMarker(path, self.position(path), self.past_ms())),
            (3, lambda: c.ImportRemoval(path, self.pick(None, None, self.past_revision(path)))),
            (
                3,
                lambda: c.ImportDirectory(
                    self.pick(self.directory(), path), *times, self.metadata(), self.chance(0.2), names_ms
                ),
            ),
            (14, lambda: amendment),
        ]

    def transaction_with_ids(self) -> c.Transaction:
        operations = []
        for _ in range(self.pick(1, 1, 2)):
            makers = self.imported_operations() if self.chance(0.6) else self.operations()
            operations.append(draw_weighted(makers, self.rng))
        ids = [self.new_version_id(getattr(one, "path", "/a/f")) for one in operations]
        authors = [self.pick(*AUTHORS) for _ in operations] if self.chance(0.5) else []
        floor = self.pick(0, 0, 0, 1, self.driver.machine.revision + 50)
        return c.Transaction([], operations, authors=authors, version_ids=ids, revision_floor=floor)

    def imports(self) -> Makers:
        rules = [self.rule(name) for name in self.pick("", "r", "rs")]
        quota = c.SetQuota(self.directory(), self.pick(None, 20))
        revision = self.driver.machine.revision - self.pick(0, 3, 3000)
        snapshot = c.Snapshot(self.pick("s", "t", "u"), revision, self.past_ms(), self.future_ms(), self.chance(0.2))
        ended_ms = self.pick(None, self.past_ms())
        return [
            *self.imported_operations(),
            (40, self.transaction_with_ids),
            (3, lambda: c.ImportHistoryPolicy(self.directory(), self.history_policy(), ended_ms)),
            (3, lambda: c.ImportLifecycle(self.directory(), rules, {"r": c.Author("token", "t1")}, self.chance(0.3))),
            (3, lambda: c.ImportQuota(quota, self.chance(0.5), self.owner())),
            (3, lambda: c.ImportSnapshot(snapshot, self.owner())),
            (3, lambda: c.SkipCounters(self.pick(-1, 0, self.driver.machine.revision))),
        ]

    def replicated_transaction(self, *, is_promoted: bool) -> c.Transaction:
        stored = self.reader.run_query(read_standby_marker)
        revision = self.driver.machine.revision + self.pick(-5, 5)
        marker = StandbyMarker("source", list(TOPS), revision, self.past_ms(), is_promoted=is_promoted)
        directory = DirectoryTimestamps(self.directory(), self.past_ms(), self.past_ms(), self.past_ms())
        change = StandbyMarkerChange(
            stored.version if stored else 0,
            replace(marker, version_cursor=self.pick(None, "cursor")),
            is_hidden=self.chance(0.2),
            copied=self.pick(None, ReplicatedObjects(["settings"], {}, ["t1"])),
            timestamps=self.pick([], [EntryTimestamps(0, self.past_ms(), self.past_ms())]),
            progress=self.pick(None, b"{}"),
            directories=self.pick([], [directory]),
        )
        return replace(self.transaction_with_ids(), marker=change)

    def standby(self) -> Makers:
        stored = self.reader.run_query(read_standby_marker)
        paths = [self.pick(self.path(), self.kept_path()) for _ in range(self.pick(1, 1, 3))]
        revisions = {path: [self.past_revision(path) for _ in range(3)] for path in paths}
        withheld = self.stored("SELECT path FROM withheld_version", "/")
        return [
            (60, lambda: self.replicated_transaction(is_promoted=False)),
            (18, lambda: c.WithholdVersions(stored.version if stored else 0, revisions)),
            (8, lambda: c.ReleaseWithheld(self.pick(withheld, withheld, "/a", "invalid"), self.chance(0.6))),
            (5, lambda: c.Forget(paths[0], revisions[paths[0]][:1], as_replicator=True)),
            (8, c.Prune),
        ]

    def rare_commands(self) -> Makers:
        """The commands of format 5 that have low weights, all equally often."""
        return [(1, make) for _, make in (*self.contents(), *self.access(), *self.cluster())]

    def imported_token(self) -> c.ImportToken:
        token = c.TokenCreate(self.new_name(), self.grants(), self.digest(), s3_secret=SECRET)
        existing = self.reader.run_query(find_token, name=self.token_name())
        if existing is not None and self.chance(0.3):
            token = replace(token, name=existing.name, grants=existing.grants, digest=existing.digest)
        created_ms = self.pick(None, 1000, self.past_ms())
        command = c.ImportToken(token, created_ms, self.future_ms(), 0, None, None, None, self.owner(), self.lineage())
        fields: dict[str, Any] = {}
        match self.pick("token", "key", "user", "dependent"):
            case "token":
                fields["token"] = replace(token, is_issuer=self.chance(0.3))
                fields["used_ms"] = self.past_ms()
            case "key":
                fields["person"] = self.person()
                fields["bindings"] = [self.stored("SELECT name FROM binding", "one")]
                fields["lifetime_ms"] = self.pick(None, DAY_MS)
            case "user":
                fields["token"] = replace(token, grants=self.pick([], [], token.grants))
                fields["policies"] = self.pick([], self.policy_names())
                fields["expires_at_ms"] = None
                fields["is_disabled"] = self.chance(0.3)
            case "dependent":
                parent = self.reader.run_query(find_token, name=self.token_name("parent IS NULL AND kind IS NULL"))
                fields["token"] = replace(token, grants=[])
                fields["parent"] = "missing" if parent is None else parent.name
                fields["parent_grants"] = self.pick(None, self.grants(), parent and parent.grants)
                fields["restriction"] = self.pick(None, self.grants())
                fields["details"] = self.details()
        return replace(command, **fields)

    def imported_share(self) -> c.ImportShare:
        path = self.entry()
        stat = self.reader.run_query(stat_path, path)
        digest = self.pick(None, self.digest())
        return c.ImportShare(
            name=self.new_name(),
            path=path,
            digest=digest,
            password=digest and self.pick(None, self.digest()),
            creator=self.token_name(),
            created_ms=self.pick(None, self.past_ms()),
            expires_at_ms=self.future_ms(),
            version=self.pick(None, None, stat and (stat.modified_ms, stat.size)),
            lists=self.chance(0.7),
            policy=self.pick(None, None, None, self.bucket_policy()),
            is_suspended=self.chance(0.2),
            owner=self.owner(),
            lineage=self.lineage(),
        )

    def dependent_key(self) -> c.CreateDependentKey:
        is_temporary = self.chance(0.5)
        return c.CreateDependentKey(
            self.new_name(),
            self.digest(),
            SECRET,
            parent="" if is_temporary else self.pick("", self.token_name(), self.token_name("policies IS NOT NULL")),
            restriction=self.pick(None, self.grants()),
            expires_ms=self.pick(None, HOUR_MS, DAY_MS, DAY_MS),
            is_temporary=is_temporary,
            details=None if is_temporary else self.details(),
        )

    def users(self) -> Makers:
        policy = c.AccessPolicy(self.pick("p1", "p2", "p3"), self.pick("{}", "{ }"), self.grants())
        secret = c.ChosenSecret(self.pick("a chosen secret", "another secret", "short"), self.digest())
        is_enabled = self.pick(None, None, True, True, False)
        user = self.token_name("policies IS NOT NULL")
        account = self.token_name("parent IS NOT NULL")
        texts = {"label": self.pick(None, "new"), "description": self.pick(None, "text")}
        restriction = {"policy": self.pick(None, "", "{}"), "restriction": self.pick(None, self.grants())}
        return [
            (6, lambda: c.SetAccessPolicy(policy)),
            (3, lambda: c.DeleteAccessPolicy(policy.name)),
            (6, lambda: c.SetUser(self.new_name(), secret, policies=[policy.name], built_in=self.pick([], [policy]))),
            (4, lambda: c.SetUser(user, self.pick(None, secret), is_enabled, self.pick(None, self.policy_names()))),
            (4, lambda: c.SetUser(user, attach=self.policy_names(), detach=self.policy_names())),
            (8, lambda: c.UpdateServiceAccount(account, self.pick(None, secret), is_enabled, **restriction, **texts)),
        ]

    def credentials(self) -> Makers:
        token = c.TokenCreate(
            self.new_name(),
            self.grants(),
            self.digest(),
            expires_ms=self.pick(None, None, HOUR_MS, 9 * DAY_MS),
            requests_per_s=self.pick(0, 0, 10, 100),
            s3_secret=self.pick(None, SECRET),
            replace=self.chance(0.3),
            is_issuer=self.chance(0.25),
        )
        bindings = [self.stored("SELECT number FROM binding", 0) for _ in range(2)]
        person = self.person()
        descendants = self.chance(0.6)
        return [
            *self.users(),
            (16, lambda: token),
            (18, self.dependent_key),
            (5, lambda: c.TokenRevoke(self.token_name(), self.chance(0.3), descendants)),
            (2, lambda: c.RevokePerson(person.provider, person.subject, descendants=descendants)),
            (5, self.binding),
            (6, lambda: c.SignIn(person, bindings[:1], self.digest(), undecided=self.pick([], bindings[1:]))),
            (16, self.imported_token),
            (3, lambda: c.ImportBinding(self.binding(), self.pick(None, self.past_ms()), self.lineage())),
            (8, self.imported_share),
            (2, c.Prune),
        ]
