"""The life of volumes with the chart's provisioner, as docs/how-to/kubernetes-volumes.md describes it."""

import asyncio
import base64
from dataclasses import dataclass, replace
from typing import Any, Final

from raftfs import errors
from raftfs.client import AsyncClient
from tests.kubernetes.harness.cluster import READY_S_MAX, Kubernetes, Object, expect
lazy from tests.kubernetes.scenario import KubernetesScenario

_TOKENS_NAMESPACE: Final = "csi-raftfs-tokens"
_PROVISIONER: Final = "app.kubernetes.io/component=provisioner"
_RESTORE: Final = "raftfs/restore-from"
_TIMEOUT: Final = f"--timeout={READY_S_MAX}s"


def claim(name: str, restore_from: str | None = None, storage_class: str = "raftfs", **spec: Any) -> Object:
    metadata = {"name": name, "annotations": {} if restore_from is None else {_RESTORE: restore_from}}
    spec |= {"storageClassName": storage_class, "accessModes": ["ReadWriteMany"]}
    spec |= {"resources": {"requests": {"storage": "1Mi"}}}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}


def storage_class(name: str, driver: str = "csi.raftfs", **fields: Any) -> Object:
    head = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name}}
    return head | {"provisioner": driver} | fields


@dataclass
class Tenant:
    """A namespace with claims, and an administrator's view of the store."""

    scenario: KubernetesScenario
    kubernetes: Kubernetes
    admin: AsyncClient

    async def bind(self, *claims: Object) -> list[str]:
        """Create the claims, and return their volumes once they are bound."""
        await self.kubernetes.apply(*claims)
        names = [f"pvc/{one['metadata']['name']}" for one in claims]
        await self.kubernetes.kubectl("wait", "--for=jsonpath={.status.phase}=Bound", _TIMEOUT, *names)
        output = await self.kubernetes.kubectl("get", *names, "--no-headers", "-o", "custom-columns=:.spec.volumeName")
        return output.split()

    async def wait_for_event(self, about: str, text: str) -> None:
        async def is_reported() -> bool:
            selector = f"--field-selector=involvedObject.name={about}"
            return text in await self.kubernetes.kubectl("get", "events", "--all-namespaces", selector)

        await self.scenario.wait_until(f"an event about {about} says: {text}", is_reported)

    async def wait_until_gone(self, *volumes: str) -> None:
        await self.kubernetes.kubectl("wait", "--for=delete", _TIMEOUT, *(f"pv/{one}" for one in volumes))

    async def token(self, volume: str) -> str:
        secret = await Kubernetes(self.kubernetes.folder, _TOKENS_NAMESPACE).get("secret", volume)
        return "" if secret is None else base64.b64decode(secret["data"]["token"]).decode()

    async def can_list(self, token: str, volume: str) -> bool:
        async with AsyncClient._from_options(replace(self.admin.options, token=token, cert=None, key=None)) as client:
            try:
                await client.admin.quotas.show(f"/volumes/{volume}")
            except errors.Forbidden, errors.Unauthorized:
                return False
            return True

    async def leftovers(self, *volumes: str) -> list[str]:
        """Return the directories, tokens and Secrets that these volumes still have."""
        secrets = await Kubernetes(self.kubernetes.folder, _TOKENS_NAMESPACE).list("secrets")
        found = [f"Secret {one['metadata']['name']}" for one in secrets]
        found += [f"token {one.name}" for one in await self.admin.admin.tokens.list()]
        found += [one.path for top in ("/volumes", "/volumes/.claims") async for one in self.admin.list(top)]
        return [one for one in found if any(volume in one for volume in volumes)]

    async def restart_provisioner(self) -> None:
        await self.scenario.kubernetes.kubectl("delete", "pod", f"--selector={_PROVISIONER}")


