"""Describes the object lock of a version, for ``raftfs stat``, ``history`` and ``retention``."""

from raftfs.limits import RETAIN_UNTIL_MS_MAX
from raftfs_cli.terminal import output
lazy from raftfs.models import ObjectLock


def describe_lock(lock: ObjectLock | None) -> str:
    parts = ["legal hold"] if lock is not None and lock.legal_hold else []
    if lock is not None and lock.retain_until_ms is not None:
        parts.append(f"{lock.mode} until {format_retain_until(lock.retain_until_ms)}")
    return ", ".join(parts) or "-"


def format_retain_until(ms: int) -> str:
    return output.local_time(min(ms, RETAIN_UNTIL_MS_MAX - 86_400_000))  # east of UTC, the year would have five digits
