"""A phase of the Kubernetes test: unprivileged pods write where other interfaces have written, and `df` in a pod."""

from typing import Final

import yaml

from tests.kubernetes.harness import manual
from tests.kubernetes.harness.cluster import Kubernetes, Object, expect
from tests.kubernetes.phases.provisioning import claim
from tests.kubernetes.scenario import KubernetesScenario

_PAGE: Final = "docs/how-to/kubernetes-volumes.md"
_NAMESPACE: Final = "permissions"  # instead of the manual's, which other phases use
_OPENSHIFT_ID: Final = 1_000_680_000
_GIB: Final = 1024**3
_UPLOAD_BYTES: Final = 40_960


async def volume_permissions(scenario: KubernetesScenario) -> None:
    """The manual's pod and one with IDs as OpenShift assigns them share a default volume, and one of a group."""
    if not scenario.release.values.get("csi", {}).get("enabled"):
        await scenario.kubernetes.enforce("privileged")
        await scenario.release.upgrade({"csi.enabled": True})
    kubernetes = await scenario.kubernetes.create_namespace(_NAMESPACE, "baseline")
    app = _pod(scenario)
    assigned = _pod(scenario)
    assigned["metadata"]["name"] = "assigned"
    assigned["spec"]["securityContext"] = {"runAsUser": _OPENSHIFT_ID, "fsGroup": _OPENSHIFT_ID}
    claims = _example("PersistentVolumeClaim"), claim("team", storage_class="raftfs-team")
    await kubernetes.apply(_example("StorageClass"), *claims, app, assigned)
    await kubernetes.wait_ready("app", "assigned")
    uploads, team = [(await kubernetes.get("pvc", name))["spec"]["volumeName"] for name in ("uploads", "team")]
    async with scenario.release.connect() as client:
        for volume in (uploads, team):
            await client.write(f"/volumes/{volume}/photos/first", bytes(_UPLOAD_BYTES), parents=True)
        await _check_size(scenario, kubernetes)
        await _check_writes(kubernetes)
        await kubernetes.delete_pods("app", "assigned")
        await kubernetes.kubectl("delete", "pvc/uploads", "pvc/team", f"pv/{team}", "storageclass/raftfs-team")
        await client.remove(f"/volumes/{team}", recursive=True)  # its class retains it
    await kubernetes.kubectl("delete", "namespace", _NAMESPACE, "--wait=false")


async def _check_size(scenario: KubernetesScenario, kubernetes: Kubernetes) -> None:
    async def wait_for_df(size_bytes: int) -> None:
        async def is_shown() -> bool:
            output = await kubernetes.execute("app", "df", "--block-size=1", "--output=size,used", "/data")
            return output.split()[-2:] == [str(size_bytes), str(_UPLOAD_BYTES)]

        await scenario.wait_until(f"df shows {_UPLOAD_BYTES} of {size_bytes} bytes as used", is_shown)

    await wait_for_df(10 * _GIB)
    expand = manual.example("Size and expansion", "kubectl patch", _PAGE).removeprefix("$ ")
    await kubernetes.run("bash", "-euc", expand.replace("--namespace shop", f"--namespace {_NAMESPACE}"))
    await wait_for_df(20 * _GIB)


async def _check_writes(kubernetes: Kubernetes) -> None:
    for pod in ("app", "assigned"):
        await kubernetes.execute(pod, "sh", "-ec", f"cd /data/photos; echo more >> first; mkdir {pod}; touch {pod}/new")
    await kubernetes.execute("app", "touch", "/team/photos/new")
    owners = await kubernetes.execute("app", "stat", "--format=%u:%g", "/team/photos/new", "/data/photos/assigned")
    expect(owners.split() == ["1000:2000", f"{_OPENSHIFT_ID}:0"], f"new files belong to {owners.split()}")
    for path in ("/data/photos/app/other", "/team/photos/other"):  # of another user, and of another group
        error = await kubernetes.execute("assigned", "touch", path, must_fail=True)
        expect("Permission denied" in error, f"unexpected error for {path}: {error}")


def _example(kind: str) -> Object:
    found: Object = yaml.safe_load(manual.example("Create a volume", f"kind: {kind}\n", _PAGE))
    found["metadata"].pop("namespace", None)
    return found


def _pod(scenario: KubernetesScenario) -> Object:
    """Return the manual's pod, with the claim ``team`` as a second volume."""
    pod = _example("Pod")
    (container,) = pod["spec"]["containers"]
    container["image"] = scenario.release.image
    container["command"] = ["sleep", "infinity"]
    container["volumeMounts"].append({"name": "team", "mountPath": "/team"})
    pod["spec"]["volumes"].append({"name": "team", "persistentVolumeClaim": {"claimName": "team"}})
    return pod
