"""The backup and restore features that the cluster supports and the client's permissions allow."""

import asyncio
import time
from typing import NamedTuple

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api import legacy
from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import UNDECIDED
from raftfs.copying.portable.version_export import read_histories
from raftfs.errors import Forbidden, UpgradeUnfinished


async def exports_versions(client: AsyncClient) -> bool:
    """Return False if the cluster's data format, or the release of a frontend, is too old. Requires ``reader:/``."""
    try:
        await read_histories(client, ["/any"])
    except legacy.NO_VERSION_EXPORT:
        return False
    return True


class Capabilities(NamedTuple):
    is_admin: bool
    takes_authors: bool
    takes_versions: bool
    """True if versions can be written with their original IDs and times, and all configuration can be restored."""

    def require_versions(self, action: str) -> None:
        if not self.is_admin:
            raise Forbidden(f"{action} requires admin:/", outcome="not_applied")
        if not self.takes_versions:
            raise UpgradeUnfinished(f"{action} requires data format 6 and upgraded frontends", outcome="not_applied")


async def is_admin(client: AsyncClient) -> bool:
    grants = (await client.auth.whoami()).grants
    return any((grant.role, grant.prefix) == ("admin", paths.ROOT) for grant in grants)


async def find_capabilities(client: AsyncClient) -> Capabilities:
    if not await is_admin(client):
        return Capabilities(is_admin=False, takes_authors=False, takes_versions=False)
    takes_authors = await _wait_for_format(client) >= Since.AUTHORS
    return Capabilities(is_admin=True, takes_authors=takes_authors, takes_versions=await exports_versions(client))


async def _wait_for_format(client: AsyncClient) -> int:
    """Return the cluster's data format. A restore often follows the first start, when it is not chosen yet."""
    deadline_s = time.monotonic() + 2 * limits.FORMING_S_MAX
    while True:
        found = (await client.admin.cluster.status()).format
        if found != UNDECIDED or time.monotonic() > deadline_s:
            return found or 0
        await asyncio.sleep(limits.FORMING_POLL_S)
