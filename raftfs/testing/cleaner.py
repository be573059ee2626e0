"""Empties the store of a running ``LocalCluster`` between two tests, in much less time than a reset takes.

It deletes what tests commonly leave, and then compares the cluster's state with that of a new one. Whatever it cannot
delete, or does not know how to, shows as a difference, and the caller resets the cluster instead.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Iterable
from typing import Any, Final, NamedTuple

from raftfs import limits
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.request import Request
from raftfs.client.options import create_client_ignoring_env
from raftfs.common import paths
from raftfs.errors import RaftfsError
from raftfs.models import Entry
from raftfs.models.configuration import SECTIONS, ConfigurationPage
from raftfs.testing.cluster import LocalCluster

_EMPTYING_S_MAX: Final = 5.0  # after this time, a reset is faster


class _Settings(NamedTuple):
    """The state of a cluster besides its files, leases and uploads. A reset always leads to the same."""

    configuration: dict[str, Any]  # as exported for a backup
    other: dict[str, object]


class StoreCleaner:
    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._thread = EventLoopThread()
        self._client: GatewayClient | None = None
        self._when_empty: _Settings | None = None

    def close(self) -> None:
        self._disconnect()
        self._thread.stop()

    def _disconnect(self) -> None:
        if self._client is not None:
            self._thread.run(self._client.close())
            self._client = None

    def record_as_empty(self) -> None:
        """Record the state of the cluster, which must be new."""
        self._disconnect()
        with self._cluster.client(self._cluster.url_of(self._cluster.leader())) as client:
            self._client = create_client_ignoring_env(GatewayClient, client.options)
        try:
            self._when_empty = self._thread.run(self._read_settings(self._client))
        except RaftfsError:  # an old data format cannot export its configuration
            self._when_empty = None

    def try_to_empty(self) -> bool:
        """Return True if all servers are running, and the cluster is in the recorded state again."""
        if self._client is None or self._when_empty is None:
            return False
        processes = [self._cluster.process(name) for name in self._cluster.servers]
        if any(process is None or process.stopped for process in processes):
            return False
        try:
            return self._thread.run(asyncio.wait_for(self._empty(self._client, self._when_empty), _EMPTYING_S_MAX))
        except RaftfsError, TimeoutError:  # for example, a version is locked
            return False

    async def _empty(self, client: GatewayClient, empty: _Settings) -> bool:
        # Each request counts here, so a test that only wrote files costs one round of reads and one commit.
        settings, listing, leases, uploads = await _gather(
            [
                self._read_settings(client),
                client.list_page(paths.ROOT, limit=limits.PAGE_ENTRIES_MAX),
                client.leases.list(),
                client.list_uploads_page(paths.ROOT),
            ]
        )
        if settings.other != empty.other or listing.next is not None or uploads.next is not None:
            return False
        configuration = settings.configuration
        if configuration.get("links") or configuration.get("public_shares"):
            await _delete_shares(client)  # first, because removing a bucket ends its shares too
        deletions: list[Awaitable[object]] = [_remove_entries(client, listing.entries)]
        deletions += [client.leases.release(lease.name) for lease in leases]  # which ends their locks
        deletions += [client.delete_upload(upload.name) for upload in uploads.uploads]
        deletions += [client.snapshots.delete(snapshot["name"]) for snapshot in configuration.get("snapshots", ())]
        if any(quota["path"] == paths.ROOT for quota in configuration.get("quotas", ())):
            deletions.append(client.admin.quotas.set(paths.ROOT))  # the others end with their directories
        await _gather(deletions)
        if configuration == empty.configuration:
            return True

        # A policy outlives its directory. The next bucket at its path would inherit it, and the versions that it keeps.
        for policy in configuration.get("history_policies", ()):
            await _delete_versions(client, policy["path"])
            await client.admin.history_policies.set(policy["path"], None)
        remaining, usage = await _gather([_read_configuration(client), client.admin.quotas.show()])
        return remaining == empty.configuration and not usage.kept_files

    async def _read_settings(self, client: GatewayClient) -> _Settings:
        configuration, root, status = await _gather(
            [_read_configuration(client), client.stat(paths.ROOT), client.admin.cluster.status()]
        )
        other = {
            "root": (root.metadata, root.public),
            "servers": self._cluster.servers,
            "members": [(member.id, member.url, member.leaving) for member in status.members],
            "has witness": status.witness is not None,
        }
        return _Settings(configuration, other)


async def _read_configuration(client: GatewayClient) -> dict[str, Any]:
    request = Request("GET", "/v1/configuration", query={"sections": ",".join(SECTIONS)})
    page = await client._fetch_json(request, ConfigurationPage)
    configuration = page.configuration
    configuration.pop("counters", None)  # they only rise
    # The cluster's own S3 key has new times after each use and each reset.
    configuration["tokens"] = [(token["name"], token["grants"]) for token in configuration.get("tokens", ())]
    configuration["next page"] = page.next
    return configuration


async def _remove_entries(client: GatewayClient, entries: list[Entry]) -> None:
    for start in range(0, len(entries), limits.TRANSACTION_OPERATIONS_MAX):
        async with client.transaction() as tx:
            for entry in entries[start : start + limits.TRANSACTION_OPERATIONS_MAX]:
                tx.remove(entry.path, recursive=True)


async def _delete_shares(client: GatewayClient) -> None:
    await _gather(client.shares.delete(share.name) for share in await client.shares.list())


async def _delete_versions(client: GatewayClient, directory: str) -> None:
    """Permanently delete the versions and delete markers of all files that have been in the bucket of a directory."""
    prefix = directory.split("/")[1]  # a prefix selects only among the names in the listed directory
    revisions = defaultdict[str, list[int]](list)
    page = await client.list_versions_page(paths.ROOT, prefix=prefix)
    while True:
        for version in page.versions:
            if version.type == "file":
                revisions[version.path].append(version.revision)
        for removal in page.removals:
            revisions[removal.path].append(removal.revision)
        if page.after is None:
            break
        page = await client.list_versions_page(paths.ROOT, prefix=prefix, after=page.after, before=page.next)
    await _gather(client.history.delete(path, found) for path, found in revisions.items())


async def _gather(calls: Iterable[Awaitable[Any]]) -> list[Any]:
    """Run calls concurrently. Raise an error only after all have ended, so that none continues into the next test."""
    results = await asyncio.gather(*calls, return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException):
            raise result
    return results
