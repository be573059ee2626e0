"""A set of ``python -m bench``: reads at a node that has only some of the chunks, over links of 1 GbE.

Five nodes run in network namespaces of their own. Each of their links is throttled in both directions, and so the
client gets at most 1 GbE from a node, too. One node holds all chunks, another one three of five.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Final

from bench import large_file
from bench.figures import Figure
from bench.machine import MB, MIB
from bench.turns import connect
from raftfs.fault_injection.nemesis.machine import CannotRun, ResourceNaming, RunIdReservation, clean_up, run_cmd
from raftfs.fault_injection.nemesis.network import HUB, NamespaceNetwork
from raftfs.testing.processes import raftfs_environment

_TOOL: Final = ResourceNaming(Path("/run/raftfs-bench"), "rfb")
_NODES: Final = ("n1", "n2", "n3", "n4", "n5")
_ALL, _SOME = "n1", "n5"
_COPIES: Final = 3
_RANGE_BYTES: Final = 4096
_START_S_MAX: Final = 60.0
_LINK: Final = ("root", "tbf", "rate", "1gbit", "burst", "256kb", "latency", "20ms")


def elsewhere(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """Reads when two chunks of five are on other members only."""
    gets: dict[str, list[float]] = {_ALL: [], _SOME: []}
    ranges: dict[str, list[float]] = {_ALL: [], _SOME: []}
    digest = large_file.make(dir / "source", options.mib)
    with ExitStack() as stack:
        urls = stack.enter_context(_cluster(dir))
        large_file.put(_leader(urls[_ALL]) or urls[_ALL], dir / "source")
        for _ in range(options.rounds):
            for node in (_ALL, _SOME):
                gets[node].append(options.mib * MIB / MB / large_file.get(urls[node], digest))
                ranges[node].append(_ranges_per_s(urls[node], options.mib * MIB, options.seconds))
    yield Figure(f"get of {options.mib} MiB over 1 GbE, two chunks of five elsewhere", "MB/s", gets[_SOME],
                 "all chunks at the node", gets[_ALL], wanted=0.9)  # fmt: skip
    yield Figure("random ranges of 4 KiB over 1 GbE, one after the other, two chunks of five elsewhere", "/s",
                 ranges[_SOME], "all chunks at the node", ranges[_ALL], wanted=0.5)  # fmt: skip


def _ranges_per_s(url: str, size: int, seconds: float) -> float:
    count, begun = 0, time.perf_counter()
    with closing(connect(url)) as connection:
        while (elapsed_s := time.perf_counter() - begun) < seconds:
            start = random.randrange(size - _RANGE_BYTES)
            connection.request("GET", "/v1/files/large", headers={"Range": f"bytes={start}-{start + _RANGE_BYTES - 1}"})
            answer = connection.getresponse()
            if answer.status != 206 or len(answer.read()) != _RANGE_BYTES:
                raise RuntimeError(f"a range was answered {answer.status}")
            count += 1
    return count / elapsed_s


@contextmanager
def _cluster(dir: Path) -> Iterator[dict[str, str]]:
    """Run the nodes, and this thread in their network. Yields their URLs."""
    claim = RunIdReservation(_TOOL)
    network = NamespaceNetwork(claim.run_id, _NODES, _TOOL)
    urls = {name: f"http://{network.addresses[name]}:7400" for name in _NODES}
    running = list[subprocess.Popen[bytes]]()
    try:
        network.up()
        for name in _NODES:
            run_cmd(*network.netns_exec_prefix(name), "tc", "qdisc", "add", "dev", "eth0", *_LINK)
            run_cmd(*network.netns_exec_prefix(HUB), "tc", "qdisc", "add", "dev", f"to-{name}", *_LINK)
        for name in _NODES:
            config = dir / f"{name}.toml"
            config.write_text(_config(name, dir / name, network.addresses))
            command = [*network.netns_exec_prefix(name), sys.executable, "-m", "bench.elsewhere", str(config)]
            running.append(subprocess.Popen(command, env=raftfs_environment()))
        with network.enter_hub_namespace():
            ends_s = time.monotonic() + _START_S_MAX
            while _leader(urls[_ALL]) is None or not (dir / "placed").exists():
                if time.monotonic() > ends_s:
                    raise CannotRun("the nodes have elected no leader")
                time.sleep(0.1)
            yield urls
    finally:
        for process in running:
            process.terminate()
        for process in running:
            process.wait()
        clean_up(claim.run_id, _TOOL)
        claim.release()


def _leader(url: str) -> str | None:
    """Return the URL of the leader that this node knows."""
    try:
        with closing(connect(url)) as connection:
            connection.request("GET", "/v1/cluster")
            leader = json.load(connection.getresponse()).get("leader")
            return None if leader is None else str(leader["url"])
    except OSError:
        return None


def _config(name: str, data_dir: Path, addresses: dict[str, str]) -> str:
    lines = [f'id = "{name}"', 'cluster_id = "bench"', f'data_dir = "{data_dir}"', "insecure = true"]
    for one in _NODES:
        lines += ["[[members]]", f'id = "{one}"', f'peer = "{addresses[one]}:7401"']
        lines += [f'url = "http://{addresses[one]}:7400"']
    return "\n".join(lines) + "\n"


def _holders(slot: int) -> list[str]:
    """Return who holds a slot: ``_ALL`` every one, ``_SOME`` three of five."""
    others = [name for name in _NODES if name not in (_ALL, _SOME)]
    turn = slot % len(others)
    return [_ALL, *([_SOME] if slot % 5 < 3 else []), *others[turn:], *others[:turn]][:_COPIES]


async def _run(config: Path) -> None:
    """Run a node. When it leads a cluster without a table, it sets one."""
    from raftfs.config import NodeConfig
    from raftfs.errors import RaftfsError
    from raftfs.server.node import Node
    from raftfs.server.state import SetPlacement

    async with Node(NodeConfig.load(config)) as node:
        # on a busy machine, others would take the place of members that are only slow
        node.service.replicas.pusher.health.silence_timeout_s = _START_S_MAX
        while not (config.parent / "placed").exists():
            await asyncio.sleep(0.1)
            if node.service.cluster.is_leader:
                try:
                    await node.service.proposer.propose(
                        SetPlacement(0, _COPIES, [_holders(slot) for slot in range(256)])
                    )
                    (config.parent / "placed").touch()
                except RaftfsError as error:
                    print(f"no table yet: {error.detail}", file=sys.stderr)
        await node.wait()


if __name__ == "__main__":
    os.environ.pop("RAFTFS_TOKEN", None)
    asyncio.run(_run(Path(sys.argv[1])))
