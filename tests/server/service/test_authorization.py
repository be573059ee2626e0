"""Who a node takes the caller for, and what it does without one."""

import pytest

from raftfs.errors import Forbidden, Unauthorized
from raftfs.server.service import ReadOptions, authorization
from raftfs.server.service.caller import NODE, Caller, CallerScope, current_caller
from raftfs.server.service.repair.scrub import _APPEND_ENTRY_REQUEST
from raftfs.server.state.commands import Grant, TokenCreate, TokenRevoke
from tests.support.three_services import FakeCluster

READER = [Grant("reader", "/")]


async def test_nothing_is_read_or_written_without_a_caller(three: FakeCluster) -> None:
    await three.put("/f", b"old")
    with CallerScope(None):
        with pytest.raises(RuntimeError, match="no caller"):
            await three.put("/f", b"new")
        with pytest.raises(RuntimeError, match="no caller"):
            await three.read("n1", "/f")
    assert await three.read("n1", "/f") == b"old"


async def test_background_work_of_a_request_runs_as_the_node(three: FakeCluster) -> None:
    async def work() -> Caller:
        await three.put("/f", b"data")
        return current_caller()

    with CallerScope(Caller("reader", READER)):
        assert await three.leader.context.background.spawn(work(), "work") is NODE
    assert not NODE.touched


async def test_certificate_named_like_a_secret_token_is_rejected(three: FakeCluster) -> None:
    await three.leader.proposer.propose(TokenCreate("secret", READER, bytes(32)))
    await three.leader.proposer.propose(TokenCreate("certified", READER))
    assert (await three.leader.access.authenticate(name="certified", timeout_s=30)).name == "certified"
    with pytest.raises(Unauthorized):
        await three.leader.access.authenticate(name="secret", timeout_s=30)


async def test_entry_that_a_peer_requests_is_proposed_as_the_node(three: FakeCluster) -> None:
    entries = len(three.log.entries)
    await three.network.deliver("n2", "n1", "scrub", _APPEND_ENTRY_REQUEST)
    assert len(three.log.entries) == entries + 1


async def test_lagging_node_rejects_a_revoked_token(three: FakeCluster) -> None:
    access = three.services["n2"].access
    await three.leader.proposer.propose(TokenCreate("secret", READER, bytes(32)))
    caller = await access.authenticate(digest=bytes(32), timeout_s=30)
    three.log.slow.add("n2")
    await three.leader.proposer.propose(TokenRevoke("secret"))
    with CallerScope(caller), pytest.raises(Unauthorized):
        await access.require_valid_caller(30)


async def test_only_current_members_are_valid_callers(three: FakeCluster) -> None:
    with CallerScope(Caller("member", READER, member="n2")):
        await three.leader.access.require_valid_caller(30)
    with CallerScope(Caller("member", READER, member="n4")), pytest.raises(Unauthorized):
        await three.leader.access.require_valid_caller(30)


async def test_get_permission_covers_only_the_current_version(three: FakeCluster) -> None:
    old, _ = await three.put("/f", b"old")
    new, _ = await three.put("/f", b"new")
    with CallerScope(Caller("limited", [Grant("get", "/")])):
        assert await three.read("n1", "/f", ReadOptions(revision=new.revision)) == b"new"
        with pytest.raises(Forbidden):
            await three.read("n1", "/f", ReadOptions(revision=old.revision))
        with pytest.raises(Forbidden):
            await three.put("/f", b"newer")


def test_uploads_and_their_leases_are_checked_without_naming_them() -> None:
    with CallerScope(Caller("mine", [Grant("writer", "/mine")])):
        for require in (authorization.require_upload_access, authorization.require_upload_lease_access):
            require("/mine/f")
            with pytest.raises(Forbidden) as rejection:
                require("/hidden/f")
            assert "hidden" not in rejection.value.detail


def test_ancestors_of_a_grant_are_visible_only_as_directories() -> None:
    with CallerScope(Caller("mine", [Grant("reader", "/home/mine")])):
        for is_past in (False, True):
            assert not authorization.require_stat_access("/home/mine/f", is_past=is_past)
            assert authorization.require_stat_access("/home", is_past=is_past)
            with pytest.raises(Forbidden):
                authorization.require_stat_access("/home/other", is_past=is_past)


def test_lookups_are_recorded_for_the_audit_log() -> None:
    caller = Caller("mine", [Grant("reader", "/home/mine")])
    with CallerScope(caller):
        authorization.require_stat_access("/home", is_past=False)
        authorization.require_stat_access("/home/mine/f", is_past=False)
    assert list(caller.touched) == ["/home", "/home/mine/f"]
