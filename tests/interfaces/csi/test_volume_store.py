"""Volumes in a store with access control, managed with the token that the manual gives the provisioner."""

from dataclasses import replace

import pytest

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.common.net.tokens import make_token
from raftfs.interfaces.csi.claims import VolumeRequest
from raftfs.interfaces.csi.volume_store import VolumeStore
from tests.interfaces.csi.sample_volumes import content, existing, filled, request


async def test_a_volumes_token_is_confined_to_its_directory_and_quota(store: VolumeStore) -> None:
    mine, other, token = await filled(store), await filled(store), make_token()
    path = store.path(mine)
    await store.register_token(mine, token)
    assert await store.volumes_with_token() == {mine}
    assert await VolumeStore(store.client, "/volumes/second").volumes_with_token() == set()
    async with AsyncClient(store.client.options.endpoints, token=token) as pod:
        for attempt in (
            lambda: pod.read(f"{store.path(other)}/a/file"),
            lambda: pod.set_metadata(f"/volumes/.claims/{mine}", {"namespace": "bank"}),
            lambda: pod.admin.quotas.set(path, bytes_max=10**9),
            lambda: pod.remove(path, recursive=True),
        ):
            with pytest.raises(errors.Forbidden):
                await attempt()
        with pytest.raises(errors.QuotaExceeded):
            await pod.write(f"{path}/large", bytes(200))
        await store.grow_quota(mine, 300)
        await store.grow_quota(mine, 100)  # a repeated earlier step
        await pod.write(f"{path}/large", bytes(200))
        for _ in range(2):
            await store.revoke_token(mine)
        with pytest.raises(errors.Unauthorized):
            await pod.read(f"{path}/large")


async def test_a_deleted_volume_is_restored_only_in_its_namespace(store: VolumeStore) -> None:
    deleted, other = await filled(store, b"old"), await filled(store)
    for _ in range(2):
        await store.delete(deleted)
    assert await existing(store) == {other}
    for name in "uploads", deleted, other, f"../volumes/{deleted}":
        with pytest.raises(errors.NotFound, match="in the namespace bank"):
            await store.restore(request(namespace="bank", restore_from=name), set())
    with pytest.raises(errors.Conflict, match="still has a PersistentVolume"):
        await store.restore(request(restore_from=other), {other})
    for asked in request(restore_from="uploads"), request(restore_from=deleted):  # the second is a copy
        for _ in range(2):
            await store.restore(asked, {other})
        assert await content(store, asked.volume_id) == b"old"
        await store.client.write(f"{store.path(asked.volume_id)}/a/file", b"changed")
    assert len(await existing(store)) == 3


async def test_a_name_that_several_claims_had_is_not_guessed(store: VolumeStore) -> None:
    first, second = await filled(store), await filled(store)
    await store.delete(first)
    with pytest.raises(errors.Conflict, match="2 earlier claims") as raised:
        await store.restore(request(restore_from="uploads"), set())
    assert first in raised.value.detail
    assert second in raised.value.detail


async def test_abandoning_a_claim_leaks_nothing_and_keeps_retained_files(store: VolumeStore) -> None:
    async def abandon(asked: VolumeRequest) -> None:
        for _ in range(2):
            await store.abandon(asked.volume_id, asked.namespace, asked.claim)

    deleted = await filled(store)
    await store.delete(deleted)
    new, restored, unrecorded = request("new"), request("restored", restore_from=deleted), request("unrecorded")
    await store.create(new)
    await store.restore(restored, set())
    await store.client.trash.restore(store.path(deleted), store.path(unrecorded.volume_id))  # killed before its record
    for asked in request("never-started"), new, restored, unrecorded:
        await abandon(asked)
    assert await existing(store) == set()

    retained = await filled(store, b"keep")
    await store.abandon(retained, "shop", "uploads")
    adopting = request("adopting", restore_from=retained)
    await store.restore(adopting, set())
    await abandon(adopting)
    assert await existing(store) == {adopting.volume_id}
    assert retained not in {one.volume_id for one in await store.records()}
    await store.delete_stale_records(set())
    assert await content(store, adopting.volume_id) == b"keep"
    await store.client.remove(store.path(adopting.volume_id), recursive=True)
    await store.delete_stale_records(set())
    assert await existing(store) == set()


async def test_nothing_is_deleted_or_replaced_that_the_provisioner_did_not_create(store: VolumeStore) -> None:
    foreign = request()
    await store.client.write(f"{store.path(foreign.volume_id)}/a/file", b"theirs", parents=True)
    with pytest.raises(errors.Conflict, match="no record"):
        await store.delete(foreign.volume_id)
    for volume_id in "", "..", ".claims":
        with pytest.raises(errors.InvalidRequest):
            await store.delete(volume_id)
        with pytest.raises(errors.InvalidRequest):
            await store.create(replace(foreign, volume_id=volume_id))
    with pytest.raises(errors.NotFound, match="from a backup"):  # no empty volume hides the loss
        await store.grow_quota(request().volume_id, 1)
    assert await content(store, foreign.volume_id) == b"theirs"


async def test_a_root_directory_has_one_owner(store: VolumeStore) -> None:
    for _ in range(2):
        await store.require_owner("cluster A")
    with pytest.raises(errors.Conflict, match=r"belongs to cluster A.*raftfs rm /volumes/\.owner"):
        await store.require_owner("cluster B")
    await store.client.remove("/volumes/.owner")
    await store.require_owner("cluster B")
