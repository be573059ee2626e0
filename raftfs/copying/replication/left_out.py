"""Reports what a standby lacks apart from files. It needs only the standby, so it works when the source is lost."""

from collections.abc import Iterable

import msgspec

from raftfs.copying.portable.omissions import Omission, Omissions
from raftfs.copying.replication.failures import count_skipped_files
from raftfs.copying.replication.history.version_cursor import VersionCursor
from raftfs.models.replication import FollowStatus, Lag, LeftOut, Progress


def count_missing(status: FollowStatus) -> int:
    """Return the number of files, versions and configuration records that a standby should have, but could not get."""
    progress = status.progress or Progress()
    records = sum(one.count for one in progress.configuration if not one.is_expected)
    return count_skipped_files(status.failures) + count_skipped_files(progress.missing_versions) + records


def add_omissions(lag: Lag, status: FollowStatus) -> None:
    """Make sure that the measured lag of a standby is zero only if nothing is missing."""
    lag.failed_files = count_missing(status)
    has_cursor = status.marker is not None and VersionCursor.of(status.marker) is not None
    if not has_cursor or (status.progress is not None and status.progress.uncompared):
        lag.revisions = max(lag.revisions, 1)


def list_left_out(status: FollowStatus) -> Omissions:
    """Return the versions, locks and configuration of the source that a standby is known to lack. The ``status`` must
    have been read by an administrator. Skipped files are in ``status.failures``."""
    omissions = Omissions()

    def add_unknown_histories(directories: Iterable[str], reason: str) -> None:
        for path in directories:
            omissions.add("version history", reason, path)

    marker = status.marker
    progress = status.progress
    if marker is None or marker.is_returning:
        return omissions
    if progress is None:
        add_unknown_histories(marker.paths, "use admin:/ to see what the target lacks")
        return omissions
    cursor = VersionCursor.of(marker)
    if cursor is None:
        add_unknown_histories(marker.paths, "old versions are not copied yet")
    else:
        add_unknown_histories(progress.uncompared, "old versions and locks are not compared yet")
        if cursor.revision < (marker.revision or 0):
            reason = f"locks and permanent deletions after revision {cursor.revision} are not compared yet"
            add_unknown_histories(marker.paths, reason)
    for one in progress.missing_versions:
        omissions.add("version", one.reason, one.path, count=one.files)
    for one in progress.surplus_versions:
        omissions.add("deletion", one.reason, one.path, count=one.files)
    omissions.add("ETag", "the file's metadata has no room for it", count=progress.lost_etags)
    for name, setting in progress.delayed_settings.items():
        reason = "it weakens the history, so it is delayed by a week: set it on the target to apply it now"
        omissions.add("cluster setting", reason, f"{name}={setting.value}")
    omissions.extend(map(to_omission, progress.configuration))
    return omissions


def to_left_out(omissions: Omissions) -> list[LeftOut]:
    """Return omissions as JSON models, in an order that does not depend on when they were found."""
    found = [LeftOut(**msgspec.structs.asdict(one)) for one in omissions]
    return sorted(found, key=lambda one: (one.what, one.reason))


def to_omission(stored: LeftOut) -> Omission:
    return msgspec.convert(stored.model_dump(), Omission)
