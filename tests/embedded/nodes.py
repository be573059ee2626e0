"""Configurations of embedded nodes, and applications that run them."""

import os
import signal
import subprocess
import sys
import textwrap
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from subprocess import PIPE

from raftfs import Node, NodeConfig
from raftfs.common.net.addresses import split_address
from raftfs.config import MemberConfig
from raftfs.errors import ConfigError
from raftfs.server.data_directory import lock
from raftfs.testing.ports import free_ports, is_port_free
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.system.security.token_requests import AUTH
from tests.system.tls.invalid_certificates import valid_certificate

WAIT_S = 120
PRELUDE = """
import asyncio, ctypes, logging, os, signal, sys, time
import raftfs
config = raftfs.NodeConfig.model_validate_json(sys.argv[1])
"""


def configure(folder: Path, count: int = 1, *, is_secured: bool = False) -> list[NodeConfig]:
    ports = free_ports(2 * count)
    scheme = "https" if is_secured else "http"
    members = [
        MemberConfig(id=f"n{n}", url=f"{scheme}://127.0.0.1:{ports.pop()}", peer=f"127.0.0.1:{ports.pop()}")
        for n in range(1, count + 1)
    ]
    configs = []
    for member in members:
        keys = {"cluster_id": "app", "members": members, "reserve_bytes": SMALL_RESERVE_BYTES}
        if is_secured:
            files = valid_certificate(folder / "ca", member.id).model_dump()
            keys |= {"peer_tls": files, "client_tls": files, "auth": AUTH}
        configs.append(NodeConfig(id=member.id, data_dir=folder / member.id, **keys))
    return configs


@asynccontextmanager
async def run_ready(configs: list[NodeConfig]) -> AsyncIterator[list[Node]]:
    async with AsyncExitStack() as stack:
        nodes = [await stack.enter_async_context(Node(config)) for config in configs]
        for node in nodes:
            await node.wait_ready(WAIT_S)
        yield nodes


async def form_cluster(folder: Path, count: int) -> list[NodeConfig]:
    """Return the configurations of a stopped cluster that has the file /a."""
    configs = configure(folder, count)
    async with run_ready(configs) as nodes, nodes[0].client() as fs:
        await fs.write("/a", b"a", ack="all")
    return configs


def is_released(config: NodeConfig) -> bool:
    """Return True if no process holds the node's lock or ports."""
    try:
        os.close(lock(config.data_dir))
    except ConfigError:
        return False
    return all(is_port_free(split_address(address)[1]) for address in (config.client_address, config.peer_address))


def child_pids(pid: int) -> set[int]:
    found = set()
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(FileNotFoundError, ProcessLookupError):  # the thread has ended
            found.update(map(int, file.read_text().split()))
    return found


@contextmanager
def application(config: NodeConfig, source: str, first: str = "") -> Iterator[subprocess.Popen[str]]:
    """Run a program in which ``config`` is defined. At the end, kill it and its forks."""
    program = first + PRELUDE + textwrap.dedent(source)
    command = [
        sys.executable,
        "-u",
        "-W",
        "always::ResourceWarning",
        "-c",
        program,
        config.model_dump_json(exclude_unset=True),
    ]
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True, process_group=0) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def expect(process: subprocess.Popen[str], line: str) -> None:
    assert (process.stdout.readline() or process.stderr.read()) == f"{line}\n"
