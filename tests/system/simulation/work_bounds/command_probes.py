"""Applies every command where ``large_state`` makes it most expensive, and then prunes the whole state."""

from msgspec.structs import replace

from raftfs.common.buckets import BucketConfiguration
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.chunks import hash_chunk
from raftfs.server.state import commands as c
from raftfs.server.state.access.anonymous_writers import are_writes_allowed, load_anonymous_token, token_of
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.bucket_history import find_oldest_candidates
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.lifecycle_records import PassTotals
from raftfs.server.state.object_lock_records import Retention
from raftfs.server.state.queries.history_gaps import find_history_gaps
from raftfs.server.state.reads.access import read_share
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.reads.history import list_path_history, read_kept_usage
from raftfs.server.state.reads.housekeeping import has_expired_uploads
from raftfs.server.state.standby_markers import Lag, StandbyMarkerChange
from tests.system.simulation.work_bounds.large_state import (
    ADMIN,
    CHUNK_BYTES,
    DAY_MS,
    RULE,
    STANDBY,
    chunk,
    enable_versioning,
    lease,
    put,
    upload,
)
from tests.system.simulation.work_bounds.metered_store import MeteredStore


def probe_commands(store: MeteredStore) -> None:
    _probe_users(store)
    _probe_access(store)
    _probe_locks(store)
    _probe_configuration(store)
    _probe_writes(store)
    _probe_uploads(store)
    _probe_erasure(store)
    _probe_histories(store)
    _probe_versions(store)
    _probe_transactions(store)
    _probe_shared_budgets(store)
    _probe_standby(store)
    _probe_lifecycle(store)
    _probe_expendable_history(store)
    _probe_keys(store)
    _probe_forgotten_files(store)
    _probe_skipped_rows(store)
    _probe_reused_names(store)
    _probe_directories(store)
    _probe_background_work(store)
    _probe_locks_ahead_of_their_dates(store)


def _content(store: MeteredStore, path: str) -> int:
    found = store.reader.run_query(open_version, path)
    assert found is not None, path
    return found.content


def _versions(store: MeteredStore, path: str) -> list[c.Stat]:
    """Return the versions of a path, newest first."""
    return [one.stat for one in store.reader.run_query(list_path_history, path, limit=2 * store.size).entries]


def _probe_users(store: MeteredStore) -> None:
    secret_of_user = c.ChosenSecret("s" * 8, hash_chunk(b"user"))
    store.probe(c.SetAccessPolicy(c.AccessPolicy("policy", "{}", ADMIN)))
    store.probe(c.DeleteAccessPolicy("policy"))
    store.probe(c.SetUser("user", secret_of_user, attach=["all"], built_in=[c.AccessPolicy("all", "{}", ADMIN)]))
    store.probe(c.TokenRevoke("user"), "of a user")


def _probe_access(store: MeteredStore) -> None:
    person = c.Person("sso", "person")
    secret = hash_chunk(b"session")
    store.probe(c.TokenCreate("token", ADMIN, hash_chunk(b"token")))
    store.probe(c.RecordTokenUse([(1, store.now_ms)]))
    store.probe(c.ImportToken(c.TokenCreate("imported", ADMIN), 1, None, 0, None, None, None, None))
    store.probe(c.SignIn(person, [1], secret))
    session = store.reader.run_query(find_token, digest=secret)
    assert session is not None
    store.probe(c.CreatePersonalKey("key", [], hash_chunk(b"key")), token=session.id)
    store.probe(c.ShareCreate("share", "/wide"), token=session.id)
    store.probe(c.ImportShare("imported", "/tree", None, None, "", 1, None, None, True, None, False, None))
    store.probe(c.SetBucketPolicy("policy", "/bucket", c.BucketPolicy("{}", ["*"], [])))
    _probe_anonymous_writes(store)
    store.probe(c.ShareRevoke("imported"))
    store.probe(c.RevokePerson(person.provider, person.subject, shares=True, created_tokens=True))
    parent = store.reader.run_query(find_token, name="token")
    assert parent is not None
    temporary = c.CreateDependentKey("temporary", hash_chunk(b"t"), "s" * 40, expires_ms=DAY_MS, is_temporary=True)
    store.probe(temporary, "temporary", token=parent.id)
    store.probe(c.CreateDependentKey("dependent", hash_chunk(b"d"), "s" * 40, "token"))
    store.probe(c.UpdateServiceAccount("dependent", c.ChosenSecret("s" * 8, hash_chunk(b"e")), is_enabled=False))
    store.probe(c.TokenRevoke("token", shares=True))
    store.probe(c.TokenRevoke("imported", descendants=True), "with descendants")
    binding = c.SetBinding("binding", "sso", "groups", "value", ADMIN)
    store.probe(binding)
    store.probe(c.ImportBinding(replace(binding, name="imported"), 1))
    store.probe(c.DeleteBinding("000000"))
    store.probe(c.SetCorsOrigins(["https://example.org"]))