async def provisioning(scenario: KubernetesScenario) -> None:
    await scenario.kubernetes.enforce("privileged")
    await scenario.release.upgrade({"csi.enabled": True})
    async with scenario.release.connect() as admin:
        shop = Tenant(scenario, await scenario.kubernetes.create_namespace("shop"), admin)
        bank = Tenant(scenario, await scenario.kubernetes.create_namespace("bank"), admin)
        uploads, other = await shop.bind(claim("uploads"), claim("other"))
        token = await shop.token(uploads)
        expect(await shop.can_list(token, uploads), "a volume's token is rejected")
        expect(not await shop.can_list(token, other), "a volume's token can read another volume")
        await _rejections(bank)
        await _quota_and_expansion(shop)
        restored = await _delete_and_restore(shop, bank, uploads)
        await _copied_persistent_volume(shop, other)
        await _retain(shop)
        await _audit(shop, restored)
        await _namespace_deleted_while_the_provisioner_is_killed(bank)
        await shop.kubernetes.kubectl("delete", "namespace", "shop", "--wait=false")


async def _rejections(bank: Tenant) -> None:
    forged = claim("forged", storage_class="missing")
    forged["metadata"]["annotations"]["volume.kubernetes.io/storage-provisioner"] = "csi.raftfs"
    await bank.kubernetes.apply(
        storage_class("typo", parameters={"group": "1"}),
        claim("block", volumeMode="Block"),
        claim("clone", dataSource={"kind": "PersistentVolumeClaim", "name": "block"}),
        claim("typo", storage_class="typo"),
        forged,
    )
    await bank.wait_for_event("block", "volumeMode: Filesystem")
    await bank.wait_for_event("clone", _RESTORE)
    await bank.wait_for_event("typo", "'group' is unknown")
    await bank.wait_for_event("forged", "no StorageClass 'missing'")


async def _quota_and_expansion(shop: Tenant) -> None:
    restricted = {
        "runAsNonRoot": True,
        "runAsUser": 1234,
        "runAsGroup": 1234,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    container = {"name": "app", "image": shop.scenario.release.image, "command": ["sleep", "infinity"]}
    container |= {"securityContext": restricted, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": "uploads"}}
    spec = {"containers": [container], "volumes": [volume], "terminationGracePeriodSeconds": 1}
    await shop.kubernetes.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec})
    await shop.kubernetes.wait_ready("app")
    await shop.kubernetes.execute("app", "sh", "-c", "echo precious > /data/file")
    write = ("dd", "if=/dev/zero", "of=/data/large", "bs=1200K", "count=1", "conv=fsync")
    complaint = await shop.kubernetes.execute("app", *write, must_fail=True)
    expect("quota exceeded" in complaint, f"a write beyond the claim's size failed with: {complaint}")
    larger = '{"spec": {"resources": {"requests": {"storage": "1.5Mi"}}}}'
    await shop.kubernetes.kubectl("patch", "pvc", "uploads", "--patch", larger)
    await shop.kubernetes.kubectl("wait", "--for=jsonpath={.status.capacity.storage}=1536Ki", "pvc/uploads", _TIMEOUT)
    await shop.kubernetes.execute("app", *write)
    await shop.kubernetes.kubectl("delete", "pod", "app")


async def _delete_and_restore(shop: Tenant, bank: Tenant, volume: str) -> str:
    await shop.kubernetes.kubectl("delete", "pvc", "uploads")
    await shop.wait_until_gone(volume)
    expect(not (left := await shop.leftovers(volume)), f"a deleted volume has left {left}")
    await bank.kubernetes.apply(claim("foreign", volume))
    await bank.wait_for_event("foreign", "in the namespace bank")
    (restored,) = await shop.bind(claim("uploads", "uploads"))
    expect(await shop.admin.read(f"/volumes/{restored}/file") == b"precious\n", "the restored file differs")
    await shop.wait_for_event("uploads", "more than the claim's size")
    return restored


