"""Several nodes in one process, for tests of the API, the frontend and the client. HTTP servers, services, state
machines and chunk stores are real; the in-memory log of :mod:`tests.fault_injection.in_memory.fakes` replaces Raft."""

from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from types import TracebackType
from typing import Self

from raftfs.common.disk.space import Space
from raftfs.common.http import HttpServer
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import AuthConfig, MemberConfig, NodeConfig
from raftfs.server.api import NodeApp
from raftfs.server.chunks import ChunkStore
from raftfs.server.frontend import Forwarder, NodeDirectory
from raftfs.server.frontend.upstream import Upstream
from raftfs.server.service.cluster.membership import initial_configuration
from raftfs.server.service.context import SystemClock
from raftfs.server.service.service import Service
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.rules import RULES, Rules
from raftfs.testing.ports import free_ports
from tests.fault_injection.in_memory.fakes import FakeConsensus, FakeLog, FakeNetwork, FakeTransport, FakeVolume


class InProcessNode:
    """A node whose ``service`` is served over HTTP at ``url``. ``stop`` makes it unreachable immediately."""

    def __init__(self, config: NodeConfig, log: FakeLog, machine: StateMachine) -> None:
        self.id, self.url = config.id, config.me.url
        self.consensus = FakeConsensus(log, config.id, SystemClock())
        self._config, self._log, self._machine = config, log, machine
        self._stack, self.volume = AsyncExitStack(), FakeVolume()
        self.service: Service

    async def start(self) -> None:
        config, stack = self._config, AsyncExitStack()
        self.service = Service(
            config=config,
            consensus=self.consensus,
            transport=FakeTransport(self._log.network, config.id),
            chunks=ChunkStore(config.data_dir / "chunks", verify_once=config.verify == "once"),
            open_reader=lambda: Reader(config.data_dir / "state.db"),
            clock=SystemClock(),
            space=Space(config.data_dir, volume=self.volume),
            tokens_version=lambda: self._machine.tokens_version,
            wal_position=lambda salts, frames: self._machine.wal.position(salts, frames),
            buckets_version=lambda: self._machine.buckets_version,
            configuration_changed_at=lambda: self._machine.configuration_changed_at,
            is_under_object_lock=self._machine.is_under_object_lock,
        )
        stack.push_async_callback(self.service.stop)
        upstream = Upstream()
        stack.push_async_callback(upstream.close)
        directory = NodeDirectory(
            upstream, [m.url for m in config.members], me=self.url, local=lambda: self.service.cluster.leader_url
        )
        stack.push_async_callback(directory.close)
        forwarder = Forwarder(directory, upstream)
        app = self.app = NodeApp(self.service, forwarder, deadline_s=config.request_deadline_s, auth=config.auth)
        await stack.enter_async_context(HttpServer(app, config.client_address, grace_s=0.1, fast_path=app.fast_path))
        self._stack = stack
        self._log.network.down.discard(self.id)

    async def stop(self) -> None:
        self._log.network.down.add(self.id)
        await self._stack.aclose()


class InProcessCluster:
    """A cluster of in-process nodes, for use with ``async with``. ``version`` is the active data format. The first node
    is the leader until a test calls ``cluster.log.set_leader``."""

    def __init__(
        self,
        path: Path,
        *,
        nodes: int = 3,
        deadline_s: float = 5.0,
        auth: AuthConfig | None = None,
        verify: str = "always",
        cluster_id: str = "test",
        version: int = FORMAT_VERSION,
        backup_recipients: Sequence[str] = (),
        formats: Mapping[int, Rules] = RULES,
    ) -> None:
        ids, ports = [f"n{i + 1}" for i in range(nodes)], free_ports(2 * nodes)
        members = [
            MemberConfig(id=name, peer=f"127.0.0.1:{ports[nodes + i]}", url=f"http://127.0.0.1:{ports[i]}")
            for i, name in enumerate(ids)
        ]
        self.network, self._version = FakeNetwork(ids), version
        self._formats = formats
        self._machines: dict[str, StateMachine] = {}
        self.log = FakeLog(self.network, self._machines, ids[0], initial_configuration(members))
        self.nodes: dict[str, InProcessNode] = {}
        self._configs = [
            NodeConfig(
                id=name,
                cluster_id=cluster_id,
                data_dir=path / name,
                members=members,
                request_deadline_s=deadline_s,
                auth=auth,
                verify=verify,
                backup_recipients=list(backup_recipients),
            )
            for name in ids
        ]

    @property
    def urls(self) -> list[str]:
        return [node.url for node in self.nodes.values()]

    async def __aenter__(self) -> Self:
        for config in self._configs:
            config.data_dir.mkdir(parents=True, exist_ok=True)
            machine = StateMachine(config.data_dir / "state.db", version=self._version, formats=self._formats)
            self._machines[config.id] = machine
            self.nodes[config.id] = InProcessNode(config, self.log, machine)
        for node in self.nodes.values():
            await node.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for node in self.nodes.values():
            await node.stop()
        for machine in self._machines.values():
            machine.close()
