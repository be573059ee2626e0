"""The volumes in the store. Every change can be repeated, and leaves a state from which the next attempt continues.

    ROOT/ID           the files of a volume, with its quota
    ROOT/.claims/ID   its record: an empty file whose metadata names the claim
    ROOT/.owner       the Kubernetes cluster and driver that manage ROOT

A record is outside its volume, so that no pod can change it. It is deleted with the volume, and found in the trash.
"""

import contextlib
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final, Literal, NamedTuple

from raftfs.client import AsyncClient
from raftfs.common import paths
from raftfs.errors import AlreadyExists, Conflict, NotFound, Pruned
from raftfs.interfaces.csi.claims import RESTORE_FROM, VolumeRequest
from raftfs.interfaces.csi.volumes import is_volume_id, volume_path
from raftfs.models import Entry

_CHOICES_SHOWN_MAX: Final = 5


class ClaimName(NamedTuple):
    namespace: str
    claim: str


@dataclass(frozen=True)
class VolumeRecord:
    """``deleted_ms`` is None while the volume exists."""

    volume_id: str
    namespace: str
    claim: str
    created_ms: int
    deleted_ms: int | None


class VolumeStore:
    def __init__(self, client: AsyncClient, root: str) -> None:
        self.client, self.root = client, paths.normalize(root)
        self._records = paths.join(self.root, ".claims")
        # Token names are global, and a copy of a volume under another root has the same ID.
        self._token_suffix = "." + hashlib.sha256(self.root.encode()).hexdigest()[:8]

    def path(self, volume_id: str) -> str:
        return volume_path(self.root, volume_id)

    async def require_owner(self, owner: str) -> None:
        """Become the owner of the root if it has none. Raises Conflict if it has another."""
        path = paths.join(self.root, ".owner")
        if not await self.client.exists(path):
            with contextlib.suppress(AlreadyExists):
                await self.client.write(path, owner.encode(), if_absent=True, parents=True)
        if (found := (await self.client.read(path)).decode(errors="replace").strip()) != owner:
            raise Conflict(
                f"{self.root} belongs to {found[:200]}: set csi.root to another directory or, if that driver is gone "
                f"for good, take its volumes over with `raftfs rm {path}`"
            )

    async def create(self, request: VolumeRequest) -> None:
        """Create an empty volume, unless its directory exists."""
        path = self.path(request.volume_id)
        if not await self.client.exists(path):
            async with self.client.transaction() as tx:
                tx.mkdir(path, parents=True)
                tx.set_metadata(path, request.attributes)
                tx.write(self._record(request.volume_id), b"", metadata=_metadata(request, "new"), parents=True)

    async def restore(self, request: VolumeRequest, in_use: set[str]) -> None:
        """Give the volume the files of the earlier one that it names, unless its directory exists. ``in_use``: the
        volumes that Kubernetes knows. Raises NotFound or Conflict unless exactly one other volume matches."""
        path, record = self.path(request.volume_id), self._record(request.volume_id)
        if not await self.client.exists(path):
            source = _choose(request, await self.records(), in_use)
            if await self.client.exists(self.path(source)):  # retained, and its PersistentVolume is gone
                async with self.client.transaction() as tx:
                    tx.rename(self.path(source), path)
                    if await self.client.exists(self._record(source)):
                        tx.rename(self._record(source), record)
                    tx.write(record, b"", metadata=_metadata(request, "retained"))
                return
            try:
                await self.client.trash._restore_as_removed(self.path(source), path)
            except (NotFound, Pruned) as error:
                raise NotFound(f"{source} is no longer in the history ({error.detail}): use a backup") from None
        await self._record_undeleted(request.volume_id, _metadata(request, "history"))

    async def _record_undeleted(self, volume_id: str, metadata: dict[str, str]) -> None:
        """``undelete`` cannot be part of a transaction, so its record follows it."""
        with contextlib.suppress(AlreadyExists):
            await self.client.write(self._record(volume_id), b"", metadata=metadata, if_absent=True, parents=True)

    async def update_records(self, claims: Mapping[str, ClaimName]) -> None:
        """Make the records of these volumes name these claims. A missing record is not created, because a record
        permits the deletion of its directory."""
        if not claims or not await self.client.exists(self._records):
            return
        async for entry in self.client.list(self._records):
            record = _to_record(entry, None)
            name = claims.get(record.volume_id)
            if name is not None and name != (record.namespace, record.claim):
                await self.client.set_metadata(entry.path, name._asdict())

    async def grow_quota(self, volume_id: str, size_bytes: int) -> int:
        """Raise the quota to at least this size, and return the bytes in use. Raises NotFound."""
        path = self.path(volume_id)
        try:
            quota = await self.client.admin.quotas.show(path)
        except NotFound:
            raise NotFound(
                f"the volume's directory {path} does not exist: restore it with `raftfs trash restore` or from a "
                "backup, or delete the claim"
            ) from None
        if quota.bytes_max is None or quota.bytes_max < size_bytes:
            await self.client.admin.quotas.set(path, bytes_max=size_bytes, files_max=quota.files_max)
        return quota.bytes

    async def delete(self, volume_id: str) -> None:
        """Move a volume and its record to the trash. Raises Conflict for a directory without a record."""
        path, record = self.path(volume_id), self._record(volume_id)
        has_files, has_record = await self.client.exists(path), await self.client.exists(record)
        if has_files and not has_record:
            raise Conflict(
                f"{path} is not deleted, because the provisioner has no record of creating it: delete it with "
                "`raftfs rm -r`, or set the reclaim policy to Retain"
            )
        if has_files:
            await self.client.admin.quotas.set(path)  # in the trash, it would still count towards the limit on quotas
        if has_record:
            async with self.client.transaction() as tx:
                if has_files:
                    tx.remove(path, recursive=True)
                tx.remove(record)

    async def abandon(self, volume_id: str, namespace: str, claim: str) -> None:
        """Undo ``create`` or ``restore``. Files that the history did not supply are retained."""
        path = self.path(volume_id)
        if await self.client.exists(path):
            await self._record_undeleted(volume_id, {"namespace": namespace, "claim": claim, "origin": "history"})
            origin = (await self.client.stat(self._record(volume_id))).metadata.get("origin")
            if origin == "history" or (origin == "new" and not (await self.client.admin.quotas.show(path)).files):
                await self.delete(volume_id)

    async def delete_stale_records(self, in_use: set[str]) -> None:
        """Delete the records of retained volumes whose directories an administrator has deleted."""
        if await self.client.exists(self._records):
            recorded = {entry.name async for entry in self.client.list(self._records)}
            directories = {entry.name async for entry in self.client.list(self.root)}
            for volume_id in filter(is_volume_id, recorded - directories - in_use):
                await self.client.remove(self._record(volume_id))

    async def records(self) -> list[VolumeRecord]:
        """Return the existing volumes and those in the trash, oldest first."""
        if not await self.client.exists(self._records):
            return []
        found = {entry.name: _to_record(entry, None) async for entry in self.client.list(self._records)}
        before = None
        while True:
            page = await self.client.trash.list(self._records, before=before)
            for version in page.versions:
                found.setdefault(version.name, _to_record(version, version.ended_ms))
            if (before := page.next) is None:
                return sorted((one for one in found.values() if is_volume_id(one.volume_id)), key=_age_order)

    async def volumes_with_token(self) -> set[str]:
        names = [
            token.name for token in await self.client.admin.tokens.list() if token.name.endswith(self._token_suffix)
        ]
        return set(filter(is_volume_id, (name.removesuffix(self._token_suffix) for name in names)))

    async def register_token(self, volume_id: str, token: str) -> None:
        await self.client.admin.tokens.create(
            volume_id + self._token_suffix, [f"writer:{self.path(volume_id)}"], token=token
        )

    async def revoke_token(self, volume_id: str) -> None:
        if volume_id in await self.volumes_with_token():  # only admin:/ may revoke a name that does not exist
            await self.client.admin.tokens.revoke(volume_id + self._token_suffix, shares=True)

    def _record(self, volume_id: str) -> str:
        return volume_path(self._records, volume_id)


