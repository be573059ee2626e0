"""Checks a PersistentVolumeClaim and its StorageClass, and describes the PersistentVolume that they ask for."""

import math
import re
import stat
from collections.abc import Mapping
from dataclasses import dataclass
from fractions import Fraction
from typing import Final

from raftfs import limits
from raftfs.common.disk.file_attributes import GID, MODE, UID, mode_text
from raftfs.errors import InvalidRequest
from raftfs.interfaces.csi.kubernetes import Object
from raftfs.interfaces.csi.volumes import check_mount_options, check_volume_id, is_owner_id

RESTORE_FROM: Final = "raftfs/restore-from"
"""The annotation of a new claim that names an earlier claim of its namespace, or the volume of one."""
PROVISIONED_BY: Final = "pv.kubernetes.io/provisioned-by"
FINALIZER: Final = "raftfs/volume"

_RESERVED_PREFIX: Final = "csi.storage.k8s.io/"
"""Such parameters name a file system type or Secrets. A volume needs neither: it has a token of its own."""
_QUANTITY: Final = re.compile(r"\+?([0-9]+\.?[0-9]*|\.[0-9]+)(?:([KMGTPE]i|[numkMGTPE])|[eE]([+-]?[0-9]{1,3}))?")
_FACTORS: Final = {
    **{f"{letter}i": Fraction(1024) ** power for power, letter in enumerate("KMGTPE", 1)},
    **{letter: Fraction(1000) ** power for power, letter in enumerate("num kMGTPE", -3)},
}
_UNSUPPORTED_FIELDS: Final = {
    "dataSourceRef": f"data sources are not supported: to restore a deleted claim, use the annotation {RESTORE_FROM}",
    "dataSource": f"data sources are not supported: to restore a deleted claim, use the annotation {RESTORE_FROM}",
    "selector": "a new volume cannot match a selector: create the claim without one",
    "volumeAttributesClassName": "volume attributes classes are not supported: create the claim without one",
}


@dataclass(frozen=True)
class VolumeRequest:
    """``attributes``: the mode, owner and group of the top directory, as metadata."""

    volume_id: str
    namespace: str
    claim: str
    size_bytes: int
    attributes: Mapping[str, str]
    restore_from: str | None = None


def parse_size(quantity: str) -> int:
    """Return the bytes in a Kubernetes quantity such as 1.5Gi, 500M or 1e9, rounded up. Raises InvalidRequest."""
    if (found := _QUANTITY.fullmatch(quantity)) is not None:
        number, suffix, exponent = found.groups()
        size = math.ceil(Fraction(number) * _FACTORS.get(suffix, 1) * Fraction(10) ** int(exponent or 0))
        if 0 < size <= limits.QUOTA_BYTES_MAX:
            return size
    raise InvalidRequest(f"the size {quantity} is not supported: request between 1 byte and 8Pi")


def requested_size(claim: Object) -> str:
    return str(claim["spec"]["resources"]["requests"]["storage"])


def volume_id_for(claim: Object) -> str:
    """The API server assigns the UID, so every attempt uses the same ID and no user can choose it."""
    return check_volume_id(f"pvc-{claim['metadata']['uid']}")


def check_claim(claim: Object, storage_class: Object) -> VolumeRequest:
    """Raise InvalidRequest, with the next step, for anything that the volume would not provide."""
    meta, spec = claim["metadata"], claim["spec"]
    if spec.get("volumeMode", "Filesystem") != "Filesystem":
        raise InvalidRequest("block volumes are not supported: create the claim with volumeMode: Filesystem")
    for field, message in _UNSUPPORTED_FIELDS.items():
        if spec.get(field):
            raise InvalidRequest(message)
    for key in meta.get("annotations", {}):
        if key.startswith("raftfs/") and key != RESTORE_FROM:  # after a typo, a restore would give an empty volume
            raise InvalidRequest(f"the annotation {key} is unknown: remove it, or use {RESTORE_FROM}")
    try:
        if storage_class.get("allowedTopologies"):
            raise InvalidRequest("allowedTopologies is not supported, because every node can mount every volume")
        check_mount_options(storage_class.get("mountOptions", []))
        attributes = _directory_attributes(storage_class.get("parameters", {}))
    except InvalidRequest as error:
        name = storage_class["metadata"]["name"]
        raise InvalidRequest(f"{error}. Correct the StorageClass {name}; this claim is then retried") from None
    return VolumeRequest(
        volume_id_for(claim),
        meta["namespace"],
        meta["name"],
        parse_size(requested_size(claim)),
        attributes,
        meta.get("annotations", {}).get(RESTORE_FROM),
    )


def _directory_attributes(parameters: Mapping[str, str]) -> dict[str, str]:
    """Without an owner or group, everyone can write, because the user of the pods is not known."""
    for name, value in parameters.items():
        if name.startswith(_RESERVED_PREFIX):
            continue
        if name not in (UID, GID, MODE):
            raise InvalidRequest(f"the parameter {name!r} is unknown: use uid, gid or mode")
        if name == MODE and not re.fullmatch(r"0?[0-7]{3,4}", value):
            raise InvalidRequest(f"the parameter mode is {value!r}: use an octal number in quotes, such as '2770'")
        if name != MODE and not is_owner_id(value):
            raise InvalidRequest(f"the parameter {name} is {value!r}: use a numeric ID")
    mode = parameters.get(MODE, "2770" if parameters.keys() & {UID, GID} else "777")
    owner = {name: str(int(parameters.get(name, 0))) for name in (UID, GID)}
    return owner | {MODE: mode_text(stat.S_IFDIR | int(mode, 8))}


def persistent_volume(claim: Object, storage_class: Object, secret_namespace: str) -> Object:
    """Return the PersistentVolume for a checked claim. Kubernetes binds the two because of ``claimRef``."""
    volume_id, driver = volume_id_for(claim), storage_class["provisioner"]
    reference = {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}
    return {
        "metadata": {"name": volume_id, "annotations": {PROVISIONED_BY: driver}, "finalizers": [FINALIZER]},
        "spec": {
            "capacity": {"storage": requested_size(claim)},
            # The kubelet passes only the first mode to the node plugin, which mounts read-only for ReadOnlyMany.
            "accessModes": sorted(claim["spec"]["accessModes"], key=lambda mode: mode == "ReadOnlyMany"),
            "claimRef": reference | {"apiVersion": "v1", "kind": "PersistentVolumeClaim"},
            "storageClassName": storage_class["metadata"]["name"],
            "persistentVolumeReclaimPolicy": storage_class["reclaimPolicy"],
            "mountOptions": storage_class.get("mountOptions", []),
            "csi": {
                "driver": driver,
                "volumeHandle": volume_id,
                "nodeStageSecretRef": {"namespace": secret_namespace, "name": volume_id},
            },
        },
    }
