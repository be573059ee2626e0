"""The requests of the dashboard and of monitoring read long lists in a thread, so that they do not delay others."""

import time
from functools import partial

import pytest

from raftfs.common.buckets import BucketConfiguration, PublicAccessBlock
from raftfs.errors import Unauthorized
from raftfs.server.service import ReadOptions
from raftfs.server.service.public_shares import PublicRead
from raftfs.server.state import commands as c
from raftfs.server.state.commands import Envelope, encode
from raftfs.server.state.lifecycle_records import LifecycleRule
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver

TARGETS = (
    "/metrics", "/readyz", "/v1/backups", "/v1/bookmark", "/v1/buckets", "/v1/buckets/bucket", "/v1/cluster",
    "/v1/cluster/doctor", "/v1/cluster/members", "/v1/cluster/settings", "/v1/configuration", "/v1/dirs/",
    "/v1/dirs/bucket", "/v1/files/bucket/0", "/v1/follow", "/v1/history-policies", "/v1/history/bucket/0", "/v1/leases",
    "/v1/lifecycle", "/v1/object-lock", "/v1/people", "/v1/quotas", "/v1/quotas/bucket", "/v1/shares", "/v1/snapshots",
    "/v1/cluster/usage", "/v1/tokens", "/v1/uploads", "/v1/whoami",
)  # fmt: skip
OBJECTS = 60


async def add_objects(cluster: InProcessCluster, numbers: range) -> None:
    for number in numbers:
        name = str(number)
        path = f"/bucket/{name}"
        for command in (
            c.CommitFile(path, 1, b"x", parents=True),
            c.CommitFile("/bucket/0", 1, b"x"),
            c.MakeDirectory(f"/{name}"),
            c.SetQuota(f"/{name}", files=1),
            c.SetLifecycle(f"/{name}", [LifecycleRule("rule", expire_s=1000)]),
            c.UploadBegin(path, 10**6, name),
            c.TokenCreate(name, []),
            c.ShareCreate(name, path, number.to_bytes(32, "big")),
            c.LeaseAcquire(path, "holder", 10**6),
            c.SnapshotCreate(name),
        ):
            envelope = Envelope(command, int(time.time() * 1000))
            await cluster.nodes["n1"].consensus.propose(encode(envelope), timeout_s=60)


async def count_instructions(cluster: InProcessCluster, api: ApiDriver) -> dict[str, int]:
    """Return SQLite's instructions on the event loop for each request."""
    ticks = bytearray()
    cluster.nodes["n1"].service.reader._db.set_progress_handler(partial(ticks.append, 0), 1)
    counts = {}
    for target in TARGETS:
        ticks.clear()
        assert (await api.send("GET", target)).status == 200, target
        counts[target] = len(ticks)
    return counts


async def test_work_on_the_event_loop_does_not_grow(cluster: InProcessCluster, api: ApiDriver) -> None:
    await add_objects(cluster, range(1))
    few = await count_instructions(cluster, api)
    await add_objects(cluster, range(1, OBJECTS))
    many = await count_instructions(cluster, api)
    growth = {target: many[target] - few[target] for target in TARGETS}
    assert {target: more for target, more in growth.items() if more > 3 * OBJECTS} == {}


async def test_public_listing_of_the_root_examines_the_buckets_in_a_thread(cluster: InProcessCluster) -> None:
    service = cluster.nodes["n1"].service
    await service.proposer.propose(c.ShareCreate("root", "/"))
    await service.proposer.propose(c.Transaction([], [c.MakeDirectory(f"/{number}") for number in range(500)]))
    ticks = bytearray()
    service.reader._db.set_progress_handler(partial(ticks.append, 0), 1)
    find_caller = partial(service.access.caller_with_public_access, PublicRead("/", ""), None, 60, needs_quorum=True)
    caller = await find_caller()
    assert caller.share.name == "root"
    with service.access.acting_as(caller):
        await service.files.stat("/", ReadOptions())
    assert len(ticks) < 1500
    blocked = BucketConfiguration(public_access_block=PublicAccessBlock(ignore_public_acls=True))
    await service.proposer.propose(c.ConfigureBucket("/499", ["public_access_block"], blocked))
    assert await find_caller() is None
    with service.access.acting_as(caller), pytest.raises(Unauthorized, match="/ is not publicly readable"):
        await service.files.stat("/", ReadOptions())
