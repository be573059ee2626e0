"""``cluster_wait``, which waits until it is safe to stop a member."""

from typing import Any

import pytest

from raftfs import AsyncClient, errors
from raftfs.client.api.admin.cluster import reasons_not_to_stop
from raftfs.models import ClusterStatus
from tests.support.scripted_server import ScriptedServer, raw


def _status(changed: dict[str, Any] | None = None, **overrides: Any) -> ClusterStatus:
    """Return the status of three members that are caught up to entry 90. ``changed`` overrides fields of n2."""
    members = [
        {
            "id": name,
            "url": f"http://{name}:7401",
            "peer": f"{name}:7411",
            "role": role,
            "reachable": True,
            "applied_index": 90,
            "lag": 0,
            "missing_chunks": 0,
            "complete_index": 90,
        }
        for name, role in (("n1", "leader"), ("n2", "follower"), ("n3", "follower"))
    ]
    members[1] |= changed or {}
    values = {"cluster_id": "c", "revision": 5, "term": 2, "leader": {"id": "n1", "url": "http://n1:7401"}, "format": 1}
    return ClusterStatus.model_validate(values | {"quorum": True, "members": members} | overrides)


@pytest.mark.parametrize(
    ("change", "word"),
    [
        ({"reachable": False}, "not reachable"),
        ({"role": "learner"}, "is not a voter"),
        ({"rejoining": "half"}, "rejoining: half"),
        ({"applied_index": 89}, "applied 89 of 90"),
        ({"applied_index": None}, "applied 0 of 90"),
        ({"complete_index": 89}, "all chunks only up to log entry 89"),
    ],
)
def test_unhealthy_or_lagging_member_is_waited_for(change: dict[str, Any], word: str) -> None:
    (problem,) = reasons_not_to_stop(_status(change), (), 90)
    assert word in problem
    assert "n2" in problem
    assert list(reasons_not_to_stop(_status(change), ["n2"], 90)) == []


def test_entries_after_the_target_index_are_not_waited_for() -> None:
    busy = {"applied_index": 88, "lag": 2, "complete_index": 80, "missing_chunks": 3}
    assert list(reasons_not_to_stop(_status(busy), (), 80)) == []


@pytest.mark.parametrize(
    "whole",
    [
        {"quorum": False},
        {"leader": None},
        {"format": 0},
        {
            "node": {
                "id": "n1",
                "version": "1",
                "time_ms": 0,
                "data_dir": "/d",
                "free_bytes": 1,
                "total_bytes": 2,
                "checks": [{"name": "disk", "ok": False, "text": "1 bytes are free"}],
            }
        },
    ],
)
def test_cluster_level_problem_is_a_reason_not_to_stop(whole: dict[str, Any]) -> None:
    assert len(list(reasons_not_to_stop(_status(**whole), (), 90))) == 1


async def test_cluster_wait_targets_the_index_at_the_start_of_the_call() -> None:
    def respond_with(status: ClusterStatus) -> Any:
        body = status.model_dump_json().encode()
        return raw(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    more = {"applied_index": 95, "complete_index": 90}
    async with ScriptedServer() as server, AsyncClient(server.url) as client:
        server.play(respond_with(_status({"complete_index": 89})), respond_with(_status(more)))
        assert (await client.admin.cluster.wait()).members[1].applied_index == 95
        server.play(*[respond_with(_status({"reachable": False}))] * 100)
        with pytest.raises(errors.DeadlineExceeded, match="n2 is not reachable"):
            await client.admin.cluster.wait(timeout=0.5)
        server.play(respond_with(_status({"reachable": False})))
        assert (await client.admin.cluster.wait(["n2"])).quorum


async def test_cluster_wait_returns_for_a_healthy_real_cluster(fs: AsyncClient) -> None:
    assert (await fs.admin.cluster.wait()).quorum
