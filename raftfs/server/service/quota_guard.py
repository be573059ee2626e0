"""Keeps clients from lifting a quota by moving, deleting or replacing its directory, or one above it.

A quota belongs to its directory, so whatever is created at that path afterwards has none, and a restore keeps only
those of the directories that it brings back. Each of these changes therefore requires what changing the quota does: an
administrator of its parent. A rename with ``keep_settings`` does not, since the state machine keeps all quotas of its
target or rejects it.

Nothing maps a directory to its path. In a cluster with quotas, the leader therefore reads the names of the subtree, in
pages and outside the event loop, unless the caller administers it.
"""

from collections.abc import Iterator

from raftfs import limits
from raftfs.common import paths
from raftfs.common.disk.cached_reads import when_cached
from raftfs.server.service.caller import Caller
from raftfs.server.service.command_order import operations_of
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state import Reader, commands
from raftfs.server.state.commands import Stat
from raftfs.server.state.files.quota_list import UnsearchedNames, search_quota_paths
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.housekeeping import has_quotas


async def require_quotas_stay(
    command: commands.Command, caller: Caller, reader: Reader, thread: DatabaseReaderThread
) -> None:
    """Raise Forbidden if the command takes a quota from its path without permission. The state before a transaction
    suffices for all of its operations, since one of them must be the first to move each directory."""
    if not reader.run_query(has_quotas):
        return
    for path, is_recursive in dict.fromkeys(_vacated_paths(command)):
        if caller.has_role("admin", paths.split(path)[0]):
            continue
        found = await when_cached(reader.run_query, stat_path, path)
        if found is None or not found.is_directory:
            continue
        quota = await when_cached(reader.run_query, load_quota, path)
        if quota is not None and (quota.files_max, quota.bytes_max) != (None, None):
            _require_permission(caller, path, path)
        if is_recursive and not caller.has_role("admin", path):
            await _check_subtree(caller, found, thread)


def _vacated_paths(command: commands.Command) -> Iterator[tuple[str, bool]]:
    """Yield each path that a directory may leave, and whether that may have entries."""
    for operation in operations_of(command):
        match operation:
            case commands.Remove() if operation.kind != "file":
                yield operation.path, operation.recursive
            case commands.Rename() if operation.source != operation.target:
                yield operation.source, True
                if operation.replace and not operation.keep_settings:
                    yield operation.target, True
            case commands.Copy(replace=True):
                yield operation.target, True
            case commands.Undelete(replace=True):
                yield operation.target or operation.path, True


async def _check_subtree(caller: Caller, top: Stat, thread: DatabaseReaderThread) -> None:
    """No index leads from a quota to its path, so this reads the subtree's names, one page at a time. No directory
    moves in between, because that would have to wait for this command's turn to end."""
    pending = [UnsearchedNames(top.inode, top.path)]

    def search(reader: Reader) -> list[str]:
        return reader.run_query(search_quota_paths, pending, limits.PAGE_SCAN_ENTRIES_MAX)

    while pending:
        for path in await thread.call(search):
            _require_permission(caller, top.path, path)


def _require_permission(caller: Caller, top: str, path: str) -> None:
    parent = paths.split(path)[0]
    if path == top or caller.has_role("list", parent):
        problem = f"{path} has a quota"
        label = ""
    else:
        problem = f"a directory in {top} has a quota"
        label = "for its parent"
    reason = f"{problem}, which moving, deleting or replacing {top} would lift"
    advice = "Change only the entries inside that directory, or ask an administrator"
    caller.require_role_because(reason, "admin", parent, advice, label)
