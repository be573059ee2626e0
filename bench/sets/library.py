"""The workloads of the S3 set through the Python library, with default settings and with TLS and tokens."""

from __future__ import annotations

import asyncio

from bench import servers, workloads
from bench.run import Run
from bench.stores import LibraryStore
from raftfs import AsyncClient
from raftfs.testing import LocalCluster


def measure(run: Run) -> None:
    with (
        LocalCluster(nodes=3, dir=run.directory / "plain") as plain,
        LocalCluster(nodes=3, dir=run.directory / "secure", tls=True, auth=True) as secure,
    ):
        asyncio.run(_compare(run, plain, secure))


async def _compare(run: Run, plain: LocalCluster, secure: LocalCluster) -> None:
    async with (
        AsyncClient(plain.url) as plain_client,
        AsyncClient(secure.url, ca=secure.ca, token=f"@{secure.token}") as secure_client,
    ):
        stores = {
            "default settings": LibraryStore(plain_client, servers.pids_of(plain)),
            "with TLS and tokens": LibraryStore(secure_client, servers.pids_of(secure)),
        }
        await workloads.compare(run, stores, workloads.all_workloads(run.options))
