"""The permissions of each command: the listed ones are enough, and none of them can be left out."""

from collections.abc import Iterator

import pytest

from raftfs import limits
from raftfs.common.buckets import CREATION_MARK, LISTING_MARK, BucketConfiguration
from raftfs.common.net.tokens import HOLD_PREFIX
from raftfs.errors import Forbidden
from raftfs.server.service.caller import Caller
from raftfs.server.service.command_permissions import CommandAuthorizer, authorize_descendants
from raftfs.server.state import Claim, ObjectLock
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from tests.server.state.driver import Driver, chunk
from tests.server.state.versioning.support import DAY_MS, must

UPLOAD = 1  # to /b/uploaded
STANDBY_UPLOAD = 2
HOLD_MS = int(limits.HOLD_S_MAX * 1000)
LEASE = Claim("/lease", 1)
LEGAL_HOLD = ObjectLock(legal_hold=True)
PUT = c.CommitFile("/b/f", 0, b"")
READER = [c.Grant("reader", "/b")]
STANDBY = StandbyMarkerChange(0, StandbyMarker("source", ["/standby"]))


def transaction(*operations: c.Operation) -> c.Transaction:
    return c.Transaction([], list(operations))


def configure(path: str, setting: str) -> c.ConfigureBucket:
    return c.ConfigureBucket(path, [setting], BucketConfiguration())


def mark_as_bucket(path: str) -> c.SetMetadata:
    return c.SetMetadata(path, {**CREATION_MARK})