def _probe_locks(store: MeteredStore) -> None:
    claim = lease(store)
    store.probe(c.LeaseAcquire("/new", "holder", DAY_MS))
    store.probe(c.LeaseRenew(claim.name, claim.token, DAY_MS))
    store.probe(c.SetFileLock("/hot", claim, 0, "write", 1, 2))
    store.probe(c.Delegate("/hot", claim, 1))
    store.probe(c.ReturnDelegation("/hot", claim, 1, []))
    store.probe(c.LeaseRelease(claim.name))


def _probe_configuration(store: MeteredStore) -> None:
    store.probe(c.SetQuota("/wide", files=10**9))
    store.probe(c.ImportQuota(c.SetQuota("/bucket", files=10**9), True, None))
    store.probe(c.SnapshotCreate("snapshot"))
    store.probe(c.ImportSnapshot(c.Snapshot("imported", store.reader.revision(), 1, None), None))
    store.probe(c.SnapshotDelete("imported"))
    store.probe(c.SetSettings({"snapshot_every_s": 86_400}))
    store.probe(c.CreateScheduledSnapshot())
    store.probe(c.SetSettings({"snapshot_every_s": 0}))
    store.probe(c.SetPlacement(0))
    store.probe(c.ReportBackup("destination", 1, 1, 1, 1))
    store.probe(c.ReportReplicationLag("source", "target", Lag(1, 1, 1)))
    store.probe(c.SwitchFormat(FORMAT_VERSION, FORMAT_VERSION), fails=True)
    store.probe(c.ConfigureObjectLock("/tree"))


def _probe_writes(store: MeteredStore) -> None:
    for path in ("/wide/new", "/hot", "/again", "/bucket/hot", "/bucket/marked", "/locked/hot"):
        store.probe(put(path), path)
        store.probe(c.SetMetadata(path, {"mtime": "1"}), path)
        store.probe(c.Append(path, 1, b"y"), path)
        store.probe(c.Copy("/chunks", path, replace=True), path)
        store.probe(c.Rename("/wide/000000", path, replace=True), path)
        store.probe(c.Remove(path), path)
        store.probe(c.Undelete(path), path)
        store.add([put("/wide/000000")])
    store.probe(c.CommitChunk(c.CommitFile("/wide/single", CHUNK_BYTES), chunk(0)))
    store.probe(c.MakeDirectory("/emptied/new"))
    store.probe(c.ImportDirectory("/emptied", 1, 1))
    store.probe(c.ImportRemoval("/wide/single"))
    store.probe(c.Append("/log", 1, b"y"), "/log")
    store.probe(c.CompactAppends(_content(store, "/log"), 0, c.ChunkRef(hash_chunk(bytes(1000)), 1000)))


