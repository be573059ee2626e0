"""Real in-process nodes whose data directories can be restored and corrupted, and a ledger of acknowledged writes."""

import asyncio
import io
import random
import shutil
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp

from raftfs.config import NodeConfig, RaftTimes
from raftfs.errors import ConfigError, CorruptData
from raftfs.server.node import Node

NAMES = ("n1", "n2", "n3")
CONVERGE_S_MAX = 60.0
NO_RESPONSE = 0
"""A pseudo status: there was no response, or it was detectably truncated."""

_TIMES = RaftTimes(heartbeat_ms=20, election_timeout_ms_min=150, election_timeout_ms_max=300)
_SETTINGS: dict[str, Any] = {
    "journal_segment_bytes": 48 * 1024,
    "journal_segments_kept": 3,
    "reserve_bytes": 0,  # the reserve file holds no data that could be corrupted
    "backfill_period_s": 0.2,
    "request_deadline_s": 10.0,
}


class NodeStopped(Exception):
    """The node failed to start or stopped itself. The argument is its error message."""


@dataclass
class Ledger:
    """The writes of a test. ``acknowledged``: path → last acknowledged bytes. ``attempted``: path → all bytes sent."""

    acknowledged: dict[str, bytes] = field(default_factory=dict)
    attempted: dict[str, list[bytes]] = field(default_factory=dict)

    def possible_contents(self, path: str) -> list[bytes]:
        """Return the valid contents of a path: the last acknowledged write, and later writes of unknown outcome."""
        sent = self.attempted[path]
        return sent[len(sent) - 1 - sent[::-1].index(self.acknowledged[path]) :]

    def copy(self) -> Ledger:
        return Ledger(dict(self.acknowledged), {path: list(sent) for path, sent in self.attempted.items()})


