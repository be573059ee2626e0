"""How long commands may take to apply, so that the leader keeps slow ones from sharing a log entry.

The work of each command is bounded, but the bounds add up within an entry, which is applied in one piece. The weights
of an entry's commands add up to at most BATCH_WEIGHT_POINTS_MAX. Ordinary writes weigh nothing, and join any entry.
"""

from __future__ import annotations

from typing import Final

from raftfs import limits
from raftfs.server.state import Reader
from raftfs.server.state import commands as c

HEAVY: Final = limits.BATCH_WEIGHT_POINTS_MAX
MODERATE: Final = 1
"""For commands that are usually quick and arrive in large numbers, so that one entry each would cost throughput."""

_SMALL_TRANSACTION_OPERATIONS_MAX: Final = 8
_WEIGHTS: Final[dict[type, int]] = {
    **dict.fromkeys((c.Prune, c.Expire, c.UploadExpire, c.SetClock, c.Undelete), HEAVY),
    **dict.fromkeys((c.SetHistoryPolicy, c.ImportHistoryPolicy, c.ImportShare), HEAVY),
    **dict.fromkeys((c.WithholdVersions, c.ReleaseWithheld), HEAVY),
    **dict.fromkeys((c.Forget, c.TagVersion, c.SetPublic, c.AmendVersion, c.ImportMarker), MODERATE),
    **dict.fromkeys((c.UploadCopy, c.UploadAbort, c.CompactPatches, c.TruncateContent), MODERATE),
}


def weight_of(command: c.Command | c.Operation, reader: Reader) -> int:
    if type(command) is c.Copy:
        source = reader.stat(command.source)
        return HEAVY if source is not None and source.is_directory else 0
    if type(command) is not c.Transaction:
        return _WEIGHTS.get(type(command), 0)
    weighed = [one for one in command.operations if type(one) is c.Copy or type(one) in _WEIGHTS]
    if len(weighed) > _SMALL_TRANSACTION_OPERATIONS_MAX:
        return HEAVY
    return min(HEAVY, sum(weight_of(one, reader) for one in weighed))
