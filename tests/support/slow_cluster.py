"""Real nodes, a frontend and the client library, on a ``SlowNetwork``."""

import asyncio
from collections.abc import AsyncIterator, Awaitable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftfs import AsyncClient, Node, NodeConfig
from raftfs.config import FrontendConfig
from raftfs.server.frontend.app import Frontend
from tests.support.ports import free_address
from tests.support.slow_network import SlowNetwork


@dataclass
class SlowNetworkCluster:
    network: SlowNetwork
    nodes: dict[str, Node]
    stops: dict[str, AsyncExitStack]
    frontend: str
    client: AsyncClient

    @property
    def leader(self) -> str:
        return next(name for name, node in self.nodes.items() if node.service.cluster.is_leader)

    @property
    def followers(self) -> list[str]:
        return [name for name in self.nodes if name != self.leader]

    async def stop(self, name: str) -> None:
        await self.stops[name].aclose()
        del self.nodes[name]

    async def run_with_stable_leader[T](self, work: Awaitable[T]) -> T:
        """Await ``work``, and assert that the leader did not change and reached all members most of the time."""
        cluster, task, samples = self.nodes[self.leader].service.cluster, asyncio.ensure_future(work), list[bool]()
        term = (await cluster.status()).term
        while not (await asyncio.wait([task], timeout=0.5))[0]:
            samples.append(all(member.reachable for member in (await cluster.status()).members))
        result = task.result()
        assert (await cluster.status()).term == term
        assert samples.count(False) <= len(samples) / 4
        return result


@asynccontextmanager
async def slow_network_cluster(
    directory: Path, size: int = 3, *, cannot_dial: str = "", **options: Any
) -> AsyncIterator[SlowNetworkCluster]:
    names = [f"n{number + 1}" for number in range(size)]
    listen, urls = {name: free_address() for name in names}, {name: f"http://{free_address()}" for name in names}
    async with SlowNetwork(listen) as network, AsyncExitStack() as stack:
        network.cannot_dial.add(cannot_dial)
        members = [{"id": name, "peer": network.addresses[name], "url": urls[name]} for name in names]
        nodes, stops = {}, {name: await stack.enter_async_context(AsyncExitStack()) for name in names}
        for name in names:
            config = NodeConfig(
                id=name,
                cluster_id="c",
                data_dir=directory / name,
                members=members,
                peer_listen=listen[name],
                reserve_bytes=0,
                **options,
            )
            nodes[name] = await stops[name].enter_async_context(Node(config))
        frontend = await stack.enter_async_context(
            Frontend(FrontendConfig(listen=free_address(), nodes=[*urls.values()]))
        )
        client = await stack.enter_async_context(AsyncClient(frontend.url))
        await client.write("/first", b"", timeout=120)
        yield SlowNetworkCluster(network, nodes, stops, frontend.url, client)
