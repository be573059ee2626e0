"""``SwitchFormat``: migrates the state to a newer data format."""

from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import FORMAT_VERSION, FORMAT_VERSION_MIN
from raftfs.errors import DataTooNew, DataTooOld
from raftfs.server.state import commands as c
from raftfs.server.state.access.link_endings import end_links_of_former_tokens
from raftfs.server.state.access.share_endings import end_shares_without_entry
from raftfs.server.state.access.shares import mark_shares_of_files
from raftfs.server.state.applying.parts import StateParts
from raftfs.server.state.commands import Code, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.erasure.batches import backfill_erasure_queue
from raftfs.server.state.queries.deleted_entries import backfill_removal_table
from raftfs.server.state.rejections import Rejected
from raftfs.server.state.storage.schema import migrate_schema
from raftfs.server.state.tables.name_ends import start_name_ends
from raftfs.server.state.tables.public_flags import start_ending_flags
from raftfs.server.state.tables.subtree_changes import start_subtree_changes


def switch_format(parts: StateParts, _context: CommandContext, command: c.SwitchFormat) -> Result:
    db = parts.db
    meta = parts.meta
    present = command.expected
    version = command.version
    if present != meta.format:
        raise Rejected(
            Code.PRECONDITION_FAILED,
            f"cannot switch the data format: data format {meta.format} is active, not {present}",
        )
    if version <= present:
        raise Rejected(Code.INVALID, f"data format {version} is not newer than the active format {present}")
    if version > FORMAT_VERSION:
        raise DataTooNew(
            f"the cluster is switching to data format {version}, but this release supports formats up to "
            f"{FORMAT_VERSION}: install a release that supports format {version}"
        )
    if version < FORMAT_VERSION_MIN:
        raise DataTooOld(
            f"the Raft log begins with data format {version}, but this release supports formats "
            f"{FORMAT_VERSION_MIN} to {FORMAT_VERSION}: let this node catch up using a release that supports "
            f"format {version}"
        )
    # In the transaction of the entry, so the tables and the format number change together or not at all.
    migrate_schema(db, present, version)
    if present < Since.REMOVALS <= version:
        backfill_removal_table(db)
    meta.switch_format(version)
    if present < Since.ERASURE <= version:
        backfill_erasure_queue(db, meta)
    if Since.STANDBY <= present < Since.VERSION_IDS <= version:
        parts.standby.record_rows_without_ids()
    if present < Since.NAME_ENDS <= version:
        start_name_ends(db, meta.revision)
    if present < Since.ENDING_PUBLIC_ACCESS <= version:
        start_ending_flags(db, meta.revision)
        mark_shares_of_files(db)
    if present < Since.SHARES_END_WITH_ENTRY <= version:
        end_shares_without_entry(db)
    if present < Since.LINKS_END_WITH_TOKEN <= version:
        end_links_of_former_tokens(db)
    if present < Since.SUBTREE_CHANGES <= version:
        start_subtree_changes(db, meta.revision)
    return Result(Code.OK, meta.revision)