def _probe_uploads(store: MeteredStore) -> None:
    size = store.size * CHUNK_BYTES
    large = upload(store, store.size)
    store.probe(c.UploadBegin("/upload", DAY_MS, "new"))
    store.probe(c.UploadChunk(large, size, chunk(0)))
    store.probe(c.UploadCopy(large, size + CHUNK_BYTES, [c.ContentRange(large, 0, CHUNK_BYTES)]))
    store.probe(c.UploadCopy(large, size + 2 * CHUNK_BYTES, [c.ContentRange(large, 0, size)]), "all", fails=True)
    pieces = upload(store, store.size)
    for variant, offset in (("all", 0), ("the last", size - 20 * CHUNK_BYTES)):
        merged = c.ChunkRef(hash_chunk(variant.encode()), size - offset + 1)
        store.probe(c.UploadChunk(pieces, offset, merged), f"that merges {variant} pieces", fails=not offset)
    store.probe(c.UploadAbort(large))
    names = ["s3u-id", *(f"s3b-id-{number}" for number in range(store.size))]
    store.add(c.UploadBegin("/completed", DAY_MS, name) for name in names)
    store.probe(c.CompleteMultipart(put("/completed"), "id"))
    store.probe(c.CommitFile("/uploaded", size, upload=upload(store, store.size)), "from an upload")
    store.probe(c.Append("/uploaded", CHUNK_BYTES, upload=upload(store, 1)), "from an upload")
    store.add([c.Copy("/uploaded", "/fork"), c.Append("/uploaded", 1, b"y")])
    store.probe(c.Append("/fork", 1, b"z"), "to a shorter copy", fails=True)
    store.probe(c.ReplaceChunk(_content(store, "/chunks"), 0, upload(store, 1)))
    for path in ("/chunks", "/wide/000001"):
        stat = store.stat(path)
        file = c.CommitFile(path, stat.size, sources=[c.SourceFile(path, stat.revision)])
        store.probe(c.PatchFile(file, [c.Patch(0, b"y")]), path)
    store.probe(c.CompactPatches(_content(store, "/wide/000001"), upload(store, 1)))


def _probe_erasure(store: MeteredStore) -> None:
    store.add([put("/erased"), c.Append("/erased", store.size * CHUNK_BYTES, upload=upload(store, store.size))])
    store.probe(c.Forget("/erased", [store.stat("/erased").revision]), "a large file")
    ((queued, content),) = store.rows("SELECT id, content FROM erasure_queue ORDER BY id DESC LIMIT 1")
    store.probe(c.TruncateContent(content, 1, queued))
    store.probe(c.Erase([1], [queued], seal=True))


def _probe_histories(store: MeteredStore) -> None:
    for path in ("/moved", "/expiring/hot", "/again"):
        versions = _versions(store, path)
        store.probe(c.Forget(path, [versions[0].revision]), f"the current {path}")
    versions = _versions(store, "/expiring/hot")
    for name, version in (("old", versions[-1]), ("recent", versions[1])):
        store.probe(c.Undelete("/expiring/hot", version.revision, f"/{name}"), f"a version that is {name}")
        store.probe(c.Forget("/expiring/hot", [version.revision]), f"a version that is {name}")
    versions = _versions(store, "/again")
    store.probe(c.Undelete("/again", versions[8].revision, "/restored"), "a recent name")
    store.probe(c.Forget("/again", [versions[8].revision]), "a recent name")
    store.probe(c.Forget("/again", [versions[-1].revision]), "an old name", fails=True)


def _probe_versions(store: MeteredStore) -> None:
    for path in ("/bucket/hot", "/bucket/marked", "/locked/hot"):
        oldest = _versions(store, path)[-1]
        store.probe(c.CopyVersion(c.CommitFile("/version", 0), c.CopySource(path, oldest.version_id)), path)
        store.probe(c.TagVersion(path, oldest.version_id, "tags"), path)
        store.probe(c.SetPublic(path, False, version_id=oldest.version_id), path)
        store.probe(c.AmendVersion(path, oldest.revision, ended_ms=store.now_ms), path)
        store.probe(c.ImportDeleteMarker(path, 1, 1), path)
        store.probe(replace(put(path), imported=c.Imported(1, 1, 2, store.now_ms)), f"beneath {path}")
        store.probe(c.Forget(path, [], bypass_governance=True, version_ids=[oldest.version_id]), path)
    revision = _versions(store, "/locked/hot")[-2].revision
    store.probe(c.SetRetention("/locked/hot", revision, Retention("governance", store.now_ms + 21 * DAY_MS)))
    store.probe(c.SetLegalHold("/locked/hot", revision, legal_hold=False))


