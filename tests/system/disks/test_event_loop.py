"""The event loop never waits for the disk: not for any route, and not for any background job."""

import base64
import itertools
import operator
import os
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.common.protocol.routes import ROUTES
from raftfs.server.state import machine
from raftfs.server.state.reads.entries import stat_path
from tests.fault_injection.overrides import overridden, override
from tests.support.clusters import WAIT_S_MAX
from tests.support.polling import until
from tests.system.disks.cold_cluster import ColdCluster, run_cold_cluster
from tests.system.security.canary_cluster import Caller, plant_canaries
from tests.system.security.route_table import ADMIN, Row, fill_in, rows_of

pytestmark = pytest.mark.filterwarnings("ignore:Sending a large body")

_numbers = itertools.count(1)
_CHUNK = os.urandom(200_000)
_CHUNKS = os.urandom(limits.CHUNK_BYTES + 200_000)
_PATCH = {"data": base64.b64encode(bytes(8192)).decode()}

# The files of the route table are too small for packs and chunks, and its queries keep writes off the fast path.
CONTENT_ROWS = [
    ("GET", Row("/v1/files/filler/a/0100", ADMIN)),
    ("GET", Row("/v1/files/filler/a/0100?consistency=stale", ADMIN)),
    ("PUT", Row("/v1/files/filler/a/0050", ADMIN, 200, b"x")),
    ("PUT", Row("/v1/files/filler/a/0051", ADMIN, 200, _CHUNK, headers={"Idempotency-Key": 32 * "k"})),
    ("GET", Row("/v1/files/filler/a/0051", ADMIN)),
    ("PUT", Row("/v1/files/filler/a/0052?ack=all", ADMIN, 200, _CHUNKS)),
    ("GET", Row("/v1/files/filler/a/0052", ADMIN)),
    ("GET", Row("/v1/files/filler/a/0052", ADMIN, 206, headers={"Range": "bytes=100000-100099"})),
    ("PATCH", Row("/v1/files/filler/a/0053", ADMIN, 200, b"x", headers={"Raftfs-Append": "true"})),
    ("GET", Row("/v1/files/filler/a/0053", ADMIN)),
    ("GET", Row("/v1/files/filler/patched", ADMIN)),
    ("GET", Row("/v1/export?path=/filler/patched", ADMIN)),
    ("GET", Row("/v1/archive/filler/a?names=0051//0052//0100", ADMIN)),
    ("POST", Row("/v1/compose", ADMIN, 201, {"path": "/team/<n>", "parts": [_PATCH, {"path": "/filler/a/0052"}]})),
    ("DELETE", Row("/v1/files/filler/a/0052", ADMIN, 204)),
]


async def populate(cluster: ColdCluster) -> None:
    """Surround the files with others, so that they share no page with the buckets, which are resident."""
    http = cluster.http
    for bucket in ("filler", "team", "tea", "vault", "public"):
        await http.do("PUT", f"/v1/dirs/{bucket}")
    await cluster.add_files("/filler", 200)
    await cluster.add_files("/filler/a", 200)
    await plant_canaries(http)
    file = await http.do("PUT", "/v1/files/filler/patched", _CHUNKS)
    parts = [_PATCH, {"path": "/filler/patched", "offset": 8192}]
    await http.do("POST", "/v1/compose", {"path": "/filler/patched", "parts": parts, "if_match": file["revision"]})
    await cluster.add_files("/filler/b", 200)


async def send_cold(cluster: ColdCluster, rows: Iterable[tuple[str, Row]], url: str) -> None:
    """Send each row as the first caller that may, because fewer permissions need more checks."""
    http = cluster.http
    grants = (("writer", "/team"), ("admin", "/team"), ("admin", "/"))
    callers = [await http.create_token(f"caller{next(_numbers)}", *grant) for grant in grants]
    wrong = []
    for method, row in rows:
        number = f"{next(_numbers):032d}"
        values = {**http.values, "n": number, "r": number[::-1], "name": number[::-1][:12]}
        for setup_method, target, body in row.before:
            await http.do(setup_method, fill_in(target, values), fill_in(body, values))
        caller = next(filter(row.allowed, [Caller(None), *callers]), callers[-1])
        target = fill_in(row.target, values)
        body = fill_in(row.body, values)
        async with cluster.cold(f"{method} {row.target}"):
            response = await http.send(method, target, body, token=caller.token, headers=row.headers, url=url)
        if response.status != (row.status if row.allowed(caller) else 403):
            wrong.append(f"{method} {row.target}: {response.status} {response.body[:200]!r}")
        if (method, row.target) == ("PATCH", "/v1/cluster/settings"):
            await cluster.run_job("garbage collection")  # or its commits would race with the next row's eviction
    assert not cluster.finder.waits + wrong, "\n".join(cluster.finder.waits + wrong)


async def test_no_route_waits(tmp_path: Path) -> None:
    first_rows: dict[tuple[str, str], tuple[str, Row]] = {}
    for name, method, row in rows_of(ROUTES):  # fails for a route without a row
        first_rows.setdefault((name, method), (method, row))
    async with run_cold_cluster(tmp_path) as cluster:
        await populate(cluster)
        await send_cold(cluster, [*CONTENT_ROWS, *first_rows.values()], cluster.http.url)


@pytest.mark.deep
async def test_no_variant_of_a_route_waits_on_a_leader_or_follower(tmp_path: Path) -> None:
    rows = [(method, row) for _, method, row in rows_of(ROUTES)]
    async with run_cold_cluster(tmp_path, nodes=2) as cluster:
        await populate(cluster)
        follower = next(node for node in cluster.nodes if node is not cluster.leader)
        await send_cold(cluster, [*CONTENT_ROWS, *rows], follower.url)


