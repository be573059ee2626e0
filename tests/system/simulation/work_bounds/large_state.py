"""Builds a state that has ``MeteredStore.size`` rows in every dimension without a limit, and reaches the limits of the
others. Nothing is pruned yet."""

from typing import Final

from raftfs.common.buckets import BucketConfiguration
from raftfs.server.state import commands as c
from raftfs.server.state.lease_claims import Claim
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.locking.leases import list_leases
from raftfs.server.state.object_lock_records import DefaultRetention
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from tests.system.simulation.work_bounds.metered_store import TABLE_ROWS_MAX, MeteredStore

DAY_MS: Final = 86_400_000
CHUNK_BYTES: Final = 100
ADMIN: Final = [c.Grant("admin", "/")]
RULE: Final = LifecycleRule("rule", expire_s=1, noncurrent_s=1)
STANDBY: Final = StandbyMarker("source", ["/standby"], version_cursor="0-0")


def put(path: str) -> c.CommitFile:
    return c.CommitFile(path, 1, b"x", parents=True)


def digest(number: int) -> bytes:
    return number.to_bytes(32, "big")


def chunk(number: int) -> c.ChunkRef:
    return c.ChunkRef(digest(number), CHUNK_BYTES)


def enable_versioning(path: str) -> c.ConfigureBucket:
    return c.ConfigureBucket(path, ["versioning"], BucketConfiguration(versioning="Enabled"))


def upload(store: MeteredStore, chunks: int, name: str | None = None) -> int:
    """Return the id of a new upload with this number of chunks."""
    (begun,) = store.add([c.UploadBegin("/upload", 20 * DAY_MS, name)])
    assert begun.upload is not None
    store.add(c.UploadChunk(begun.upload.id, number * CHUNK_BYTES, chunk(number)) for number in range(chunks))
    return begun.upload.id


def lease(store: MeteredStore) -> Claim:
    """Return the lease that holds the locks."""
    first = store.reader.run_query(list_leases, store.now_ms)[0]
    return Claim(first.name, first.token)


def build_large_state(store: MeteredStore) -> None:
    names = [f"{number:06}" for number in range(store.size)]
    store.add([c.SetSettings({"history_versions": 2})])
    _add_trees(store, names)
    _add_histories(store, names)
    _add_buckets(store, names)
    _add_withheld_versions(store, names)
    _add_uploads(store, names)
    _add_limited_objects(store, names)


def _add_trees(store: MeteredStore, names: list[str]) -> None:
    store.add(
        c.CommitChunk(c.CommitFile(f"/wide/{name}", CHUNK_BYTES, parents=True), chunk(int(name))) for name in names
    )
    store.add(put(f"/tree/{name}/f") for name in names)
    store.add([c.MakeDirectory("/deep" + "/d" * min(store.size, 2000), parents=True), put("/small/f")])
    store.add([c.CommitFile("/chunks", store.size * CHUNK_BYTES, upload=upload(store, store.size))])
    store.add(c.Append("/log", 500, bytes(500)) for _ in names)


def _add_histories(store: MeteredStore, names: list[str]) -> None:
    store.add(put(path) for _ in names for path in ("/hot", "/before-move", "/expiring/hot"))
    store.add([c.Rename("/before-move", "/moved")])
    store.add((one for _ in names for one in (put("/again"), c.Remove("/again"))), pause_ms=31_000)  # also minutes
    store.add(one for name in names for one in (put(f"/emptied/{name}"), c.Remove(f"/emptied/{name}")))
    written = store.add(put(f"/forgotten/{name}") for name in names)
    store.add(c.Append(f"/forgotten/{name}", 1, b"y") for name in names)
    store.add(
        c.Forget(f"/forgotten/{name}", [one.revision + store.size]) for name, one in zip(names, written, strict=True)
    )


def _add_buckets(store: MeteredStore, names: list[str]) -> None:
    store.add(one for name in names for one in (c.MakeDirectory(f"/b{name}"), enable_versioning(f"/b{name}")))
    store.add([c.MakeDirectory("/bucket"), enable_versioning("/bucket")])
    store.add(put(path) for name in names for path in (f"/bucket/wide/{name}", f"/bucket/wide/{name}", "/bucket/hot"))
    store.add(one for _ in names for one in (put("/bucket/marked"), c.Remove("/bucket/marked")))
    store.add([c.MakeDirectory("/locked"), c.ConfigureObjectLock("/locked", DefaultRetention("governance", days=20))])
    store.add(put(path) for name in names for path in (f"/locked/wide/{name}", "/locked/hot"))
    # A transaction leaves most of its keeping jobs to the background.
    store.add(put(f"/bucket/jobs/{name}/f") for name in names)
    removals = [c.Remove(f"/bucket/jobs/{name}", recursive=True) for name in names]
    store.add(c.Transaction([], [*removals[first : first + 50]]) for first in range(0, store.size, 50))


def _add_withheld_versions(store: MeteredStore, names: list[str]) -> None:
    store.add([c.MakeDirectory("/standby"), enable_versioning("/standby")])
    old = store.add(put(f"/standby/{name}") for name in names)
    store.add(put(f"/standby/{name}") for name in names)
    store.add(put("/standby/hot") for _ in names)
    store.add([c.Transaction([], [], StandbyMarkerChange(0, STANDBY))])
    store.add(c.WithholdVersions(1, {f"/standby/{name}": [one.revision]}) for name, one in zip(names, old, strict=True))


def _add_uploads(store: MeteredStore, names: list[str]) -> None:
    store.add(c.UploadBegin(f"/uploads/{name}", 20 * DAY_MS, name) for name in names)
    upload(store, store.size, "large")


def _add_limited_objects(store: MeteredStore, names: list[str]) -> None:
    """Request one object of each kind per name, and then make room for the probes."""
    store.add((c.SnapshotCreate(name) for name in names), until_limit=True)
    store.add((c.TokenCreate(name, ADMIN, digest(int(name))) for name in names), until_limit=True)
    store.add((c.SetAccessPolicy(c.AccessPolicy(name, "{}", ADMIN)) for name in names), until_limit=True)
    store.add((c.SetBinding(name, "sso", "groups", name, ADMIN) for name in names), until_limit=True)
    store.add(c.SignIn(c.Person("sso", name), [1], digest(int(name) + 1)[::-1]) for name in names)
    store.add((c.ShareCreate(name, f"/wide/{name}") for name in names), until_limit=True)
    store.add((c.SetQuota(f"/b{name}", files=10) for name in names), until_limit=True)
    store.add((c.SetLifecycle(f"/b{name}", [RULE]) for name in names), until_limit=True)
    store.add((c.ConfigureObjectLock(f"/b{name}") for name in names), until_limit=True)
    store.add((c.LeaseAcquire(f"/{name}", "holder", DAY_MS) for name in names), until_limit=True)
    claim = lease(store)
    store.add((c.SetFileLock("/hot", claim, int(name), "read", 0, 1) for name in names), until_limit=True)
    for name in names[TABLE_ROWS_MAX - 4 : TABLE_ROWS_MAX - 1]:
        store.add([c.SnapshotDelete(name), c.TokenRevoke(name), c.DeleteBinding(name), c.ShareRevoke(name)])
        store.add([c.SetLifecycle(f"/b{name}", []), c.SetQuota(f"/b{name}"), c.Remove(f"/b{name}")])
        store.add([c.DeleteAccessPolicy(name)])
        store.add([c.LeaseRelease(f"/{name}"), c.SetFileLock("/hot", claim, int(name), "none", 0, 1)])
