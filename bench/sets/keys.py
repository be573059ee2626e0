"""S3 gets with TLS and access control, signed by 1, 10 and 1,000 keys in turn: CPU time and connections."""

import itertools
import os
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import aiohttp
import uvloop

from bench import load, servers
from bench.results import Sample
from bench.run import Run, verify
from bench.signing import BUCKET, Signer
from raftfs import AsyncClient
from raftfs.testing import LocalCluster

_KEY_COUNTS: Final = {"1 key": 1, "10 keys": 10, "1,000 keys": 1000}
_WARM_UP_REQUESTS: Final = 100
_WARM_UP_S_MAX: Final = 120.0
_TARGET: Final = f"/{BUCKET}/object"


def measure(run: Run) -> None:
    with LocalCluster(nodes=3, dir=run.directory / "raftfs", s3=True, tls=True, auth=True) as cluster:
        uvloop.run(_measure(run, cluster, servers.raftfs_endpoint(cluster)))


async def _measure(run: Run, cluster: LocalCluster, endpoint: servers.Endpoint) -> None:
    content = os.urandom(4096)
    clients = run.options.clients
    seconds = run.options.seconds
    signers: list[Signer] = []
    connector = aiohttp.TCPConnector(limit=0, ssl=ssl.create_default_context(cafile=cluster.ca))

    async def create_key(number: int) -> None:
        secret = await fs.admin.tokens.create(f"key-{number}", [f"reader:/{BUCKET}"], s3=True)
        signers.append(Signer(urlsplit(endpoint.url).netloc, f"key-{number}", secret))

    async def get(signer: Signer) -> None:
        async with session.get(_TARGET, headers=signer.headers("GET", _TARGET)) as response:
            verify(await response.read() == content, f"wrong content, with the status {response.status}")

    async with (
        AsyncClient(cluster.url, ca=cluster.ca, token=f"@{cluster.token}") as fs,
        aiohttp.ClientSession(endpoint.url, connector=connector) as session,
    ):
        await fs.write(_TARGET, content)
        await load.measure(create_key, range(max(_KEY_COUNTS.values())), [], clients, _WARM_UP_S_MAX)
        # One at a time: the HTTP connections of a concurrent start would count for the first keys.
        await load.measure(get, signers[:1] * _WARM_UP_REQUESTS, [], 1, _WARM_UP_S_MAX)
        for _ in run.rounds():
            for column, count in _KEY_COUNTS.items():
                await load.measure(get, signers[:count], [], clients, _WARM_UP_S_MAX)
                sample = await load.measure(get, itertools.cycle(signers[:count]), endpoint.pids, clients, seconds)
                run.record("Get 4 KiB with TLS", "/s", column, sample)
                run.record("From the gateway to the cluster", "connections", column, Sample(_connections(cluster)))


def _connections(cluster: LocalCluster) -> int:
    """Return the number of the gateway's connections to the nodes and the frontend."""
    ports = {urlsplit(url).port for url in (cluster.url, *cluster.node_urls.values())}
    descriptors = set()
    for pid in servers.pids_of(cluster, ["s3"]):
        for link in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                descriptors.add(os.readlink(link))
    count = 0
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, _, remote, *_, inode = line.split()[:10]
        if int(remote.partition(":")[2], 16) in ports and f"socket:[{inode}]" in descriptors:
            count += 1
    return count