@pytest.mark.deep
@pytest.mark.parametrize("verify", ["always", "once"])
async def test_no_read_of_an_evicted_chunk_waits(tmp_path: Path, verify: str) -> None:
    rows = []
    for method, row in CONTENT_ROWS:
        rows += [(method, row)] * (2 if method == "GET" else 1)  # a verified chunk is sent without being read
    async with run_cold_cluster(tmp_path, verify=verify, chunk_memory_bytes=0) as cluster:
        await populate(cluster)
        cluster.evicts_chunks = True
        await send_cold(cluster, rows, cluster.http.url)


@pytest.mark.deep
async def test_no_change_of_the_cluster_waits(tmp_path: Path) -> None:
    async with run_cold_cluster(tmp_path, nodes=3) as cluster:
        http = cluster.http
        lagging, other = (node for node in cluster.nodes if node is not cluster.leader)
        await lagging.__aexit__()
        cluster.nodes.remove(lagging)
        await populate(cluster)
        await cluster.empty_caches()
        cluster.nodes.append(await lagging.__aenter__())
        async with cluster.finder.watching("catching up"):
            await until(lambda: lagging._consensus.applied_index >= other._consensus.applied_index, WAIT_S_MAX)
        async with cluster.cold("backfill"):
            await cluster.run_job("backfill")
            await cluster.run_job("backfill")
        async with cluster.cold("election"):
            await http.do("POST", "/v1/cluster/leader", {"to": other.config.id})
        async with cluster.cold("removal"):
            await http.do("DELETE", f"/v1/cluster/members/{lagging.config.id}")
        assert not cluster.finder.waits, "\n".join(cluster.finder.waits)


async def scrub(cluster: ColdCluster) -> None:
    for node in cluster.nodes:
        node.service.scrub.start_unthrottled_pass()
        await node.service.scrub._pass_task


async def repair_contents(cluster: ColdCluster) -> None:
    for node in cluster.nodes:
        await node.service.repair.run_round()


OTHER_JOBS: dict[str, Callable[[ColdCluster], Awaitable[None]] | None] = {
    "scrubbing": scrub,
    "content repair": repair_contents,
    "format version": None,  # it keeps running during all steps
    "watch for corruption": None,  # see ``test_uncached_reads``
}
"""The jobs that have a loop of their own, and how to give them work."""


async def create_work(cluster: ColdCluster) -> None:
    http = cluster.http
    await http.do("PUT", f"/v1/uploads?path=/team/abandoned&upload={'a' * 32}", _CHUNK[1:])
    await http.do("PUT", "/v1/files/filler/expiring/f?parents", _CHUNK[2:])
    await http.do("PUT", "/v1/lifecycle/filler/expiring", {"rules": [{"id": "all", "expire_at_ms": 0}]})
    forgotten = await http.do("PUT", "/v1/files/filler/forgotten", _CHUNK[3:])
    await http.do("DELETE", "/v1/files/filler/forgotten")
    await http.do("POST", "/v1/forget", {"path": "/filler/forgotten", "revisions": [forgotten["revision"]]})
    await http.do("HEAD", "/v1/files/filler/b/0001?hold")
    await http.do("DELETE", "/v1/dirs/filler/b?recursive")
    settings = {"history_age_s": 0, "snapshot_every_s": 3600, "snapshot_keep_s": 7200}
    await http.do("PATCH", "/v1/cluster/settings", settings)


@pytest.mark.parametrize(("nodes", "rounds"), [(1, 1), pytest.param(3, 4, marks=pytest.mark.deep)])
async def test_no_background_job_waits(tmp_path: Path, nodes: int, rounds: int) -> None:
    async with run_cold_cluster(tmp_path, nodes) as cluster:
        running = {task.get_name() for task in cluster.leader.service.context.background._tasks}
        assert running <= {*cluster.jobs, *OTHER_JOBS}
        await populate(cluster)
        await create_work(cluster)
        for name in [*cluster.jobs] * rounds:
            async with cluster.cold(name):
                await cluster.run_job(name)
        for name, job in OTHER_JOBS.items():
            if job is not None:
                async with cluster.cold(name):
                    await job(cluster)
        assert not cluster.finder.waits, "\n".join(cluster.finder.waits)
        assert (await cluster.http.send("GET", "/v1/files/filler/expiring/f")).status == 404


async def test_planted_blocking_reads_are_found(tmp_path: Path) -> None:
    async with run_cold_cluster(tmp_path) as cluster:
        await cluster.add_files("/bucket/a", 400)
        cluster.finder.deadlock_samples = 4
        service = cluster.leader.service
        authorize = service.access.authorize

        def authorize_after_query(command: object) -> object:
            service.reader.run_query(stat_path, "/bucket/a/0300")
            return authorize(command)

        override(service.access, authorize=authorize_after_query)
        with pytest.raises(AssertionError, match="in authorize_after_query"):
            await send_cold(cluster, [("PUT", Row("/v1/dirs/bucket/b", ADMIN, 201))], cluster.http.url)

        override(service.access, authorize=authorize)
        writes = [("PUT", Row("/v1/files/bucket/a/0200", ADMIN, 200, b"x"))] * 3  # the apply thread may be busy
        with overridden(machine, if_cached=operator.call), pytest.raises(AssertionError, match="in try_apply_deferred"):
            await send_cold(cluster, writes, cluster.http.url)

        async with cluster.cold("a file"):
            (cluster.leader.config.data_dir / "node.json").read_bytes()
        assert "read_bytes" in cluster.finder.waits[-1]
