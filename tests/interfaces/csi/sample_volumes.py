"""Requests, fills and inspects the volumes of a volume store."""

import uuid

from raftfs.interfaces.csi.claims import VolumeRequest
from raftfs.interfaces.csi.volume_store import VolumeStore


def request(claim: str = "uploads", namespace: str = "shop", restore_from: str | None = None) -> VolumeRequest:
    return VolumeRequest(f"pvc-{uuid.uuid4()}", namespace, claim, 100, {"mode": "040777"}, restore_from)


async def filled(store: VolumeStore, content: bytes = b"data") -> str:
    asked = request()
    await store.create(asked)
    await store.grow_quota(asked.volume_id, asked.size_bytes)
    await store.client.write(f"{store.path(asked.volume_id)}/a/file", content, parents=True)
    return asked.volume_id


async def content(store: VolumeStore, volume_id: str) -> bytes:
    return await store.client.read(f"{store.path(volume_id)}/a/file")


async def existing(store: VolumeStore) -> set[str]:
    """Return the IDs of the volumes, after checking that directories and records match."""
    directories = {entry.name async for entry in store.client.list(store.root) if not entry.name.startswith(".")}
    assert directories == {one.volume_id for one in await store.records() if one.deleted_ms is None}
    return directories