# The bucket /b exists, and /new does not.
REQUIRED = [
    (PUT, "put:/b/f"),
    (c.CommitFile("/b/f", 0, public=True), "put:/b/f publish:/b/f"),
    (c.CommitFile("/b/f", 0, lock=LEGAL_HOLD), "put:/b/f set-legal-hold:/b/f"),
    (c.CommitFile("/b/f", 0, upload=UPLOAD), "put:/b/f put:/b/uploaded"),
    (c.CommitFile("/b/d/f", 0, parents=True), "put:/b/d/f"),
    (c.CommitFile("/new/f", 0), "put:/new/f"),
    (c.CommitFile("/new/f", 0, parents=True), "put:/new/f create-bucket:/new/f"),
    (c.Append("/b/f", 0), "put:/b/f"),
    (c.CommitChunk(PUT, chunk(1)), "put:/b/f"),
    (c.PatchFile(c.CommitFile("/b/f", 0, sources=[c.SourceFile("/b/g", 1)]), []), "put:/b/f get:/b/g"),
    (c.CompleteMultipart(PUT, "id"), "put:/b/f"),
    (c.CopyVersion(PUT, c.CopySource("/b/g")), "put:/b/f get:/b/g"),
    (c.CopyVersion(PUT, c.CopySource("/b/g", "id")), "put:/b/f get:/b/g get-versions:/b/g"),
    (c.PutDirectoryKey("/b/d", {}), "put,below:/b/d"),
    (c.DeleteKeys([c.KeyDeletion("/b/f"), c.KeyDeletion("/b/g")]), "delete:/b/f delete:/b/g"),
    (c.DeleteKeys([c.KeyDeletion("/b/f", version_id="id")]), "delete-versions:/b/f"),
    (c.DeleteKeys([c.KeyDeletion("/b/d", is_directory=True)]), "delete,below:/b/d"),
    (c.Remove("/b/f"), "delete:/b/f"),
    (c.Remove("/b/d", "directory"), "delete,below:/b/d"),
    (c.Remove("/b", "directory"), "delete-bucket:/b"),
    (c.Remove("/b", "directory", recursive=True), "delete-bucket:/b delete:/b delete-versions:/b"),
    (c.MakeDirectory("/b/d"), "put,below:/b/d"),
    (c.MakeDirectory("/b", exist_ok=True), "put:/b"),
    (c.MakeDirectory("/new", exist_ok=True), "create-bucket:/new"),
    (c.MakeDirectory("/new/d", parents=True), "put:/new/d create-bucket:/new/d"),
    (c.SetMetadata("/b/f", {"s3:tags": "k=v", "other": "1"}), "put:/b/f tag:/b/f"),
    (c.Rename("/b/f", "/b/g"), "get:/b/f list:/b/f delete:/b/f put:/b/g"),
    (c.Copy("/b/f", "/b/g", replace=True, public=True), "get:/b/f list:/b/f put:/b/g delete:/b/g publish:/b/g"),
    (c.Copy("/b/f", "/new/g", parents=True), "get:/b/f list:/b/f put:/new/g create-bucket:/new/g"),
    (c.Undelete("/b/f", target="/b/g"), "get:/b/f list:/b/f get-versions:/b/f put:/b/g"),
    (c.UploadBegin("/b/f", 1, plan=c.UploadPlan(0, "", lock=LEGAL_HOLD)), "put:/b/f set-legal-hold:/b/f"),
    (c.UploadChunk(UPLOAD, 0, chunk(1)), "put:/b/uploaded"),
    (c.UploadCopy(UPLOAD, 0, []), "put:/b/uploaded"),
    (c.UploadAbort(UPLOAD), "abort-uploads:/b/uploaded"),
    (transaction(), "get:/anywhere"),
    (c.Transaction([c.Condition("/b/g")], [PUT]), "get:/b/g put:/b/f"),
    (
        transaction(c.MakeDirectory("/new"), configure("/new", "ownership"), mark_as_bucket("/new")),
        "create-bucket:/new",
    ),
    (transaction(c.MakeDirectory("/new"), configure("/new", "versioning")), "create-bucket:/new set-versioning:/new"),
    (transaction(c.MakeDirectory("/new"), configure("/b", "ownership")), "create-bucket:/new publish:/b"),
    (transaction(c.MakeDirectory("/b", exist_ok=True), configure("/b", "ownership")), "create-bucket:/b publish:/b"),
    (transaction(c.MakeDirectory("/b/d"), c.SetMetadata("/b/d", {"s3:tags": "k=v"})), "put:/b/d tag,below:/b/d"),
    (c.Forget("/b/f", [1]), "delete-versions:/b/f"),
    (c.TagVersion("/b/f", "null", None), "tag:/b/f"),
    (c.SetRetention("/b/f", None, None), "set-retention:/b/f"),
    (c.SetLegalHold("/b/f", None, True), "set-legal-hold:/b/f"),
    (c.SetLifecycle("/b", []), "set-lifecycle:/b"),
    (c.LeaseAcquire("/lease", "holder", 1), "lock:/lease"),
    (c.SetFileLock("/b/f", LEASE, 1, "read", 0, 1), "get:/b/f lock:/lease"),
    (c.SetFileLock("/b/f", LEASE, 1, "write", 0, 1), "lock:/b/f lock:/lease"),
    (c.Delegate("/b/f", LEASE, 1), "lock:/b/f lock:/lease"),
    (c.ShareCreate("s", "/b"), "publish:/b get:/b list:/b"),
    (c.ShareCreate("s", "/b", lists=False), "publish:/b get:/b"),
    (c.ShareRevoke("share"), "publish:/b/f"),
    (c.SetPublic("/b/f", True), "publish:/b/f get:/b/f"),
    (c.SetPublic("/b", True), "publish:/b get:/b list:/b"),
    (c.SetMetadata("/b", {**LISTING_MARK}), "publish:/b"),
    (c.SetPublic("/b/f", False), "publish:/b/f"),
    (c.SetBucketPolicy("p", "/b", c.BucketPolicy("{}", ["*"], [])), "publish:/b get:/b list:/b"),
    (c.SetBucketPolicy("p", "/b", c.BucketPolicy("{}", [], [], [("put", "*")])), "publish:/b get:/b list:/b put:/b"),
    (c.SnapshotCreate(f"{HOLD_PREFIX}new", expires_ms=HOLD_MS), "reader:/"),
    (c.SnapshotDelete(f"{HOLD_PREFIX}short"), "reader:/"),
    (c.ReportBackup("there", 1, 1, 1, 1), "reader:/"),
    (c.TokenRevoke("revoked", shares=True), "writer:/b/f"),
]
FOR_ADMINISTRATORS_OF_THE_BUCKET = [
    c.ConfigureObjectLock("/b"),
    c.SetHistoryPolicy("/b", None),
    c.PauseLifecycle("/b", True),
    c.SetQuota("/b/d"),
    c.TokenCreate("new", READER, replace=True),
    c.TokenRevoke("narrow"),
    c.TokenRevoke("revoked", descendants=True),
]
FOR_ADMINISTRATORS_OF_THE_CLUSTER = [
    c.Prune(),
    c.SetQuota("/b"),
    c.CommitFile("/b/f", 0, imported=c.Imported(1, 1)),
    c.Forget("/b/f", [1], as_replicator=True),
    c.Transaction([], [PUT], authors=[None]),
    c.Transaction([], [PUT], version_ids=["null"]),
    c.Transaction([], [PUT], revision_floor=1),
    c.Transaction([], [PUT], marker=STANDBY),
    c.UploadBegin("/standby/f", 1),
    c.UploadChunk(STANDBY_UPLOAD, 0, chunk(1)),
    c.SetLifecycle("/standby", []),
    c.SnapshotCreate("ordinary", expires_ms=1),
    c.SnapshotCreate(f"{HOLD_PREFIX}new"),
    c.SnapshotCreate(f"{HOLD_PREFIX}new", expires_ms=HOLD_MS + 1),
    c.SnapshotCreate(f"{HOLD_PREFIX}new", expires_ms=1, locked=True),
    c.SnapshotDelete(f"{HOLD_PREFIX}long"),
    c.SnapshotDelete(f"{HOLD_PREFIX}permanent"),
    c.TokenCreate("new", []),
    c.TokenCreate("wide", READER, replace=True),
    c.TokenRevoke("wide", shares=True, descendants=True),
    c.TokenRevoke("revoked"),
    c.TokenRevoke("account"),
]
NOT_ENOUGH = [
    (c.MakeDirectory("/new", exist_ok=True), "put:/"),
    (c.Remove("/b/f"), "delete,below:/b/f"),
    (c.Rename("/b/f", "/b/g"), "get,list,put,delete:/b delete-versions:/b/g"),
    (transaction(c.MakeDirectory("/b", exist_ok=True), mark_as_bucket("/b")), "create-bucket:/b"),
    (transaction(c.MakeDirectory("/b/d"), c.SetMetadata("/b/f", {"k": "v"})), "put:/b/d put,below:/b/f"),
    (c.Forget("/standby/f", [1]), "admin:/"),
    (c.TagVersion("/standby/f", "null", None), "admin:/"),
]