def _probe_transactions(store: MeteredStore) -> None:
    """Each operation alone is within its limit. The number of operations grows with the state, and must not count."""
    oldest = _versions(store, "/bucket/hot")[-2]
    count = min(store.size, 1000)
    search = c.SetPublic("/bucket/hot", False, version_id=oldest.version_id)
    store.probe(c.Transaction([], [search] * count), "of searches", fails=True)
    amendment = c.AmendVersion("/hot", _versions(store, "/hot")[10].revision)
    store.probe(c.Transaction([], [amendment] * count), "of amendments", fails=True)
    copies: list[c.Operation] = [c.Copy("/small", f"/copy{number}") for number in range(count)]
    store.probe(c.Transaction([], copies), "of copies", fails=True)
    store.probe(c.Transaction([], [put("/locked/hot")], version_ids=["id"]), "with an ID")


def _probe_shared_budgets(store: MeteredStore) -> None:
    """Each of these operations succeeds alone, but not all of them in one transaction."""
    count = min(store.size, 1000)

    def probe(operations: list[c.Operation], variant: str) -> None:
        store.probe(c.Transaction([], operations), f"of {variant}", fails=True)
        store.probe(c.Transaction([], operations[:1]), f"of one of the {variant}")

    store.add(one for number in range(40) for one in (put(f"/sparse/{number}"), c.Remove(f"/sparse/{number}")))
    revision = store.reader.revision()
    probe([c.Undelete("/sparse", revision, f"/sparse-{number}") for number in range(count)], "directory restores")

    never_visible: list[c.Operation] = [put("/buried"), c.Remove("/buried")]
    store.add([put("/buried"), c.Remove("/buried"), c.Transaction([], never_visible * 15)])
    probe([c.Undelete("/buried", target=f"/buried-{number}") for number in range(count)], "searches for deletions")

    store.add([put("/grown")])
    probe([c.Append("/grown", 20 * CHUNK_BYTES, upload=upload(store, 20)) for _ in range(3)], "large appends")


def _probe_standby(store: MeteredStore) -> None:
    store.probe(c.Transaction([], [put("/standby/hot")], StandbyMarkerChange(1, STANDBY)), "of a replicator")
    store.probe(c.WithholdVersions(2, {"/standby/hot": [_versions(store, "/standby/hot")[-1].revision]}))
    store.probe(c.ReleaseWithheld("/standby", restore=True), "to restore")
    store.probe(c.ReleaseWithheld("/standby", restore=False), "to erase")
    store.probe(c.Transaction([], [], StandbyMarkerChange(2, replace(STANDBY, is_promoted=True))), "that promotes")


def _probe_lifecycle(store: MeteredStore) -> None:
    store.probe(c.SetLifecycle("/bucket", [RULE]))
    store.probe(c.ImportLifecycle("/expiring", [RULE], {}, is_paused=True))
    store.probe(c.PauseLifecycle("/expiring", is_paused=False))
    store.now_ms += 10_000
    for directory in ("/bucket", "/expiring"):
        path = f"{directory}/hot"
        version = store.reader.run_query(lifecycle_version, directory)
        files = [c.SourceFile(path, store.stat(path).revision)]
        store.probe(c.Expire(directory, version, files, [path], PassTotals()), directory)


