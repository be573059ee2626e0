"""Asynchronous replication. A stateless *replicator* watches a *source* cluster and applies its changes to a *target*
(a standby cluster or a ``bucket``). Each transaction on a standby also updates the standby *marker*, which records the
source revision reached. Start reading at ``replication_and_failover`` and ``loop``.

This must never happen: a change is applied twice or omitted, readers of the standby see a tree that the source never
had, or data that only one cluster has is overwritten.
"""

from raftfs.copying.replication.bandwidth_limit import ScheduledRateLimit
from raftfs.copying.replication.failback.report import FailbackChange
from raftfs.copying.replication.history.withheld_restore import restore_withheld
from raftfs.copying.replication.history.withheld_versions import purge_withheld
from raftfs.copying.replication.lag import measure_lag
from raftfs.copying.replication.left_out import count_missing, list_left_out
from raftfs.copying.replication.replication_and_failover import (
    detach,
    fail_back,
    follow,
    forget_target,
    preview_failback,
    promote,
    switch_over,
)
from raftfs.copying.replication.target import read_status
from raftfs.models.replication import FailedPath, FollowStatus, Lag, Marker

__all__ = [
    "FailbackChange",
    "FailedPath",
    "FollowStatus",
    "Lag",
    "Marker",
    "ScheduledRateLimit",
    "count_missing",
    "detach",
    "fail_back",
    "follow",
    "forget_target",
    "list_left_out",
    "measure_lag",
    "preview_failback",
    "promote",
    "purge_withheld",
    "read_status",
    "restore_withheld",
    "switch_over",
]