@pytest.fixture(scope="module")
def state(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Driver]:
    with Driver(tmp_path_factory.mktemp("permissions") / "state.db") as driver:
        for command in (
            c.UploadBegin("/b/uploaded", DAY_MS),
            c.UploadBegin("/standby/f", DAY_MS),
            c.CommitFile("/b/f", 0, b"", parents=True),
            c.SnapshotCreate(f"{HOLD_PREFIX}short", expires_ms=HOLD_MS),
            c.SnapshotCreate(f"{HOLD_PREFIX}long", expires_ms=2 * HOLD_MS),
            c.SnapshotCreate(f"{HOLD_PREFIX}permanent"),
            c.TokenCreate("narrow", READER, b"n" * 32, s3_secret="n" * 40),
            c.CreateDependentKey("account", b"a" * 32, "a" * 40, parent="narrow"),
            c.TokenCreate("wide", [c.Grant("reader", "/")]),
            c.TokenCreate("revoked", [c.Grant("writer", "/b")]),
        ):
            must(driver, command)
        sharer = driver.reader.run_query(find_token, name="revoked")
        driver.do(c.ShareCreate("share", "/b/f", creator="revoked"), token=sharer.id)
        must(driver, c.TokenRevoke("revoked"))
        must(driver, c.Transaction([], [], marker=STANDBY))
        yield driver


