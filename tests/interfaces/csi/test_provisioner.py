"""The provisioner's decisions to delete files, with a real store and a stand-in for the Kubernetes API server."""

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftfs.common.net.tokens import make_token
from raftfs.errors import Conflict, InvalidRequest, NotFound
from raftfs.interfaces.csi.claims import FINALIZER, PROVISIONED_BY
from raftfs.interfaces.csi.kubernetes import Kubernetes, KubernetesError, Object
from raftfs.interfaces.csi.provisioner import CLAIMS, VOLUMES, Provisioner
from raftfs.interfaces.csi.volume_store import VolumeStore
from tests.interfaces.csi.sample_volumes import content, existing, filled, request

DRIVER = "csi.raftfs"
DELETED = {"deletionTimestamp": "2026-01-01T00:00:00Z"}


@dataclass
class ApiServer:
    """Serves ``objects`` by URL path. Requests for the paths in ``unavailable`` fail."""

    objects: dict[str, Object] = field(default_factory=dict)
    unavailable: set[str] = field(default_factory=set)

    def add_volume(self, volume: Object) -> None:
        self.objects[f"{VOLUMES}/{volume['metadata']['name']}"] = volume

    async def respond(self, request: web.BaseRequest) -> web.Response:
        path = request.path
        if path in self.unavailable:
            return web.Response(status=503)
        if path in (VOLUMES, CLAIMS) or path.endswith("/secrets"):
            items = [found for url, found in self.objects.items() if url.startswith(f"{path}/")]
            page = {"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": "1"}, "items": items}
            return web.json_response(page)
        if path not in self.objects:
            return web.Response(status=404)
        found = self.objects[path]
        if request.method == "DELETE":
            found["metadata"] |= DELETED
        elif request.method == "PATCH":
            changes = json.loads(await request.text())
            for finalizer in changes["metadata"]["$deleteFromPrimitiveList/finalizers"]:
                found["metadata"]["finalizers"].remove(finalizer)
        if "deletionTimestamp" in found["metadata"] and not found["metadata"]["finalizers"]:
            del self.objects[path]
        return web.json_response(found)


@pytest.fixture
def api() -> ApiServer:
    return ApiServer()


@pytest.fixture
async def provisioner(store: VolumeStore, api: ApiServer, tmp_path: Path) -> AsyncIterator[Provisioner]:
    token_file = tmp_path / "service-account"
    token_file.write_text("token")
    async with RawTestServer(api.respond) as server, Kubernetes(str(server.make_url("")), token_file) as kubernetes:
        yield Provisioner(kubernetes, store, DRIVER, "raftfs")


def released_volume(volume_id: str, changes: Object | None = None) -> Object:
    """Return a PersistentVolume whose files are to be deleted, with ``changes`` to the fields of its sections."""
    volume: Object = {
        "metadata": {
            "name": volume_id,
            "uid": f"uid-{volume_id}",
            "annotations": {PROVISIONED_BY: DRIVER},
            "finalizers": [FINALIZER],
        },
        "spec": {
            "csi": {"driver": DRIVER, "volumeHandle": volume_id},
            "claimRef": {"namespace": "shop", "name": "uploads", "uid": "claim"},
            "persistentVolumeReclaimPolicy": "Delete",
        },
        "status": {"phase": "Released"},
    }
    for section, fields in (changes or {}).items():
        volume[section] |= fields
    return volume


RETAIN = {"persistentVolumeReclaimPolicy": "Retain"}
KEEPS_FILES: dict[str, Object] = {
    "Retain": {"spec": RETAIN},
    "Retain, and the PersistentVolume is deleted": {"spec": RETAIN, "metadata": DELETED},
    "Recycle": {"spec": {"persistentVolumeReclaimPolicy": "Recycle"}},
    "bound": {"status": {"phase": "Bound"}},
    "bound, and the PersistentVolume is deleted": {"status": {"phase": "Bound"}, "metadata": DELETED},
    "available": {"status": {"phase": "Available"}},
    "failed": {"status": {"phase": "Failed"}},
    "reserved for a future claim": {"spec": {"claimRef": {"namespace": "shop", "name": "uploads"}}},
    "created by an administrator": {"metadata": {"annotations": {}}},
    "created by another provisioner": {"metadata": {"annotations": {PROVISIONED_BY: "other"}}},
    "finalizer removed by an administrator": {"metadata": DELETED | {"finalizers": ["kubernetes.io/pv-protection"]}},
    "a deleted copy under another name": {"metadata": DELETED | {"name": "copy"}},
}
DELETES_FILES: dict[str, Object] = {
    "Delete": {},
    "Delete, and the PersistentVolume is deleted": {"metadata": DELETED},
}


async def test_files_are_deleted_only_if_a_released_volume_asks_for_it(
    provisioner: Provisioner, api: ApiServer, store: VolumeStore
) -> None:
    deleted = []
    for case, changes in (KEEPS_FILES | DELETES_FILES).items():
        volume_id = await filled(store)
        volume = released_volume(volume_id, changes)
        api.add_volume(volume)
        await provisioner.reclaim(volume)
        if not await store.client.exists(f"{store.path(volume_id)}/a/file"):
            deleted.append(case)
    assert deleted == list(DELETES_FILES)


