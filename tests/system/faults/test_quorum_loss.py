"""With one of three servers left: which requests it still serves, which it must reject, and how quickly."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftfs import errors
from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, verify_converged, wait_until
from tests.support.host_resources import MIB
from tests.support.http_requests import RESPONSE_S_MAX, HttpResponse, fetch, get, leader_of, put, send, sha256

DEADLINE_S = 2
SMALL, LARGE = b"small", random.randbytes(5 * MIB)
WRITES: tuple[tuple[str, str, bytes], ...] = (
    ("PUT", "/v1/files/new", b"a new file"),
    ("PUT", "/v1/files/new", LARGE),
    ("PUT", "/v1/files/small", b"replaced"),
    ("DELETE", "/v1/files/small", b""),
    ("PUT", "/v1/dirs/new", b""),
    ("POST", "/v1/rename", b'{"from": "/small", "to": "/other"}'),
    ("POST", "/v1/copy", b'{"from": "/small", "to": "/other"}'),
)
READS: tuple[tuple[str, str, bytes], ...] = (
    ("GET", "/v1/files/small", b""),
    ("GET", "/v1/files/large", b""),
    ("HEAD", "/v1/files/small", b""),
    ("GET", "/v1/files/absent", b""),
    ("GET", "/v1/dirs/", b""),
)


def _kill_all_but_one(cluster: LocalCluster) -> str:
    """Kill a follower and the leader. Return the name of the survivor, which is not the leader.

    The follower is killed first. Otherwise the two followers could elect the survivor, which would accept writes before
    losing its quorum, and would correctly report their outcome as unknown.
    """
    leader = cluster.leader()
    survivor, other = (node for node in cluster.nodes if node != leader)
    cluster.kill(other)
    cluster.kill(leader)
    # On an overloaded machine, an election may still have happened before the second kill.
    wait_until("the survivor not to lead", lambda: leader_of(cluster.node_urls[survivor]) != survivor)
    return survivor


def _assert_unavailable(url: str, request: tuple[str, str, bytes], deadline_s: int | None) -> HttpResponse:
    method, target, body = request
    headers = {} if deadline_s is None else {"Raftfs-Timeout": str(deadline_s)}
    response = send(url, method, target, body=body or None, headers=headers, timeout_s=RESPONSE_S_MAX)
    assert response.status == 503, f"{request[:2]}: {response}"
    assert int(response.headers["retry-after"]) >= 1
    if method != "HEAD":
        assert response.headers["content-type"] == "application/problem+json"
        assert response.json["status"] == 503
    if method in ("PUT", "POST", "DELETE"):
        assert response.outcome == response.json["outcome"] == "not_applied"
    return response


def _check_rejections(endpoints: dict[str, str], deadline_s: int | None) -> None:
    """Send all kinds of requests concurrently to every endpoint, and expect 503 for each. A request that hangs fails
    with a timeout in the test's own client."""
    todo = [(name, url, request) for name, url in endpoints.items() for request in (*WRITES, *READS)]
    with ThreadPoolExecutor(len(todo)) as pool:
        responses = list(pool.map(lambda one: (one, _assert_unavailable(one[1], one[2], deadline_s)), todo))
    slowest = max(responses, key=lambda one: one[1].seconds)
    print(
        f"deadline {deadline_s or 'default'}: {len(responses)} requests got 503 with Retry-After; slowest "
        f"{slowest[0][2][0]} {slowest[0][2][1]} through {slowest[0][0]}: {slowest[1].seconds:.2f} s"
    )


def _check_stale_reads(url: str) -> None:
    for path, data in (("/small", SMALL), ("/large", LARGE)):
        response = get(url, path, "?consistency=stale")
        assert (response.status, response.body) == (200, data)
        assert response.headers["raftfs-stale"] == "true"
        assert int(response.headers["raftfs-age-ms"]) >= 0
        assert int(response.headers["raftfs-revision"]) >= 1
    listed = send(url, "GET", "/v1/dirs/?consistency=stale")
    assert [entry["name"] for entry in listed.json["entries"]] == ["large", "small"]
    assert listed.headers["raftfs-stale"] == "true"
    absent = get(url, "/absent", "?consistency=stale")
    assert absent.status == 404


@pytest.mark.deep
def test_lone_survivor_serves_only_stale_reads_until_the_quorum_returns() -> None:
    with run_cluster() as cluster:
        assert put(cluster.url, "/small", SMALL).status == 201
        assert put(cluster.url, "/large", LARGE).status == 201
        verify_converged(cluster)
        survivor = _kill_all_but_one(cluster)
        endpoints = {survivor: cluster.node_urls[survivor], "frontend": cluster.url}
        for name, url in endpoints.items():
            _check_stale_reads(url)
            print(f"stale reads through {name} are answered and marked")
        _check_rejections(endpoints, DEADLINE_S)
        _check_rejections(endpoints, None)
        bounded = get(endpoints[survivor], "/small", "?consistency=bounded&max_staleness=0.5", Raftfs_Timeout="2")
        assert bounded.status == 503, str(bounded)
        _check_recovery(cluster, survivor)


def test_error_of_a_client_starts_with_the_missing_majority() -> None:
    def fail(endpoints: list[str], is_write: bool) -> str:
        with cluster.client(*endpoints, deadline_s=3) as fs, pytest.raises(errors.RaftfsError) as caught:
            _ = fs.write("/f", SMALL) if is_write else fs.read("/f")
        return str(caught.value)

    with run_cluster() as cluster:
        survivor = cluster.node_urls[_kill_all_but_one(cluster)]
        dead = [url for url in cluster.node_urls.values() if url != survivor]
        routes = [[cluster.url], [survivor], [survivor, *dead], [*dead, survivor]]
        with ThreadPoolExecutor(2 * len(routes)) as pool:
            failures = [pool.submit(fail, route, is_write) for route in routes for is_write in (False, True)]
        for failure in failures:
            assert failure.result().startswith("a majority of the members is unreachable")


def _check_recovery(cluster: LocalCluster, survivor: str) -> None:
    second = next(node for node in cluster.nodes if node != survivor)
    cluster.start(second, wait=False)
    wait_until("a write through the frontend", lambda: put(cluster.url, "/back", b"x").status in (200, 201))
    for url in (cluster.url, cluster.node_urls[survivor]):
        response = get(url, "/small")
        assert (response.status, response.body) == (200, SMALL)
        assert "raftfs-stale" not in response.headers
        assert fetch(url, "/large").sha256 == sha256(LARGE)
        assert get(url, "/new").status == 404
    print(f"service resumed with {survivor} and {second}")


@pytest.mark.deep
def test_waiting_request_is_served_if_the_quorum_returns_before_its_deadline() -> None:
    with run_cluster() as cluster:
        assert put(cluster.url, "/f", SMALL).status == 201
        survivor = _kill_all_but_one(cluster)
        second = next(node for node in cluster.nodes if node != survivor)
        with ThreadPoolExecutor(2) as pool:
            write = pool.submit(put, cluster.url, "/waiting", b"w", Raftfs_Timeout="50")
            read = pool.submit(get, cluster.url, "/f", Raftfs_Timeout="50")
            cluster.start(second)
            print(f"write: {write.result()}; read: {read.result()}")
            assert write.result().status == 201
            assert read.result().body == SMALL
