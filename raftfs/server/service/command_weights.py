"""How long commands may take to apply, so that the leader keeps slow ones from sharing a log entry.

The work of each command is bounded, but the bounds add up within an entry, which is applied in one piece. The weights
of an entry's commands add up to at most BATCH_WEIGHT_POINTS_MAX. Ordinary writes weigh nothing, and join any entry.
"""

from typing import Final

from raftfs import limits
from raftfs.common.disk.cached_reads import NotCached, if_cached
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.command_properties import Weight
from raftfs.server.state.keys.deletion import is_heavy_deletion, is_light_deletion
from raftfs.server.state.reads.entries import stat_path

PREFETCH_ITEMS_MIN: Final = 8  # the keys or operations from which a command's pages are loaded before it is proposed

HEAVY: Final = limits.BATCH_WEIGHT_POINTS_MAX
MODERATE: Final = 1

_POINTS: Final = {Weight.LIGHT: 0, Weight.MODERATE: MODERATE, Weight.HEAVY: HEAVY}
_SMALL_TRANSACTION_OPERATIONS_MAX: Final = 8
_LARGE_TRANSACTION_OPERATIONS_MIN: Final = 250
_BULK_COMMANDS: Final = frozenset(
    {
        c.CompleteMultipart,
        c.Erase,
        c.Forget,
        c.ImportHistoryPolicy,
        c.ReleaseWithheld,
        c.SetHistoryPolicy,
        c.Undelete,
        c.UploadAbort,
        c.WithholdVersions,
    }
)


def weight_of(command: c.Command, reader: Reader) -> int:
    if type(command) is c.Transaction:
        if any(type(one) is c.Rename and one.keep_settings for one in command.operations):
            return HEAVY
        weighed = [one for one in command.operations if one.properties.weight is not Weight.LIGHT]
        if len(weighed) > _SMALL_TRANSACTION_OPERATIONS_MAX:
            return HEAVY
        return min(HEAVY, sum(weight_of(one, reader) for one in weighed))
    if type(command) is c.DeleteKeys:
        if is_light_deletion(command):
            return 0
        return HEAVY if any(map(is_heavy_deletion, command.keys)) else min(HEAVY, MODERATE * len(command.keys))
    if type(command) is c.Copy:
        return HEAVY if _may_be_directory(command.source, reader) else 0
    return _POINTS[command.properties.weight]


def is_bulk(command: c.Command, reader: Reader) -> bool:
    """Return True if a command may read many scattered pages, so that ``Proposer.propose`` should prefetch them.
    The jobs that delete by age do that themselves, because they must check the clocks and read holds afterwards."""
    conditions = len(command.conditions) if type(command) is c.Transaction else 0  # they read pages, but change none
    if count_items(command) + conditions >= PREFETCH_ITEMS_MIN:
        return True
    if type(command) is c.Transaction:
        return any(is_bulk(one, reader) for one in command.operations)
    if type(command) is c.DeleteKeys:
        return any(map(is_heavy_deletion, command.keys))
    if type(command) is c.Copy or type(command) is c.Rename:
        return _may_be_directory(command.source, reader)
    if type(command) is c.Remove:
        return command.recursive
    return type(command) in _BULK_COMMANDS


def count_items(command: c.Command) -> int:
    """Return the operations of a transaction or the keys of a deletion, and 0 for any other command."""
    if type(command) is c.Transaction:
        return len(command.operations)
    return len(command.keys) if type(command) is c.DeleteKeys else 0


def is_large(command: c.Command) -> bool:
    """Return True if a slow disk should apply only one such command at a time."""
    items_min = limits.DELETED_COLD_KEYS_MAX if type(command) is c.DeleteKeys else _LARGE_TRANSACTION_OPERATIONS_MIN
    return count_items(command) >= items_min


def _may_be_directory(path: str, reader: Reader) -> bool:
    try:
        found = if_cached(reader.run_query, stat_path, path)
    except NotCached:
        return True
    return found is not None and found.is_directory
