"""``diff``: compares two directories of one store, each at any revision."""

from raftfs import limits
from raftfs.client.api import transfer
from raftfs.client.api.omissions import Omissions
from raftfs.client.api.store import StoreCalls
from raftfs.client.api.transfer import DiffSummary
from raftfs.client.synchronization.local_sync import RemoteEntries, list_remote_tree
from raftfs.client.synchronization.remote_sync import is_same_file
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import NotFound


async def diff_directories(
    client: StoreCalls,
    old: str,
    old_revision: StoreRevision | None,
    new: str,
    new_revision: StoreRevision | None,
    omissions: Omissions,
) -> DiffSummary:
    """A revision of None means now. If both paths are the same, the directory may be missing at one of the two."""
    with client._new_holds() as holds:  # comparing composed files reads the new ones
        is_new_missing = False
        try:
            new_entries, new_revision = await list_remote_tree(
                client, new, revision=new_revision, omissions=omissions, holds=holds
            )
        except NotFound:
            if new != old:
                raise
            new_entries = {}
            is_new_missing = True
        old_entries, _ = await list_remote_tree(
            client, old, missing_ok=new == old and not is_new_missing, revision=old_revision, omissions=omissions
        )
        changed = []

        async def compare(name: str) -> None:
            assert new_revision is not None, "the file was listed"
            with omissions.if_unreadable(new_entries[name].path):
                if not await is_same_file(client, new_revision, new_entries[name], old_entries[name]):
                    changed.append(name)

        common = new_entries.keys() & old_entries.keys()
        files = [name for name in common if new_entries[name].type == old_entries[name].type == "file"]
        await transfer.for_each(files, compare, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)

    return DiffSummary(
        added=_missing_from(old, old_entries, new_entries, omissions),
        changed=sorted(changed),
        removed=_missing_from(new, new_entries, old_entries, omissions),
    )


def _missing_from(top: str, entries: RemoteEntries, others: RemoteEntries, omissions: Omissions) -> list[str]:
    """Return the names of ``others`` that have no entry of the same type. One that was left out may have existed."""
    missing = [name for name, other in others.items() if name not in entries or entries[name].type != other.type]
    return sorted(name for name in missing if paths.join(top, name) not in omissions.errors)
