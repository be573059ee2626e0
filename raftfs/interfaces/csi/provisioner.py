"""The steps that create, expand and delete volumes. The caller holds the lease.

Each step reads its object again, because the watch may be behind, and can be interrupted anywhere. A finalizer keeps
the claim until its PersistentVolume exists, and the PersistentVolume until the store is cleaned up. So files are only
ever deleted because of an object that asks for it, never because an object is missing.
"""

import logging
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Final

from raftfs.common.net.tokens import make_token
from raftfs.common.redaction import redact
from raftfs.errors import Conflict, InvalidRequest, NotADirectory, NotFound
from raftfs.interfaces.csi import claims
from raftfs.interfaces.csi.claims import FINALIZER, PROVISIONED_BY, parse_size, requested_size
from raftfs.interfaces.csi.kubernetes import Kubernetes, Object
from raftfs.interfaces.csi.volume_store import ClaimName, VolumeStore
from raftfs.interfaces.csi.volumes import TOKEN_KEY, is_volume_id

log = logging.getLogger("raftfs.csi")

CLAIMS: Final = "/api/v1/persistentvolumeclaims"
VOLUMES: Final = "/api/v1/persistentvolumes"

_WANTED_PROVISIONER: Final = "volume.kubernetes.io/storage-provisioner"
"""Kubernetes sets this annotation when no existing volume fits a claim, and its binding mode allows a new one."""
_LEGACY_CLASS: Final = "volume.beta.kubernetes.io/storage-class"
_DRIVER_LABEL: Final = "raftfs/driver"


