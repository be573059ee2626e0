"""Leases over HTTP, and writes that are fenced by a lease."""

import asyncio
from typing import Any

import pytest

from raftfs import limits
from raftfs.server.service import Service
from raftfs.server.service.files.lease_queues import LEASE_HELD_WAITERS_MAX, LeaseQueues
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver


async def acquire_lease(api: ApiDriver, name: str = "job") -> dict[str, Any]:
    status, lease = await api("POST", "leases", {"name": name, "holder": "me", "ttl_s": 60})
    assert status == 201, lease
    return dict(lease)


async def test_lease_can_be_acquired_renewed_and_released(api: ApiDriver) -> None:
    lease = await acquire_lease(api)
    assert (lease["name"], lease["holder"], lease["token"]) == ("/job", "me", 1)
    assert lease["expires_ms"] - lease["acquired_ms"] == 60_000
    assert await api("GET", "leases") == (200, {"leases": [lease]})
    status, problem = await api("POST", "leases", {"name": "/job", "holder": "you"})
    assert (status, problem["code"], problem["outcome"]) == (409, "lease_held", "not_applied")
    status, renewed = await api("PATCH", "leases/job", {"token": 1, "ttl_s": 600})
    assert (status, renewed["token"], renewed["acquired_ms"]) == (200, 1, lease["acquired_ms"])
    assert renewed["expires_ms"] > lease["expires_ms"]
    status, problem = await api("DELETE", "leases/job?token=7")
    assert (status, problem["code"]) == (412, "lease_lost")
    assert await api("DELETE", "leases/job?token=1") == (204, b"")
    assert (await acquire_lease(api))["token"] == 2
    assert (await api("DELETE", "leases/job"))[0] == 204
    assert (await api("DELETE", "leases/job"))[0] == 404


async def test_out_of_range_fencing_token_is_rejected(api: ApiDriver) -> None:
    for token in (2**63, 2**64, -(2**64)):
        claim = {"path": "/a", "lease": "/job", "token": token}
        for target, more in (("locks", {"type": "read"}), ("delegations", {"number": 1})):
            status, problem = await api("POST", target, claim | more)
            assert (status, "token" in problem["detail"]) == (400, True), problem
        assert (await api("GET", f"delegations?lease=/job&token={token}"))[0] == 400


async def test_every_write_can_be_fenced_by_a_lease(api: ApiDriver) -> None:
    await acquire_lease(api, "/b\u00e4 r")
    held, lost = "/b%C3%A4%20r=1", "/b%C3%A4%20r=9"
    big = b"x" * 100_000
    upload = {"Upload-Length": "0"}
    for method, target, body in (
        ("PUT", "files/a", b"1"),
        ("PUT", "files/big", big),
        ("PUT", "dirs/d", None),
        ("PATCH", "files/a", {"metadata": {"a": "b"}}),
        ("POST", "rename", {"from": "/a", "to": "/b"}),
        ("POST", "copy", {"from": "/b", "to": "/a"}),
        ("DELETE", "files/a", None),
        ("POST", "undelete", {"from": "/a"}),
        ("POST", "forget", {"path": "/a", "revisions": [1]}),
        ("POST", "snapshots", {"name": "s"}),
        ("PATCH", "cluster/settings", {"history_versions": 3}),
        ("POST", "uploads?path=/u", None),
    ):
        more = upload if target.startswith("uploads") else {}
        status, problem = await api(method, target, body, **{"Raftfs-Lease": lost}, **more)
        assert (status, problem["code"], problem["outcome"]) == (412, "lease_lost", "not_applied"), target
        status, response = await api(method, target, body, **{"Raftfs-Lease": held}, **more)
        assert status in (200, 201, 204), response


async def test_upload_is_fenced_by_the_lease_it_was_created_under(api: ApiDriver) -> None:
    """This holds even if the request that completes the upload names no lease."""
    await acquire_lease(api)
    created = await api.send("POST", "/v1/uploads?path=/u", Upload_Length="3", Raftfs_Lease="job=1")
    assert created.status == 201
    await api("DELETE", "leases/job")
    headers = {"Upload-Offset": "0", "Content-Type": "application/offset+octet-stream"}
    response = await api.send("PATCH", created.headers["Location"], b"abc", **headers)
    assert (response.status, response.problem["code"]) == (412, "lease_lost")
    assert (await api("GET", "files/u"))[0] == 404


async def test_malformed_lease_header_is_rejected(api: ApiDriver) -> None:
    for header in ("job", "=1", "job=x", "job=", "../a=1"):
        status, problem = await api("PUT", "files/a", b"1", **{"Raftfs-Lease": header})
        assert (status, problem["code"]) == (400, "invalid_request"), header


async def test_cluster_administration_rejects_a_lease_header(api: ApiDriver) -> None:
    """These routes bypass the state machine, which is what checks leases."""
    await acquire_lease(api)
    status, problem = await api("POST", "cluster/leader", {}, **{"Raftfs-Lease": "job=1"})
    assert (status, problem["code"]) == (400, "invalid_request")


