"""The state that the steps of one run share."""

import errno
from dataclasses import dataclass
from pathlib import Path

from raftfs.client.api.history import History
from raftfs.client.api.transfers.file_transfers import FileTransferMixin
from raftfs.client.progress import ProgressCallback
from raftfs.client.synchronization.two_way.plan import TwoWaySyncPlan
from raftfs.common import paths
from raftfs.errors import RaftfsError


def is_disk_full(error: Exception | None) -> bool:
    if not isinstance(error, OSError) or isinstance(error, RaftfsError):
        return False
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


@dataclass
class RunContext:
    client: FileTransferMixin
    top: str
    plan: TwoWaySyncPlan
    record_path: Path
    concurrency: int
    report: ProgressCallback | None = None

    def remote_path(self, name: str) -> str:
        return paths.join(self.top, name) if name else self.top

    async def check_history(self, timeout: float | None = None) -> None:
        """Raise Diverged if the store was rolled back since the listing."""
        await History(self.client).bookmark(self.plan.record.bookmark, timeout=timeout)

    def save_record(self) -> None:
        """Flush the local changes, and only then save the record that describes them. Blocks."""
        record = self.plan.record
        tree = self.plan.local
        tree.flush_changes()
        record.volumes = {name: one for name, one in record.volumes.items() if not tree.is_readable(name)}
        record.volumes |= tree.volumes
        record.save(self.record_path)

    def save_intent(self) -> None:
        """Save what the next run needs if this one is killed. Blocks."""
        try:
            self.save_record()
        except OSError as error:
            if not is_disk_full(error):  # deletions must be able to free a full disk
                raise