def _probe_expendable_history(store: MeteredStore) -> None:
    setting = c.ConfigureBucket("/expendable", ["expendable_history"], BucketConfiguration(expendable_history=True))
    store.add([c.MakeDirectory("/expendable"), setting])
    for number in range(store.size):
        store.add([put(f"/expendable/d/{number}"), put("/expendable/reused"), c.Remove("/expendable/reused")])
    store.add([c.Remove("/expendable/d", recursive=True)])
    while store.rows("SELECT 1 FROM keeping_job"):
        store.add([c.Prune()])
    found = find_oldest_candidates(store.reader, None, 2 * store.size)
    assert store.probe(c.PruneExpendable([found[0].version, found[-1].version], chunk_grace_ms=0)).pruned == 2
    holds = [c.ReadHold(path, found[1].version.revision) for path in ("/expendable", *found[1].version.paths)]
    store.probe(c.SetReadHolds(added=holds), "added")
    store.probe(c.SetReadHolds(released=holds), "released")


def _probe_keys(store: MeteredStore) -> None:
    count = min(store.size, 1000)
    store.add(put(f"/keys/{number}/key") for number in range(count))
    store.probe(c.PutDirectoryKey("/keys/new/directory", {"key": "value"}))
    store.probe(c.DeleteKeys([c.KeyDeletion("/keys/new/directory", is_directory=True)]), "of a directory")
    store.probe(c.DeleteKeys([c.KeyDeletion("/bucket/marked")]), "of a missing key")
    objects = [c.KeyDeletion(f"/keys/{number}/key") for number in range(9)]
    assert len(store.probe(c.DeleteKeys(objects), "of objects").operations) < len(objects)
    oldest = c.KeyDeletion("/locked/hot", version_id=_versions(store, "/locked/hot")[-1].version_id)
    assert len(store.probe(c.DeleteKeys([oldest, *objects], bypass_governance=True), "of a version").operations) == 1


def _probe_forgotten_files(store: MeteredStore) -> None:
    for path, variant in (("/bucket/purged", "in a bucket"), ("/purged", "without a policy")):
        store.add([put(path), c.Remove(path)])
        for _ in range(store.size):
            (written,) = store.add([put(path)])
            store.add([_with_gaps(store, c.Forget(path, [written.revision]))])
        (written,) = store.add([put(path)])
        forget = c.Forget(path, [written.revision])
        if path == "/purged":
            store.probe(forget, "behind forgotten files without their gaps", fails=True)
        store.probe(_with_gaps(store, forget), f"behind forgotten files {variant}")
        assert store.reader.run_query(stat_path, path) is None


def _with_gaps(store: MeteredStore, command: c.Forget) -> c.Forget:
    return replace(command, gaps=store.reader.run_query(find_history_gaps, command))


def _probe_skipped_rows(store: MeteredStore) -> None:
    undelete = c.Undelete("/emptied", store.reader.revision(), "/emptied-2")
    store.probe(undelete, "a directory with many deleted names", fails=True)
    share = c.ImportShare("root", "/", None, None, "", 1, None, None, True, None, True, None)
    store.probe(share, "of the root that was suspended", fails=True)


def _probe_reused_names(store: MeteredStore) -> None:
    """A file's name is reused in ``/reused``, and a directory's in ``/recreated``."""
    store.add(one for _ in range(store.size) for one in (put("/reused/f"), c.Remove("/reused/f")))
    for number in range(store.size):
        store.add([put(f"/recreated/d/{number % 3}"), c.Remove("/recreated/d", recursive=True)])
    while store.rows("SELECT 1 FROM keeping_job"):
        store.add([c.Prune()])
    for top in ("/reused", "/recreated"):
        store.probe(c.SetHistoryPolicy(top, c.HistoryPolicy()), f"over {top}")
        while store.rows("SELECT 1 FROM keeping_job"):
            store.probe(c.Prune(), f"in {top}")
        assert store.reader.run_query(read_kept_usage, top)[0] == store.size
    store.add([put("/recreated/d/new")])
    store.probe(put("/recreated/d/new"), "in a recreated directory")
    store.probe(c.Remove("/recreated/d", recursive=True), "a recreated directory")
    store.add(c.SetHistoryPolicy(top, None) for top in ("/reused", "/recreated"))