async def _copied_persistent_volume(shop: Tenant, volume: str) -> None:
    """Neither the copy nor the original deletes the files while the other exists."""
    original = await shop.kubernetes.get("pv", volume)
    metadata = {key: original["metadata"][key] for key in ("annotations", "finalizers")} | {"name": "copy"}
    spec = original["spec"] | {"claimRef": {"namespace": "shop", "name": "gone", "uid": "gone"}}
    await shop.kubernetes.apply({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec})
    await shop.wait_for_event("copy", "raftfs did not create")
    await shop.kubernetes.kubectl("delete", "pvc", "other")
    await shop.wait_for_event(volume, "has the same volumeHandle")
    expect(await shop.can_list(await shop.token(volume), volume), "a volume with two PersistentVolumes was deleted")
    await shop.kubernetes.kubectl("delete", "pv", "copy")
    await shop.wait_until_gone(volume)


async def _retain(shop: Tenant) -> None:
    await shop.kubernetes.apply(storage_class("retain", reclaimPolicy="Retain"))
    (volume,) = await shop.bind(claim("kept", storage_class="retain"))
    await shop.admin.write(f"/volumes/{volume}/file", b"kept")
    await shop.kubernetes.kubectl("delete", "pvc/kept", f"pv/{volume}")
    left = await shop.leftovers(volume)
    expect(left == [f"/volumes/{volume}", f"/volumes/.claims/{volume}"], f"a retained volume has left {left}")
    (adopted,) = await shop.bind(claim("kept", "kept"))
    expect(await shop.admin.read(f"/volumes/{adopted}/file") == b"kept", "the retained file differs")
    await shop.kubernetes.kubectl("delete", f"pv/{adopted}", "pvc/kept")  # this order must delete the files, too
    expect(not (left := await shop.leftovers(volume, adopted)), f"a deleted PersistentVolume has left {left}")


async def _audit(shop: Tenant, volume: str) -> None:
    """A store that was restored from a backup has no quotas and tokens, and lacks the newest volumes."""
    (lost,) = await shop.bind(claim("lost"))
    old_token = await shop.token(volume)
    await shop.admin.remove(f"/volumes/{lost}", recursive=True)
    await shop.admin.admin.quotas.set(f"/volumes/{volume}")
    await shop.admin.admin.tokens.revoke(
        next(one.name for one in await shop.admin.admin.tokens.list() if volume in one.name)
    )
    await shop.restart_provisioner()
    await shop.wait_for_event("lost", "from a backup")
    await shop.wait_for_event("uploads", "has been replaced")
    expect((await shop.admin.admin.quotas.show(f"/volumes/{volume}")).bytes_max == 2**20, "the quota was not restored")
    expect(await shop.can_list(await shop.token(volume), volume), "the new token is rejected")
    expect(not await shop.can_list(old_token, volume), "a revoked token is valid again")
    expect(not await shop.admin.exists(f"/volumes/{lost}"), "an empty volume has replaced a lost one")


async def _namespace_deleted_while_the_provisioner_is_killed(bank: Tenant) -> None:
    release = bank.scenario.kubernetes
    (first,) = (pod["metadata"]["name"] for pod in await release.list("pods", _PROVISIONER))
    await release.wait_ready(first)
    await release.kubectl("scale", "deployment", f"--selector={_PROVISIONER}", "--replicas=2")
    await bank.kubernetes.apply(*(claim(f"burst-{n}") for n in range(10)))
    await release.kill(first)
    await bank.bind(claim("burst-9"))
    await bank.kubernetes.apply(*(claim(f"late-{n}") for n in range(10)))
    volumes = [f"pvc-{one['metadata']['uid']}" for one in await bank.kubernetes.list("pvc")]
    await asyncio.gather(bank.kubernetes.kubectl("delete", "namespace", "bank"), bank.restart_provisioner())

    async def is_clean() -> bool:
        names = {one["metadata"]["name"] for one in await bank.kubernetes.list("pv")}
        return names.isdisjoint(volumes) and not await bank.leftovers(*volumes)

    await bank.scenario.wait_until("the volumes of a deleted namespace have left nothing", is_clean)
    await release.kubectl("scale", "deployment", f"--selector={_PROVISIONER}", "--replicas=1")