def caller_with(grants: str, record: c.Token | None = None) -> Caller:
    return Caller("caller", [c.Grant(*text.split(":")) for text in grants.split()], record=record)


def is_allowed(state: Driver, command: c.Command, grants: str, record: c.Token | None = None) -> bool:
    caller = caller_with(grants, record)
    try:
        CommandAuthorizer(caller, state.reader, lambda: state.now_ms).authorize(command)
    except Forbidden:
        return False
    assert caller.touched, f"the audit log has no path for {command}"
    return True


def test_listed_permissions_are_sufficient(state: Driver) -> None:
    assert [command for command, grants in REQUIRED if not is_allowed(state, command, grants)] == []


def test_each_listed_permission_is_necessary(state: Driver) -> None:
    for command, grants in REQUIRED:
        for omitted in grants.split():
            others = " ".join(one for one in grants.split() if one != omitted)
            assert not is_allowed(state, command, others), omitted


def test_similar_permissions_are_no_substitute(state: Driver) -> None:
    assert [command for command, grants in NOT_ENOUGH if is_allowed(state, command, grants)] == []


def test_commands_for_administrators(state: Driver) -> None:
    for command in FOR_ADMINISTRATORS_OF_THE_BUCKET:
        assert is_allowed(state, command, "admin:/b")
        assert not is_allowed(state, command, "writer:/")
    for command in FOR_ADMINISTRATORS_OF_THE_CLUSTER:
        assert is_allowed(state, command, "admin:/")
        assert not is_allowed(state, command, "writer:/ admin:/b admin:/standby")


def test_parent_needs_no_role_to_revoke_its_own_key(state: Driver) -> None:
    for name, is_parent in (("narrow", True), ("wide", False)):
        record = state.reader.run_query(find_token, name=name)
        for grants in ("", "reader:/b"):
            assert is_allowed(state, c.TokenRevoke("account"), grants, record) == is_parent


def test_reader_cannot_replace_a_write_lock_of_its_lease(state: Driver) -> None:
    writing = Claim("/leases/w", must(state, c.LeaseAcquire("/leases/w", "holder", 60_000)).lease.token)
    reading = Claim("/leases/r", must(state, c.LeaseAcquire("/leases/r", "holder", 60_000)).lease.token)
    must(state, c.CommitFile("/b/locked", 0, b""))
    must(state, c.SetFileLock("/b/locked", writing, 1, "write", 0, 1))
    assert not is_allowed(state, c.SetFileLock("/b/locked", writing, 1, "read", 0, 1), "get:/b lock:/leases")
    assert is_allowed(state, c.SetFileLock("/b/locked", reading, 1, "read", 0, 1), "get:/b lock:/leases")


def test_administrator_of_a_subtree_cannot_revoke_a_personal_key_as_a_descendant(state: Driver) -> None:
    must(state, c.SetBinding("staff", "company", "groups", "staff", READER))
    key = c.ImportToken(
        c.TokenCreate("personal", READER, b"p" * 32),
        created_ms=1,
        expires_at_ms=DAY_MS,
        used_ms=0,
        person=c.Person("company", "1"),
        bindings=["staff"],
        lifetime_ms=DAY_MS,
        owner=None,
        lineage=[c.Ancestor("importer", is_importer=True)],
    )
    must(state, key)
    authorize_descendants(caller_with("admin:/other"), "importer", state.reader)  # the state machine spares the key
    with pytest.raises(Forbidden, match="personal keys"):
        authorize_descendants(caller_with("admin:/b"), "importer", state.reader)
