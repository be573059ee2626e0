"""Removes old versions from the history of a running cluster."""

import asyncio

from raftfs import AsyncClient, Client, LifecycleRule, errors
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.compatibility.formats import Since

NO_PERIODIC_PRUNING = {"collect_period_s": 3600}


def is_pruned(fs: Client, revision: StoreRevision) -> bool:
    try:
        fs.stat("/", revision=revision)
    except errors.Pruned:
        return True
    return False


async def prune_old_versions(fs: AsyncClient, *files: str) -> None:
    """Leave only the current version of each file, and of its siblings whose names begin with its name. A cluster of
    this release needs NO_PERIODIC_PRUNING, because only a short history_age_s shortens the read window."""
    if (await fs.admin.cluster.status()).format >= Since.READ_WINDOW:
        await fs.admin.cluster.set_settings({"history_age_s": 1})
    names_by_directory: dict[str, list[str]] = {}
    for directory, name in map(paths.split, files):
        names_by_directory.setdefault(directory, []).append(name)
    for directory, names in names_by_directory.items():
        await fs.admin.lifecycle.set(directory, [LifecycleRule(id=name, prefix=name, noncurrent_s=1) for name in names])
    for file in files:
        while len((await fs.history.list(file)).versions) > 1:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    for directory in names_by_directory:
        await fs.admin.lifecycle.set(directory, [])
    await fs.admin.cluster.set_settings({"history_age_s": None})