async def ask(api: ApiDriver, waiter: str, query: str = "") -> dict[str, Any]:
    status, turn = await api("POST", f"waiters/job?waiter={waiter}&{query}")
    assert status == 200, turn
    return dict(turn)


@pytest.fixture
def service(cluster: InProcessCluster) -> Service:
    return cluster.nodes["n1"].service


@pytest.fixture
def patient(service: Service) -> None:
    """Rules out that a held request ends, or a waiter is skipped, because time has passed."""
    service.lease_queues = LeaseQueues(service.context, service.proposer, hold_s=3600, silence_s=3600)


async def hold(api: ApiDriver, waiter: str) -> asyncio.Task[Any]:
    task = asyncio.create_task(api("POST", f"waiters/job?waiter={waiter}&wait=3600", Raftfs_Timeout="3600"))
    await asyncio.sleep(0.05)
    assert not task.done()
    return task


async def is_due(held: asyncio.Task[Any]) -> bool:
    _, turn = await asyncio.wait_for(held, 60)
    return bool(turn["is_due"])


@pytest.mark.usefixtures("patient")
async def test_release_expiry_and_leaving_each_wake_only_the_next_waiter(api: ApiDriver) -> None:
    await acquire_lease(api)
    first, second, third = [await hold(api, waiter) for waiter in "abc"]
    await api("DELETE", "leases/job")
    assert await is_due(first)
    assert "has waited longer" in (await ask(api, "late"))["detail"]
    token = (await acquire_lease(api))["token"]
    assert "me holds the lease" in (await ask(api, "late"))["detail"]
    assert not second.done()

    await api("PATCH", "leases/job", {"token": token, "ttl_s": 0.1})
    assert await is_due(second)
    assert not third.done()
    assert (await api("DELETE", "waiters/job?waiter=b"))[0] == 204
    assert await is_due(third)


@pytest.mark.usefixtures("patient")
async def test_ticket_restores_a_place_and_a_delayed_request_does_not(api: ApiDriver) -> None:
    await acquire_lease(api)
    await api("DELETE", "waiters/job?waiter=left")
    await ask(api, "left", "ticket=1")
    await ask(api, "future", f"ticket={2**50}")
    ticket = (await ask(api, "new"))["ticket"]
    await ask(api, "old", f"ticket={ticket - 60_000}")
    await api("DELETE", "leases/job")
    assert [(await ask(api, waiter))["is_due"] for waiter in ("new", "future", "old")] == [False, False, True]
    await api("DELETE", "waiters/job?waiter=old")
    assert [(await ask(api, waiter))["is_due"] for waiter in ("new", "future")] == [False, True]


@pytest.mark.usefixtures("patient")
async def test_uncontended_acquisition_overtakes_nobody_and_can_be_retried(api: ApiDriver, service: Service) -> None:
    async def acquire(key: str) -> Any:
        body = {"name": "/job", "holder": "me", "ttl_s": 3600, "if_no_waiters": True}
        return (await api("POST", "leases", body, Idempotency_Key=key))[1]

    token = (await acquire("first"))["token"]
    # As at a new leader, which knows the first attempt only from the log.
    service.lease_queues = LeaseQueues(service.context, service.proposer, silence_s=3600)
    await ask(api, "waiting")
    assert (await acquire("first"))["token"] == token
    assert "me holds the lease" in (await acquire("second"))["detail"]
    await api("DELETE", "leases/job")
    assert "has waited longer" in (await acquire("third"))["detail"]
    await api("DELETE", "waiters/job?waiter=waiting")
    assert (await acquire("fourth"))["token"] > token


async def test_silent_waiter_is_skipped(api: ApiDriver, service: Service) -> None:
    service.lease_queues = LeaseQueues(service.context, service.proposer, hold_s=3600, silence_s=0.2)
    assert (await ask(api, "dead"))["is_due"]
    assert await is_due(asyncio.create_task(api("POST", "waiters/job?waiter=b&wait=3600", Raftfs_Timeout="3600")))
    assert await api("GET", "leases") == (200, {"leases": []})


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize(("leases", "held_max"), [(1, LEASE_HELD_WAITERS_MAX), (10, limits.LEASE_HELD_REQUESTS_MAX)])
async def test_requests_beyond_a_limit_are_not_held(api: ApiDriver, leases: int, held_max: int) -> None:
    for number in range(leases):
        await acquire_lease(api, str(number))
    targets = [f"waiters/{number % leases}?waiter={number}" for number in range(held_max + 1)]
    requests = [asyncio.create_task(api("POST", f"{target}&wait=3600", Raftfs_Timeout="3600")) for target in targets]
    (done,), held = await asyncio.wait(requests, timeout=60, return_when=asyncio.FIRST_COMPLETED)
    assert "me holds the lease" in done.result()[1]["detail"]
    for target in targets:
        await api("DELETE", target)
    await asyncio.gather(*held)


@pytest.mark.parametrize("query", ["", "waiter=", f"waiter={'a' * 256}", "waiter=a&wait=-1", "waiter=a&ticket=x"])
async def test_invalid_wait_is_rejected(api: ApiDriver, query: str) -> None:
    status, problem = await api("POST", f"waiters/job?{query}")
    assert (status, problem["code"]) == (400, "invalid_request")
