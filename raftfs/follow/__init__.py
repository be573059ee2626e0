"""A second site that follows the first one. A *replicator* is a client of both, without data of its own.

It reads the changes of the *source* by a watch, and makes them at the *target* in transactions, each together with a
*marker* that names the source's revision. What may never happen here: a change is made twice or left out, readers of
the target see a tree that the source never had, or something that only one site has is overwritten."""

from raftfs.follow.bandwidth_limit import Rate
from raftfs.follow.lag import measure_lag
from raftfs.follow.roles import change_sites, detach, follow, forget_target, go_back, promote
from raftfs.follow.target import read_status
from raftfs.models.replication import FailedPath, FollowStatus, Lag, Marker

__all__ = [
    "FailedPath",
    "FollowStatus",
    "Lag",
    "Marker",
    "Rate",
    "change_sites",
    "detach",
    "follow",
    "forget_target",
    "go_back",
    "measure_lag",
    "promote",
    "read_status",
]
