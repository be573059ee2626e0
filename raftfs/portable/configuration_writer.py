"""Writes configuration into a cluster. Every step can be repeated.

What the cluster rejects is reported as an omission. Errors that concern the whole cluster, such as Unavailable and
StorageFull, are raised.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftfs.client import AsyncClient
from raftfs.models.configuration import Configuration, Counters, SnapshotRecord
from raftfs.portable.configuration import Change
from raftfs.portable.omissions import Omissions


async def skip_counters(client: AsyncClient, used: Counters, omissions: Omissions) -> None:
    """Move the cluster's revision and fencing token far beyond those that another cluster has ``used``."""
    raise NotImplementedError


async def prepare_for_data(
    client: AsyncClient, wanted: Configuration, omissions: Omissions, *, replace: bool
) -> list[Change]:
    """Write what versions depend on: buckets, object lock without default retentions, history policies, and the setting
    ``ignore_public_acls`` if it is on. Creates the directories of buckets and locks. See ``write_configuration``."""
    raise NotImplementedError


async def write_configuration(
    client: AsyncClient, wanted: Configuration, omissions: Omissions, *, replace: bool, pause_rules: bool
) -> list[Change]:
    """Write all sections that ``wanted`` describes, except snapshots, and return the changes that were made. Nothing is
    removed. ``replace``: overwrite records that differ, instead of reporting them. ``pause_rules``: new and changed
    lifecycle rules delete nothing until they are resumed."""
    raise NotImplementedError


async def apply_changes(
    client: AsyncClient, changes: Sequence[Change], omissions: Omissions, *, revoke_shares: bool = True
) -> list[Change]:
    """Apply changes from ``compare``, and return those that were made. If a record that grants access or deletes files
    cannot be replaced, the outdated one is removed. The client's own token is never replaced or revoked.
    ``revoke_shares``: revoking a token also revokes the shares that it created."""
    raise NotImplementedError


async def write_snapshot(client: AsyncClient, snapshot: SnapshotRecord, revision: int, omissions: Omissions) -> bool:
    """Create a snapshot at this cluster's ``revision``, with its original times, lock and owner, or update these.
    Return False if it was rejected or has expired."""
    raise NotImplementedError