async def test_a_deleted_volume_loses_its_token_and_its_object_under_either_policy(
    provisioner: Provisioner, api: ApiServer, store: VolumeStore
) -> None:
    for changes in ({}, {"spec": RETAIN, "metadata": DELETED}):
        volume_id = await filled(store)
        await store.register_token(volume_id, make_token())
        volume = released_volume(volume_id, changes)
        api.add_volume(volume)
        await provisioner.reclaim(volume)
        assert api.objects == {}
        assert await store.volumes_with_token() == set()


async def test_files_are_kept_if_the_policy_has_changed_since_the_watch_reported_it(
    provisioner: Provisioner, api: ApiServer, store: VolumeStore
) -> None:
    volume_id = await filled(store)
    api.add_volume(released_volume(volume_id, {"spec": RETAIN}))
    await provisioner.reclaim(released_volume(volume_id))
    assert await content(store, volume_id) == b"data"


async def test_files_are_kept_if_another_volume_may_use_them(
    provisioner: Provisioner, api: ApiServer, store: VolumeStore
) -> None:
    volume_id = await filled(store)
    volume = released_volume(volume_id)
    copy = released_volume(volume_id, {"metadata": {"name": "copy", "uid": "copy"}})
    api.add_volume(volume)
    api.add_volume(copy)
    with pytest.raises(Conflict, match="copy has the same volumeHandle"):
        await provisioner.reclaim(volume)
    with pytest.raises(InvalidRequest, match="raftfs did not create the PersistentVolume copy"):
        await provisioner.reclaim(copy)
    api.unavailable.add(VOLUMES)
    with pytest.raises(KubernetesError):
        await provisioner.reclaim(volume)
    assert await content(store, volume_id) == b"data"


async def test_an_audit_never_deletes_files_and_revokes_no_token_during_an_outage(
    provisioner: Provisioner, api: ApiServer, store: VolumeStore
) -> None:
    volume_id = await filled(store)
    await store.register_token(volume_id, make_token())
    api.unavailable.add(VOLUMES)
    with pytest.raises(KubernetesError):
        await provisioner.audit()
    assert await store.volumes_with_token() == {volume_id}
    api.unavailable.clear()
    await provisioner.audit()
    assert await store.volumes_with_token() == set()
    assert await existing(store) == {volume_id}


MOVED = {"claimRef": {"namespace": "bank", "name": "ledger", "uid": "second"}}


@pytest.mark.parametrize("changes", [{"spec": MOVED}, {"spec": MOVED | RETAIN, "metadata": DELETED}])
async def test_a_moved_volume_is_restored_only_in_its_last_namespace(
    provisioner: Provisioner, api: ApiServer, store: VolumeStore, changes: Object
) -> None:
    volume_id = await filled(store)
    volume = released_volume(volume_id, changes)
    api.add_volume(volume)
    await provisioner.reclaim(volume)
    for name in ("uploads", "ledger", volume_id):
        with pytest.raises(NotFound):
            await store.restore(request(restore_from=name), set())
    asked = request(namespace="bank", restore_from="ledger")
    await store.restore(asked, set())
    assert await content(store, asked.volume_id) == b"data"


async def test_the_bound_persistent_volume_decides_whose_a_volume_is(provisioner: Provisioner) -> None:
    volume_id = request().volume_id
    first_claim = {"claimRef": {"namespace": "shop", "name": "uploads", "uid": volume_id.removeprefix("pvc-")}}

    def namespaces(*volumes: tuple[str, Object, str]) -> list[str]:
        objects = [
            released_volume(volume_id, {"metadata": {"name": name}, "spec": spec, "status": {"phase": phase}})
            for name, spec, phase in volumes
        ]
        return [one.namespace for one in provisioner.moved_volumes(objects).values()]

    assert namespaces((volume_id, first_claim, "Bound")) == []
    assert namespaces((volume_id, MOVED, "Bound")) == ["bank"]
    assert namespaces((volume_id, MOVED, "Available")) == []
    assert namespaces((volume_id, first_claim, "Released"), ("copy", MOVED, "Bound")) == ["bank"]
    assert namespaces(("copy", MOVED, "Bound"), (volume_id, first_claim, "Bound")) == []
    assert namespaces(("copy", MOVED, "Released"), (volume_id, first_claim, "Bound")) == []


async def test_an_existing_directory_is_neither_deleted_nor_given_a_quota(
    provisioner: Provisioner, api: ApiServer, store: VolumeStore
) -> None:
    """The PersistentVolume even has our annotation, and names a directory that the provisioner could change."""
    volume_id = await filled(store)
    path = store.path(volume_id)
    quota = await store.client.admin.quotas.show(path)
    volume = released_volume("static")
    volume["spec"]["csi"]["volumeAttributes"] = {"path": path}
    api.add_volume(volume)
    claim = {
        "metadata": {"namespace": "shop", "name": "uploads", "uid": "claim", "finalizers": []},
        "spec": {"volumeName": "static", "resources": {"requests": {"storage": "2Gi"}}},
        "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}},
    }
    api.objects["/api/v1/namespaces/shop/persistentvolumeclaims/uploads"] = claim
    with pytest.raises(InvalidRequest, match="with `raftfs quota` instead"):
        await provisioner.expand(claim)
    with pytest.raises(InvalidRequest, match="its files are kept"):
        await provisioner.reclaim(volume)
    await provisioner.audit()
    assert await content(store, volume_id) == b"data"
    assert await store.client.admin.quotas.show(path) == quota
