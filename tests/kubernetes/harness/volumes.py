"""Local PersistentVolumes, and access to their directories from outside the pods."""

from pathlib import Path
from typing import Final

from tests.kubernetes.harness.cluster import Kubernetes, Object, expect

_CLASS: Final = "local"
_COUNT: Final = 40


async def create(kubernetes: Kubernetes, folder: Path) -> None:
    """Create the default StorageClass, and its volumes below ``folder``. A volume is bound at most once."""
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": _CLASS, "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "kubernetes.io/no-provisioner",
        "allowVolumeExpansion": True,  # nothing resizes these volumes, except phases/enlargement.py
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    await kubernetes.apply(storage_class, *(_create_volume(folder / f"local-{number}") for number in range(_COUNT)))


async def directory_of(kubernetes: Kubernetes, claim: str) -> Path:
    """Return the directory of the volume that a PersistentVolumeClaim is bound to."""
    found = await kubernetes.get("pvc", claim)
    expect(found, f"there is no claim {claim}")
    volume = await kubernetes.get("pv", found["spec"]["volumeName"])
    return Path(volume["spec"]["local"]["path"])


def absence_label(volume: str) -> str:
    """Return the label of a node that does not have this volume. All nodes share the machine's disk, so a label can
    move a volume, although its node affinity is immutable."""
    return f"lacks-{volume}"


def _create_volume(directory: Path) -> Object:
    directory.mkdir(parents=True)
    (directory / "lost+found").mkdir(mode=0o700)  # as on a new ext4 file system
    on_node = {"key": absence_label(directory.name), "operator": "DoesNotExist"}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": directory.name},
        "spec": {
            "storageClassName": _CLASS,
            "capacity": {"storage": "1Ti"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(directory)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
        },
    }
