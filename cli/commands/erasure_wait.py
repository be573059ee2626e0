"""Waits until all members have erased the file versions that ``history delete`` deleted permanently."""

import contextlib
from typing import Final

from raftfs.common.wording import plural
from raftfs.errors import Conflict, DeadlineExceeded, Unavailable
from raftfs_cli.arguments.deadline import WaitDeadline
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.erasure_status import ErasureTracker
lazy from raftfs.models import ClusterStatus

_POLL_S: Final = 1.0


async def wait_until_erased(client: AsyncClient, *, ignores_snapshots: bool = False) -> ClusterStatus:
    """Wait until all members have erased the forgotten versions. Raises Conflict if snapshots still hold some."""
    watch, deadline, lines = ErasureTracker(), WaitDeadline(), list[str]()
    while True:
        with contextlib.suppress(Unavailable, DeadlineExceeded):
            status = await client.admin.cluster.status()
            previous, lines = lines, watch.describe_pending_members(status)
            if not lines:
                break
            for line in lines:
                if line not in previous:
                    output.say(line)
        await deadline.sleep(_POLL_S, lines, "; ".join(lines) or "no node is responding")
    if status.forgotten_in_snapshots and not ignores_snapshots:
        raise Conflict(
            f"snapshots still contain {plural(status.forgotten_in_snapshots, 'forgotten version')}; all others are "
            "erased: "
            "delete those snapshots (`raftfs snapshot list`), then run `raftfs cluster wait --erased`"
        )
    return status
