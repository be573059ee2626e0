"""Pods mount a bucket that is filled over S3, as docs/how-to/kubernetes-volumes.md describes it."""

import copy
from typing import Final

import yaml

from tests.kubernetes.harness import manual
from tests.kubernetes.harness.cluster import READY_S_MAX, Kubernetes, Object, expect
from tests.kubernetes.phases.volume_mounts import pod_spec, wait_for_event
from tests.kubernetes.scenario import KubernetesScenario

_HEADING: Final = "Mount an existing directory or bucket"
_NAMESPACE: Final = "gallery"
_TIMEOUT: Final = f"--timeout={READY_S_MAX}s"


async def existing_bucket(scenario: KubernetesScenario) -> None:
    """Pods mount a bucket read-write and read-only. A path that is not allowed is rejected, and the reclaim policy
    ``Delete`` deletes nothing."""
    values = yaml.safe_load(manual.example(_HEADING, "existingDirectories"))["csi"]
    await scenario.kubernetes.enforce("privileged")
    await scenario.release.upgrade({f"csi.{key}": value for key, value in values.items()})
    await _s3(scenario, "photos/cat", "--request", "PUT", "--data", "from S3")
    tenant = await scenario.kubernetes.create_namespace(_NAMESPACE)

    volume, claim = yaml.safe_load_all(manual.example(_HEADING, "volumeAttributes"))
    names = [volume["metadata"]["name"], "gallery-reader", "gallery-denied"]
    await tenant.apply(volume, claim, _pod(scenario, "writer", claim))
    await tenant.apply(*_variant(scenario, volume, claim, "gallery-reader", "/uploads/photos"))
    await tenant.apply(*_variant(scenario, volume, claim, "gallery-denied", "/large"))
    await tenant.wait_ready("writer", "gallery-reader")
    await _check_both_interfaces(scenario, tenant)
    await wait_for_event(scenario, "gallery-denied", "does not allow /large: list the directory")

    # The policy Delete deletes nothing, even if the PersistentVolume claims that the driver has provisioned it.
    policy = '{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}'
    await tenant.kubectl("annotate", "pv", names[0], "pv.kubernetes.io/provisioned-by=csi.raftfs")
    await tenant.kubectl("patch", "pv", names[0], "--patch", policy)
    await tenant.delete_pods("--all")
    await tenant.kubectl("delete", "pvc", "--all", _TIMEOUT)
    await wait_for_event(scenario, names[0], "its files are kept")
    await tenant.kubectl("delete", "pv", *names, _TIMEOUT)
    await tenant.kubectl("delete", "namespace", _NAMESPACE, "--wait=false")

    await scenario.release.upgrade({"csi.existingDirectories": []})
    async with scenario.release.connect() as admin:
        expect(await admin.read("/uploads/photos/dog") == b"from a pod", "deleting the volumes has changed the bucket")
        expect((await admin.admin.quotas.show("/uploads")).bytes_max is None, "the bucket has got a quota")
        left = [
            token.name for token in await admin.admin.tokens.list() if token.name.startswith("kubernetes-directory-")
        ]
        expect(not left, f"removed entries have kept their tokens: {left}")
        await admin.remove("/uploads/photos", recursive=True)


async def _check_both_interfaces(scenario: KubernetesScenario, tenant: Kubernetes) -> None:
    expect(await tenant.execute("writer", "cat", "/data/photos/cat") == "from S3", "the pod cannot read an S3 object")
    await tenant.execute("writer", "sh", "-c", "printf 'from a pod' > /data/photos/dog")
    expect(await _s3(scenario, "photos/dog") == "from a pod", "S3 cannot read the pod's file")
    found = await tenant.execute("gallery-reader", "cat", "/data/cat", "/data/dog")
    expect(found == "from S3from a pod", f"the read-only volume has {found!r}")
    error = await tenant.execute("gallery-reader", "rm", "-f", "/data/cat", must_fail=True)
    expect("Read-only file system" in error, f"deleting in a read-only volume failed with {error!r}")


async def _s3(scenario: KubernetesScenario, key: str, *options: str) -> str:
    secrets = scenario.release.secrets
    user = "app:" + (secrets / "app.secret").read_text().strip()
    return await scenario.kubernetes.run(
        *("curl", "--fail", "--silent", "--show-error", "--cacert", str(secrets / "ca.crt"), "--user", user),
        *("--aws-sigv4", "aws:amz:us-east-1:s3", "--header", "x-amz-content-sha256:UNSIGNED-PAYLOAD", *options),
        f"{scenario.release.urls['s3']}/uploads/{key}",
    )


def _variant(scenario: KubernetesScenario, volume: Object, claim: Object, name: str, path: str) -> list[Object]:
    """Return the manual's objects, changed as it says for a read-only volume, and a pod. All have this name."""
    volume = copy.deepcopy(volume)
    claim = copy.deepcopy(claim)
    for one in volume, claim:
        one["metadata"]["name"] = name
        one["spec"]["accessModes"] = ["ReadOnlyMany"]
    volume["spec"]["claimRef"]["name"] = name
    volume["spec"]["csi"] |= {"volumeHandle": name, "volumeAttributes": {"path": path}}
    volume["spec"]["csi"]["nodeStageSecretRef"]["name"] = "directory-photos"
    claim["spec"]["volumeName"] = name
    return [volume, claim, _pod(scenario, name, claim)]


def _pod(scenario: KubernetesScenario, name: str, claim: Object) -> Object:
    spec = pod_spec(scenario, ["sleep", "infinity"])
    spec["volumes"][0]["persistentVolumeClaim"]["claimName"] = claim["metadata"]["name"]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