class Provisioner:
    def __init__(self, kubernetes: Kubernetes, store: VolumeStore, driver: str, secret_namespace: str) -> None:
        self.kubernetes, self.store, self.driver = kubernetes, store, driver
        self._secret_namespace = secret_namespace
        self._secrets = f"/api/v1/namespaces/{secret_namespace}/secrets"

    def needs_provisioning(self, claim: Object) -> bool:
        is_ours = claim["metadata"].get("annotations", {}).get(_WANTED_PROVISIONER) == self.driver
        return is_ours and (_has_finalizer(claim) or _is_waiting(claim))

    def needs_expansion(self, claim: Object, volumes_by_name: Mapping[str, Object]) -> bool:
        volume, status = volumes_by_name.get(claim["spec"].get("volumeName")), claim.get("status", {})
        if volume is None or self._handle(volume) is None or status.get("phase") != "Bound":
            return False
        try:
            return parse_size(requested_size(claim)) > parse_size(status["capacity"]["storage"])
        except InvalidRequest:
            return True  # ``expand`` reports it

    def needs_reclaiming(self, volume: Object) -> bool:
        if self._handle(volume) is None:
            return False
        is_deleted = "deletionTimestamp" in volume["metadata"] and volume["status"].get("phase") != "Bound"
        return self._is_to_be_deleted(volume) or (is_deleted and _has_finalizer(volume))

    def moved_volumes(self, volumes: Iterable[Object]) -> dict[str, ClaimName]:
        """Return the claims of the volumes that were created for another claim, by volume ID. Only the namespace of
        that claim may restore such a volume."""
        by_handle = defaultdict[str, list[Object]](list)
        for volume in volumes:
            if (handle := self._handle(volume)) is not None and is_volume_id(handle):
                by_handle[handle].append(volume)
        moved = {}
        for volume_id, same_handle in by_handle.items():
            reference = _latest_claim(volume_id, same_handle)
            if reference is not None and f"pvc-{reference['uid']}" != volume_id:
                moved[volume_id] = ClaimName(reference["namespace"], reference["name"])
        return moved

    async def provision(self, seen: Object) -> None:
        if (claim := await self._reread(seen)) is None or not self.needs_provisioning(claim):
            return
        volume_id, meta = claims.volume_id_for(claim), claim["metadata"]
        if await self.kubernetes.get(f"{VOLUMES}/{volume_id}") is None:
            if _is_waiting(claim):
                await self._create(claim)
            elif volume_id not in await self._handles_in_use():
                await self._delete_token(volume_id)
                await self.store.abandon(volume_id, meta["namespace"], meta["name"])
                log.info("abandoned %s: its claim no longer needs it", volume_id)
        await self._remove_finalizer(claim)

    async def _create(self, claim: Object) -> None:
        storage_class = await self._storage_class(claim)
        request = claims.check_claim(claim, storage_class)
        if not _has_finalizer(claim):  # Kubernetes rejects this if the claim is being deleted by now
            changes = {"metadata": {"uid": claim["metadata"]["uid"], "finalizers": [FINALIZER]}}
            await self.kubernetes.patch(_url(claim), changes, "strategic-merge")
        if request.restore_from is None:
            await self.store.create(request)
        else:
            # A claim that is still being provisioned has no PersistentVolume, but its volume is not free.
            in_use = {claims.volume_id_for(one) for one in await self.kubernetes.list(CLAIMS) if _has_finalizer(one)}
            await self.store.restore(request, in_use | await self._handles_in_use())
        used_bytes = await self.store.grow_quota(request.volume_id, request.size_bytes)
        has_secret = await self.kubernetes.get(f"{self._secrets}/{request.volume_id}") is not None
        if not has_secret or request.volume_id not in await self.store.volumes_with_token():
            await self._issue_token(request.volume_id)
        await self.kubernetes.create(VOLUMES, claims.persistent_volume(claim, storage_class, self._secret_namespace))
        origin = "" if request.restore_from is None else f", restored from {request.restore_from}"
        await self._report(claim, "ProvisioningSucceeded", f"created {self.store.path(request.volume_id)}{origin}")
        if used_bytes > request.size_bytes:
            message = f"the restored files take {used_bytes} bytes, which is more than the claim's size: expand it"
            await self.kubernetes.event(claim, "VolumeFull", message)

    async def _storage_class(self, claim: Object) -> Object:
        """Anyone can annotate a claim, so the class decides whether it is ours."""
        name = claim["metadata"]["annotations"].get(_LEGACY_CLASS) or claim["spec"].get("storageClassName")
        for found in await self.kubernetes.list("/apis/storage.k8s.io/v1/storageclasses"):
            if found["metadata"]["name"] == name and found["provisioner"] == self.driver:
                return found
        raise NotFound(f"there is no StorageClass {name!r} with the provisioner {self.driver}: create it")

    async def expand(self, seen: Object) -> None:
        if (claim := await self._reread(seen)) is None:
            return
        name, size = claim["spec"]["volumeName"], requested_size(claim)
        volume = await self.kubernetes.get(f"{VOLUMES}/{name}")
        if volume is None or not self.needs_expansion(claim, {name: volume}):
            return
        self._require_provisioned(volume, "raise the quota with `raftfs quota` instead")
        size = max(size, volume["spec"]["capacity"]["storage"], key=parse_size)
        await self.store.grow_quota(name, parse_size(size))
        capacity = {"capacity": {"storage": size}}
        await self.kubernetes.patch(_url(volume), _if_unchanged(volume) | {"spec": capacity})
        await self.kubernetes.patch(f"{_url(claim)}/status", _if_unchanged(claim) | {"status": capacity})
        await self._report(claim, "VolumeResizeSuccessful", f"raised the quota of {self.store.path(name)} to {size}")

    async def reclaim(self, seen: Object) -> None:
        if (volume := await self._reread(seen)) is None or not self.needs_reclaiming(volume):
            return
        name, is_deleted = volume["metadata"]["name"], "deletionTimestamp" in volume["metadata"]
        same_handle = [one for one in await self.kubernetes.list(VOLUMES) if self._handle(one) == self._handle(volume)]
        # After this step, nothing says which claim had the volume last.
        await self.store.update_records(self.moved_volumes(same_handle))
        if not self._is_provisioned(volume) and is_deleted:  # a copy, which includes our finalizer
            return await self._remove_finalizer(volume)
        self._require_provisioned(volume, "its files are kept; delete the PersistentVolume yourself")
        others = [one["metadata"]["name"] for one in same_handle if one["metadata"]["name"] != name]
        deletes_files = self._is_to_be_deleted(volume)
        if deletes_files and others:
            raise Conflict(
                f"the files are kept, because the PersistentVolume {others[0]} has the same volumeHandle: delete that "
                "one, or set the reclaim policy of this one to Retain"
            )
        if not others:
            await self._delete_token(name)
        if deletes_files:
            await self.store.delete(name)
            await self.kubernetes.delete(_url(volume), uid=volume["metadata"]["uid"])
        await self._remove_finalizer(volume)
        log.info("%s %s", "deleted" if deletes_files else "retained", self.store.path(name))

    async def audit(self) -> None:
        """Restore the quotas and tokens that are missing, as they are in a store that was restored from a backup,
        update the records of moved volumes, and delete the tokens and Secrets that no PersistentVolume uses."""
        volumes = [one for one in await self.kubernetes.list(VOLUMES) if is_volume_id(self._handle(one) or "")]
        await self.store.update_records(self.moved_volumes(volumes))
        listed = await self.kubernetes.list(self._secrets, labelSelector=f"{_DRIVER_LABEL}={self.driver}")
        secrets = set(filter(is_volume_id, (secret["metadata"]["name"] for secret in listed)))
        tokens = await self.store.volumes_with_token()
        in_use = {volume["spec"]["csi"]["volumeHandle"] for volume in volumes}
        await self.store.delete_stale_records(in_use)
        for unused in (secrets | tokens) - in_use:
            await self._delete_token(unused)
            log.info("revoked the token of %s, which has no PersistentVolume", unused)
        quotas = {quota.path: quota.bytes_max or 0 for quota in await self.store.client.admin.quotas.list()}
        for volume in volumes:
            if not self._is_provisioned(volume) or self.needs_reclaiming(volume):
                continue
            volume_id = volume["metadata"]["name"]
            about = volume["spec"]["claimRef"] if volume["status"].get("phase") == "Bound" else None
            about = volume if about is None else about | {"metadata": about}
            try:
                size_bytes = parse_size(volume["spec"]["capacity"]["storage"])
                if quotas.get(self.store.path(volume_id), 0) < size_bytes:
                    await self.store.grow_quota(volume_id, size_bytes)
            except (NotFound, NotADirectory, InvalidRequest) as error:
                log.warning("%s: %s", volume_id, error)
                await self.kubernetes.event(about, "VolumeUnusable", str(error))
                continue
            if volume_id not in secrets or volume_id not in tokens:
                await self._issue_token(volume_id)
                message = "the volume's token was missing and has been replaced: stop all its pods, then start them"
                await self.kubernetes.event(about, "TokenReplaced", message)

    async def _issue_token(self, volume_id: str) -> None:
        """In this order, a token that the store accepts is always the one in the Secret. A revoked token is never
        registered again."""
        await self._delete_token(volume_id)
        token = redact(make_token())
        metadata = {"name": volume_id, "labels": {_DRIVER_LABEL: self.driver}}
        await self.kubernetes.create(
            self._secrets, {"metadata": metadata, "stringData": {TOKEN_KEY: token}, "immutable": True}
        )
        await self.store.register_token(volume_id, token)
        log.info("issued a token for %s", volume_id)

    async def _delete_token(self, volume_id: str) -> None:
        """The Secret is read first, so that a provisioner that resumes after a pause spares its successor's."""
        secret = await self.kubernetes.get(f"{self._secrets}/{volume_id}")
        await self.store.revoke_token(volume_id)
        if secret is not None:
            await self.kubernetes.delete(f"{self._secrets}/{volume_id}", uid=secret["metadata"]["uid"])

    def _handle(self, volume: Object) -> str | None:
        """Return the unchecked volume ID, or None for a PersistentVolume of another driver."""
        source = volume["spec"].get("csi", {})
        return str(source["volumeHandle"]) if source.get("driver") == self.driver else None

    async def _handles_in_use(self) -> set[str]:
        return {handle for volume in await self.kubernetes.list(VOLUMES) if (handle := self._handle(volume))}

    def _is_provisioned(self, volume: Object) -> bool:
        """Names are unique, so only one PersistentVolume with a given handle passes this test."""
        name = volume["metadata"]["name"]
        return self._has_our_annotation(volume) and is_volume_id(name) and self._handle(volume) == name

    def _require_provisioned(self, volume: Object, advice: str) -> None:
        if not self._is_provisioned(volume):
            raise InvalidRequest(f"raftfs did not create the PersistentVolume {volume['metadata']['name']}: {advice}")

    def _has_our_annotation(self, volume: Object) -> bool:
        return bool(volume["metadata"].get("annotations", {}).get(PROVISIONED_BY) == self.driver)

    def _is_to_be_deleted(self, volume: Object) -> bool:
        is_released = volume["status"].get("phase") == "Released" and "uid" in volume["spec"].get("claimRef", {})
        has_policy = volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
        is_finished = "deletionTimestamp" in volume["metadata"] and not _has_finalizer(volume)
        return is_released and has_policy and self._has_our_annotation(volume) and not is_finished

    async def _reread(self, seen: Object) -> Object | None:
        found = await self.kubernetes.get(_url(seen))
        return found if found is not None and found["metadata"]["uid"] == seen["metadata"]["uid"] else None

    async def _remove_finalizer(self, seen: Object) -> None:
        """Kubernetes changes the object at the same time, so this patch names one finalizer and no version."""
        changes = {"metadata": {"uid": seen["metadata"]["uid"], "$deleteFromPrimitiveList/finalizers": [FINALIZER]}}
        if (found := await self._reread(seen)) is not None and _has_finalizer(found):
            await self.kubernetes.patch(_url(found), changes, "strategic-merge")

    async def _report(self, claim: Object, reason: str, message: str) -> None:
        log.info("%s/%s: %s", claim["metadata"]["namespace"], claim["metadata"]["name"], message)
        await self.kubernetes.event(claim, reason, message, warning=False)


