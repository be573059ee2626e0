"""The check with which gateways, mounts, backups and replicators start. They have no fallbacks for older clusters."""

from collections.abc import Callable

from pydantic import BaseModel

from raftfs.client.async_client import AsyncClient
from raftfs.client.http.request import Request
from raftfs.compatibility.version_numbers import FORMAT_VERSION_MIN, SERVED_FORMAT_MIN, UNDECIDED
from raftfs.errors import UpgradeUnfinished


class _Status(BaseModel):
    """The part of the cluster status that can be read from every release. The first one did not name its format."""

    format: int | None = None


async def require_served_format(
    client: AsyncClient, *, timeout: float | None = None, on_retry: Callable[[str], None] | None = None
) -> int:
    """Return the cluster's active data format, which is ``UNDECIDED`` while a new cluster is being formed. Raises
    UpgradeUnfinished if the format is too old for this release. Any valid token suffices, and no quorum is needed."""
    request = Request("GET", "/v1/cluster", timeout_s=timeout, on_retry=on_retry)
    status = await client._fetch_json(request, _Status)
    active = FORMAT_VERSION_MIN if status.format is None else status.format
    if UNDECIDED < active < SERVED_FORMAT_MIN:
        raise UpgradeUnfinished(
            f"the cluster at {', '.join(client.options.endpoints)} uses data format {active}, but this release needs "
            f"format {SERVED_FORMAT_MIN} or newer: upgrade all its nodes first, and remove `auto_switch = false` from "
            "their configuration"
        )
    return active
