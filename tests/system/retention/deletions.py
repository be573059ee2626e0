"""How a user causes each way of deleting."""

import os
import shutil
import time

from raftfs import LifecycleRule, limits
from raftfs.models import Entry
from raftfs.server.service.garbage_collection.shortage_policy import EXPENDABLE_SHORTAGE_S_MIN
from raftfs.server.state.queries.protection import Deletion
from tests.system.retention.deployment import BUCKET, READ_WINDOW_S, RESERVE_BYTES, Site


class Deleter:
    """Deletes the old versions in the bucket between ``start`` and ``stop``."""

    needs_small_disk = False

    def __init__(self, site: Site) -> None:
        self.site = site

    def start(self) -> None:
        pass

    def delete(self, version: Entry) -> None:
        """Called for each version that has ended."""

    def maintain(self) -> None:
        """Called repeatedly while the test waits for the deletion."""

    def stop(self) -> None:
        self.site.fs.admin.cluster.set_settings({"history_age_s": None, "history_versions": None})


class ByAge(Deleter):
    def start(self) -> None:
        self.site.fs.admin.cluster.set_settings({"history_age_s": READ_WINDOW_S})


class ByCount(Deleter):
    def start(self) -> None:
        self.site.fs.admin.cluster.set_settings({"history_versions": 0})


class ByLifecycleRule(Deleter):
    def start(self) -> None:
        self.site.fs.admin.lifecycle.set(f"/{BUCKET}", [LifecycleRule(id="old", noncurrent_s=1)])


class ForSpace(Deleter):
    needs_small_disk = True

    def start(self) -> None:
        self.maintain()
        time.sleep(EXPENDABLE_SHORTAGE_S_MIN)  # from then on, only the read window delays pruning

    def maintain(self) -> None:
        """Keep the disk nearly full, even if a reader's data was pruned."""
        data = self.site.cluster.data_dir("n1")
        disk = shutil.disk_usage(data)
        surplus = disk.free + RESERVE_BYTES - disk.total * (limits.DOCTOR_DISK_FREE_PERCENTS_MIN - 1) // 100
        if surplus > 0:
            with (data / "ballast").open("ab") as ballast:
                os.posix_fallocate(ballast.fileno(), ballast.tell(), surplus)


class Permanently(Deleter):
    def delete(self, version: Entry) -> None:
        self.site.fs.history.delete(version.path, version.revision)


DELETERS: dict[Deletion, type[Deleter]] = {
    Deletion.AGE: ByAge,
    Deletion.COUNT: ByCount,
    Deletion.LIFECYCLE: ByLifecycleRule,
    Deletion.EXPENDABLE: ForSpace,
    Deletion.PERMANENT: Permanently,
}