def _url(found: Object) -> str:
    meta = found["metadata"]
    if "namespace" in meta:
        return f"/api/v1/namespaces/{meta['namespace']}/persistentvolumeclaims/{meta['name']}"
    return f"{VOLUMES}/{meta['name']}"


def _latest_claim(volume_id: str, volumes: list[Object]) -> Object | None:
    """Return the ``claimRef`` of a volume's current or last claim, given all PersistentVolumes with its handle. A bound
    one decides: the original if it is bound, or else an administrator's copy."""
    candidates = [one for one in volumes if one["status"].get("phase") == "Bound"]
    if len(candidates) > 1:
        candidates = [one for one in candidates if one["metadata"]["name"] == volume_id]
    elif len(volumes) == 1 and volumes[0]["status"].get("phase") == "Released":
        candidates = volumes
    if not candidates:
        return None
    reference: Object = candidates[0]["spec"].get("claimRef", {})
    return reference if "uid" in reference else None


def _if_unchanged(found: Object) -> Object:
    return {"metadata": {"resourceVersion": found["metadata"]["resourceVersion"]}}


def _has_finalizer(found: Object) -> bool:
    return FINALIZER in found["metadata"].get("finalizers", [])


def _is_waiting(claim: Object) -> bool:
    return not claim["spec"].get("volumeName") and "deletionTimestamp" not in claim["metadata"]