def _metadata(request: VolumeRequest, origin: Literal["new", "history", "retained"]) -> dict[str, str]:
    return {"namespace": request.namespace, "claim": request.claim, "origin": origin}


def _to_record(entry: Entry, deleted_ms: int | None) -> VolumeRecord:
    namespace, claim = entry.metadata.get("namespace", ""), entry.metadata.get("claim", "")
    return VolumeRecord(entry.name, namespace, claim, entry.created_ms, deleted_ms)


def _age_order(record: VolumeRecord) -> tuple[int, str]:
    return record.created_ms, record.volume_id


def _choose(request: VolumeRequest, records: list[VolumeRecord], in_use: set[str]) -> str:
    """Return the ID of the volume to restore. The errors reveal nothing about other namespaces."""
    wanted = request.restore_from
    named = [one for one in records if one.namespace == request.namespace and wanted in (one.claim, one.volume_id)]
    free = [one for one in named if one.volume_id not in in_use]
    if len(free) == 1:
        return free[0].volume_id
    if free:  # the newest is often an empty volume that was created automatically after the accident
        choices = "; ".join(map(_describe, free[-_CHOICES_SHOWN_MAX:]))
        raise Conflict(
            f"{len(free)} earlier claims were named {wanted}: set the annotation {RESTORE_FROM} to one of their "
            f"volumes. The latest are: {choices}"
        )
    if named:
        raise Conflict(
            f"the volume {named[-1].volume_id} still has a PersistentVolume: delete its claim first and, if the "
            "reclaim policy is Retain, the PersistentVolume too"
        )
    raise NotFound(
        f"the history has no claim or volume {str(wanted)[:253]!r} in the namespace {request.namespace}: correct the "
        f"annotation {RESTORE_FROM}, or remove it to get an empty volume"
    )


def _describe(record: VolumeRecord) -> str:
    def utc(time_ms: int) -> str:
        return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")

    ended = "retained" if record.deleted_ms is None else f"deleted {utc(record.deleted_ms)}"
    return f"{record.volume_id} (created {utc(record.created_ms)}, {ended})"
