"""A second store that follows the first one: a client of both, without data of its own.

It reads the changes of the *source* by a watch, and makes them at the *target* in transactions, each together with a
*marker* that names the source's revision. What may never happen here: a change is made twice or left out, the marker
names a revision whose changes the target lacks, or a target that has files of its own is overwritten."""

from raftfs.follow.lag import Lag, measure_lag
from raftfs.follow.marker import Marker, promote, read_marker
from raftfs.follow.rate import Rate
from raftfs.follow.replicator import follow

__all__ = ["Lag", "Marker", "Rate", "follow", "measure_lag", "promote", "read_marker"]
