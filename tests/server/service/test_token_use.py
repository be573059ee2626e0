"""Each token's last use: noted by any node, and recorded in batches by the leader."""

import pytest

from raftfs.errors import RaftfsError
from raftfs.server.service import Service
from raftfs.server.service.token_use import last_use_ms
from raftfs.server.state.access.token_use import load_token_uses
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import Grant, SetClock, TokenCreate, TokenRevoke
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.three_services import FakeCluster
from tests.system.security.token_requests import AUTH, ROOT, new_token, send


async def create(cluster: FakeCluster, name: str) -> int:
    await cluster.leader.proposer.propose(TokenCreate(name, [Grant("reader", "/")], name.encode().ljust(32)))
    return cluster.leader.reader.run_query(find_token, name=name).id


def use(node: Service, name: str) -> int:
    with node.access.acting_as(node.access.find_caller(name.encode().ljust(32))):
        return node.context.consensus.clocks.cached_time_ms()


async def last_uses(node: Service, tokens: list[int]) -> dict[int, int]:
    noted = await node.token_use.unrecorded_uses()
    return {token: used for token in tokens if (used := last_use_ms(node.reader, token, noted))}


async def test_uses_on_all_nodes_are_recorded_with_one_entry_and_survive_restarts(three: FakeCluster) -> None:
    ids = [await create(three, name) for name in ("a", "b", "unused")]
    index = three.machines["n1"].applied_index
    use(three.services["n3"], "a")
    three.clock.advance(5)
    expected = {ids[0]: use(three.services["n2"], "a"), ids[1]: use(three.leader, "b")}
    assert await last_uses(three.services["n3"], ids) == expected
    assert three.machines["n1"].applied_index == index
    for _ in range(2):
        for node in three.services.values():
            await node.token_use.run_round()
    assert three.machines["n1"].applied_index == index + 1
    for name in three.names:
        await three.restart(name)
    assert await last_uses(three.services["n2"], ids) == expected


async def test_uses_are_kept_until_they_can_be_recorded(three: FakeCluster) -> None:
    token = await create(three, "a")
    used_ms = use(three.leader, "a")
    three.network.down |= {"n2", "n3"}
    with pytest.raises(RaftfsError):
        await three.leader.token_use.run_round()
    assert await last_uses(three.leader, [token]) == {token: used_ms}
    three.network.down.clear()
    await three.leader.token_use.run_round()
    assert three.leader.reader.run_query(load_token_uses, [token]) == {token: used_ms}


async def test_a_new_token_does_not_inherit_the_use_of_its_name(three: FakeCluster) -> None:
    await create(three, "a")
    use(three.leader, "a")
    await three.leader.proposer.propose(TokenRevoke("a"))
    assert await last_uses(three.leader, [await create(three, "a")]) == {}
    assert three.leader.access.token_uses == {}


async def test_a_use_is_not_left_in_the_future_when_the_clock_is_set_back(three: FakeCluster) -> None:
    token = await create(three, "a")
    used_ms = use(three.leader, "a")
    await three.leader.token_use.run_round()
    await three.leader.proposer.propose(SetClock(used_ms - 1000))
    assert three.leader.reader.run_query(load_token_uses, [token]) == {token: used_ms - 1000}


async def test_the_token_list_shows_reads_and_writes_on_any_node(tmp_path) -> None:
    async with InProcessCluster(tmp_path, auth=AUTH) as cluster:
        leader, follower, other = cluster.urls
        tokens = {name: await new_token(leader, name, "writer:/") for name in ("get", "list", "put", "unused")}
        await send(leader, "PUT", "/v1/files/f", tokens["put"], b"x")
        await send(follower, "GET", "/v1/files/f", tokens["get"])
        await send(follower, "GET", "/v1/dirs/", tokens["list"])
        listed = (await send(other, "GET", "/v1/tokens", ROOT)).json["tokens"]
        assert [one["name"] for one in listed if one["last_used_ms"]] == ["get", "list", "put"]
