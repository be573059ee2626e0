"""A node in an old data format reports its status, and tells every other request what it is waiting for."""

from pathlib import Path

import pytest

from raftfs.compatibility.version_numbers import SERVED_FORMAT_MIN, UNDECIDED
from raftfs.server.service.service import Service
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver
from tests.support.three_services import fake_cluster, until
from tests.system.security.token_requests import AUTH, ROOT, send

OLD_FORMAT = SERVED_FORMAT_MIN - 1
REPORTS = ("/livez", "/metrics", *(f"/v1/cluster{name}" for name in ("", "/leader", "/members", "/scrub", "/usage")))


def format_check(service: Service) -> str:
    return next(text for name, ok, text in service.cluster.readiness_checks() if name == "format" and not ok)


@pytest.mark.parametrize("version", [UNDECIDED, 1, OLD_FORMAT])
async def test_only_reports_are_served_until_the_switch(tmp_path: Path, version: int) -> None:
    async with InProcessCluster(tmp_path, nodes=1, version=version, auth=AUTH) as cluster:
        node = cluster.nodes["n1"]
        for target in REPORTS:
            assert (await send(node.url, "GET", target, ROOT)).status == 200, target
        reason = format_check(node.service).encode()
        for method, target in ("PUT", "/v1/files/f"), ("GET", "/v1/files/f?consistency=stale"), ("GET", "/readyz"):
            response = await send(node.url, method, target, ROOT)
            assert response.status == 503
            assert reason in response.body
        assert (await send(node.url, "GET", "/v1/files/f", None)).status in (401, 503)

        await node.service.format_switcher.run_round(version)
        assert (await send(node.url, "PUT", "/v1/files/f", ROOT)).status == 201


async def test_postponed_switch_names_the_setting(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with fake_cluster(tmp_path, 1, version=OLD_FORMAT, auto_switch=False) as cluster:
        cluster.leader.context.background.spawn(cluster.leader.format_switcher.run(), "format version")
        await until(lambda: "remove `auto_switch = false`" in caplog.text)
        await cluster.leader.format_switcher.run_round(OLD_FORMAT)
        assert "remove `auto_switch = false`" in format_check(cluster.leader)


async def test_full_disk_asks_for_space(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1, version=OLD_FORMAT) as cluster:
        node = cluster.nodes["n1"]
        node.volume.free_bytes = 0
        await node.service.capacity.run_round()
        status, problem = await ApiDriver(node.app)("PUT", "files/f", b"x")
        assert (status, problem["outcome"]) == (503, "not_applied")
        assert "the disk of n1 is full" in problem["detail"]