def _probe_locks_ahead_of_their_dates(store: MeteredStore) -> None:
    """The locks end by steady time, and then the clock is set back to before their dates."""
    start_ms = store.now_ms
    retention = Retention("governance", start_ms + 5000)
    store.add([c.MakeDirectory("/dated"), c.ConfigureObjectLock("/dated")])
    for number in range(store.size):
        (written,) = store.add([put(f"/dated/{number}")], pause_ms=0)
        store.add([c.SetRetention(f"/dated/{number}", written.revision, retention)], pause_ms=0)
    store.add([put("/later")], pause_ms=6000)
    store.now_ms = start_ms
    store.add([c.SetClock(start_ms)])
    store.prune("with locks that wait for their dates")
    query = "SELECT 1 FROM locked_version WHERE path GLOB '/dated/*'"
    assert len(store.rows(query)) == store.size
    for _ in range(100):  # until their dates have passed, or the cursor returns to them
        if store.rows(query):
            store.prune("with locks that have reached their dates", after_ms=DAY_MS // 24)
    assert not store.rows(query)


def _probe_directories(store: MeteredStore) -> None:
    store.probe(c.Copy("/wide", "/copy"), "a directory", fails=True)
    store.probe(c.Remove("/locked/wide", recursive=True), "locked files", fails=True)
    store.probe(c.Remove("/locked", recursive=True), "a locked bucket", fails=True)
    store.probe(c.Remove("/emptied/new"), "an empty directory")
    store.probe(c.Remove("/emptied"), "an emptied directory")
    for path in ("/wide", "/deep", "/bucket/wide"):
        store.probe(c.Rename(path, f"{path}-2"), path)
        store.probe(c.Remove(f"{path}-2", recursive=True), path)
        store.probe(c.Undelete(f"{path}-2", target=path), path)
        store.add([c.Remove(path, recursive=True)])
    store.probe(c.SetHistoryPolicy("/forgotten", c.HistoryPolicy(versions=1)))
    store.probe(c.ImportHistoryPolicy("/tree", c.HistoryPolicy(age_s=1), None))
    store.probe(enable_versioning("/expiring"))


def _probe_background_work(store: MeteredStore) -> None:
    store.probe(c.SkipCounters(0))
    floor = store.reader.revision() + 10**7
    store.probe(c.Transaction([], [], revision_floor=floor), "that outdates all events")
    store.now_ms -= 1000
    store.probe(c.SetClock(store.now_ms))
    store.prune("with keeping jobs")
    store.prune("by count", after_ms=600_000)
    store.now_ms += 40 * DAY_MS
    while store.query("has_expired_uploads", lambda reader: reader.run_query(has_expired_uploads, store.now_ms)):
        store.probe(c.UploadExpire())
    store.prune("by age")
    store.add(c.SnapshotDelete(one.name) for one in store.reader.run_query(load_snapshots))
    store.prune("after deleting the snapshots")
    store.add([c.SetSettings({"history_age_s": 0}), c.Remove("/bucket", recursive=True)])
    store.prune("after deleting a bucket")
    assert store.reader.run_query(read_kept_usage, "/bucket") == (0, 0)


def _probe_anonymous_writes(store: MeteredStore) -> None:
    store.add([c.SetSettings({"allow_anonymous_writes": 1})])
    store.probe(c.SetBucketPolicy("policy", "/bucket", c.BucketPolicy("{}", ["*"], [], [("put", "*")])), "with writes")
    share = store.reader.run_query(read_share, name="policy")
    assert share is not None
    token = token_of(share)
    store.query("are_writes_allowed", lambda reader: reader.run_query(are_writes_allowed))
    store.query("load_anonymous_token", lambda reader: reader.run_query(load_anonymous_token, token))
    store.probe(c.CommitFile("/bucket/anonymous", 1, b"x"), "anonymously", token=token)
