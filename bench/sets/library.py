"""The workloads of the S3 set through the Python library, and its start-up, without and with TLS and tokens."""

import asyncio
from typing import Final

from bench import servers, startup, workloads
from bench.run import Run
from bench.stores import LibraryStore
from raftfs import AsyncClient
from raftfs.testing import LocalCluster

_PLAIN: Final = "default settings"
_SECURE: Final = "with TLS and tokens"


def measure(run: Run) -> None:
    with (
        LocalCluster(nodes=3, dir=run.directory / "plain") as plain,
        LocalCluster(nodes=3, dir=run.directory / "secure", tls=True, auth=True) as secure,
    ):
        asyncio.run(_compare(run, plain, secure))
    # These clusters are separate, because an S3 gateway would add to the servers' CPU time in the other rows.
    with LocalCluster(nodes=1, dir=run.directory / "startup-plain", s3=True) as cluster:
        startup.measure(run, _PLAIN, cluster)
    with LocalCluster(nodes=1, dir=run.directory / "startup-secure", s3=True, tls=True, auth=True) as cluster:
        startup.measure(run, _SECURE, cluster)


async def _compare(run: Run, plain: LocalCluster, secure: LocalCluster) -> None:
    async with (
        AsyncClient(plain.url) as plain_client,
        AsyncClient(secure.url, ca=secure.ca, token=f"@{secure.token}") as secure_client,
    ):
        stores = {
            _PLAIN: LibraryStore(plain_client, servers.pids_of(plain)),
            _SECURE: LibraryStore(secure_client, servers.pids_of(secure)),
        }
        await workloads.compare(run, stores, workloads.all_workloads(run.options))