class NodeGroup:
    """Up to three in-process nodes. ``urls`` lists the running ones."""

    def __init__(self, directory: Path, port: int, node: type[Node] = Node) -> None:
        self.directory, self._node = directory, node
        ports = [
            *range(port + 11, port + 14),
            *range(port + 1, port + 4),
        ]  # fixed ports, because the members' addresses are stored in their logs
        self._members = [
            {"id": name, "peer": f"127.0.0.1:{ports[i]}", "url": f"http://127.0.0.1:{ports[i + len(NAMES)]}"}
            for i, name in enumerate(NAMES)
        ]
        self._running: dict[str, AsyncExitStack] = {}
        self._nodes: dict[str, Node] = {}
        self.http: aiohttp.ClientSession

    def data_dir(self, name: str) -> Path:
        return self.directory / name

    @property
    def urls(self) -> dict[str, str]:
        return {member["id"]: member["url"] for member in self._members if member["id"] in self._running}

    async def start(self, name: str) -> None:
        """Start a node, or raise NodeStopped."""
        config = NodeConfig(
            id=name,
            cluster_id="damaged",
            data_dir=self.data_dir(name),
            members=self._members,
            times=_TIMES,
            **_SETTINGS,
        )  # type: ignore[arg-type]
        stack = AsyncExitStack()
        try:
            self._nodes[name] = await stack.enter_async_context(self._node(config))
        except (CorruptData, ConfigError) as error:
            raise NodeStopped(error.detail) from error
        self._running[name] = stack

    async def stop(self, *names: str) -> None:
        for name in names:
            stack = self._running.pop(name, None)
            if stack is not None:
                del self._nodes[name]
                await stack.aclose()

    def running_node(self, name: str) -> Node:
        return self._nodes[name]

    def stop_reason(self, name: str) -> str | None:
        """Return the error with which a started node stopped itself, or None."""
        life = self._nodes[name]._supervisor
        return str(life.result()) if life.done() and not life.cancelled() else None

    async def put(self, name: str, path: str, data: bytes, ledger: Ledger, key: str) -> bool:
        """Write a file, and return True if the write was acknowledged."""
        ledger.attempted.setdefault(path, []).append(data)
        try:
            async with self.http.put(
                f"{self.urls[name]}/v1/files{path}?parents=true",
                data=io.BytesIO(data),
                headers={"Idempotency-Key": key},
            ) as answer:
                await answer.read()
                assert answer.status in (200, 201, 503, 504), (answer.status, await answer.text())
                if answer.status in (200, 201):
                    ledger.acknowledged[path] = data
                return answer.status in (200, 201)
        except aiohttp.ClientError, TimeoutError:
            return False

    async def get(self, name: str, path: str, consistency: str) -> bytes | int:
        """Return the file's bytes, or the status of the error response."""
        url = f"{self.urls[name]}/v1/files{path}?consistency={consistency}"
        try:
            async with self.http.get(url) as answer:
                data = await answer.read()
                return data if answer.status == 200 else answer.status
        except aiohttp.ClientConnectionError, aiohttp.ClientPayloadError:
            return NO_RESPONSE

    async def status(self, name: str) -> dict[str, Any]:
        """Return the cluster status as one node sees it; empty while the node restarts from a state snapshot."""
        try:
            async with self.http.get(f"{self.urls[name]}/v1/cluster") as answer:
                found: dict[str, Any] = await answer.json()
                return found
        except aiohttp.ClientConnectionError:
            return {}

    async def wait_converged(self, *names: str, third_is_down: bool = False) -> None:
        """Wait until these nodes have the same applied index and all chunks, and assert that their states are equal.
        Raise NodeStopped if one stops, or if ``third_is_down`` and one waits for a state snapshot that perhaps only the
        third can provide. Raise AssertionError on timeout."""
        seen: dict[str, Any] = {}
        try:
            async with asyncio.timeout(CONVERGE_S_MAX):
                while True:
                    for name in names:
                        if (why := self.stop_reason(name)) is not None:
                            raise NodeStopped(why)
                    seen = {name: await self.status(name) for name in names}
                    if self._have_converged(names, seen):
                        return
                    await asyncio.sleep(0.03)
        except TimeoutError:
            members = [member for view in seen.values() for member in view.get("members", ())]
            for why in [member["rejoining"] for member in members if member.get("rejoining")]:
                if third_is_down:
                    raise NodeStopped(why) from None
            raise AssertionError(f"not level after {CONVERGE_S_MAX:g} s: {seen}") from None

    @staticmethod
    def _have_converged(names: tuple[str, ...], seen: dict[str, Any]) -> bool:
        if not all(seen.values()) or len({view["applied_index"] for view in seen.values()}) > 1:
            return False
        hashes = {name: view["state_hash"] for name, view in seen.items()}
        assert len(set(hashes.values())) == 1, f"the states differ: {hashes}"
        return all(
            member["missing_chunks"] == 0 and not member.get("rejoining")
            for name, view in seen.items()
            for member in view["members"]
            if member["id"] == name
        ) and all(view["quorum"] for view in seen.values())


@asynccontextmanager
async def node_group(directory: Path, port: int, node: type[Node] = Node) -> AsyncIterator[NodeGroup]:
    group = NodeGroup(directory, port, node)
    timeout = aiohttp.ClientTimeout(total=30)
    async with aiohttp.ClientSession(timeout=timeout) as group.http:
        try:
            yield group
        finally:
            await group.stop(*NAMES)


def restore_images(images: Path, group: NodeGroup, *names: str) -> None:
    for name in names:
        shutil.rmtree(group.data_dir(name), ignore_errors=True)
        shutil.copytree(images / name, group.data_dir(name))


async def write_small_files(
    group: NodeGroup, ledger: Ledger, rng: random.Random, *, writes: int, through: str, tag: str
) -> None:
    for number in range(writes):
        size = rng.choice((0, 10, 200, 200, 3000, 30_000))
        path = f"/d{number % 5}/f{rng.randrange(40)}"
        await group.put(through, path, f"{tag} {number} ".encode() + rng.randbytes(size), ledger, f"{tag}-{number}")


async def write_large_files(group: NodeGroup, ledger: Ledger, rng: random.Random, *, through: str) -> None:
    for number, size in enumerate((66_000, 5_000_000)):
        assert await group.put(through, f"/large/{number}", rng.randbytes(size), ledger, f"large-{number}")
