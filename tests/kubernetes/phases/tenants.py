"""A phase of the Kubernetes test: one tenant can harm neither its node nor another tenant."""

import json
from typing import Final

from raftfs.client import AsyncClient
from tests.kubernetes.harness import manual
from tests.kubernetes.harness.cluster import Object, expect
from tests.kubernetes.phases.provisioning import Tenant, claim, storage_class
from tests.kubernetes.phases.volume_mounts import MOUNTER, pod_name, pod_spec
from tests.kubernetes.scenario import KubernetesScenario

_UPLOAD_BYTES: Final = 1_200_000  # more than a claim's size
_LIMITS: Final = {"memory": "256Mi", "unsavedSize": "3Mi", "unsavedExpiry": "60s"}
_RETRY_UPLOADS: Final = f"""
import errno, pathlib
for number in range(6):
    try:
        pathlib.Path(f"/data/upload-{{number}}").write_bytes(bytes({_UPLOAD_BYTES}))
    except OSError as error:
        assert error.errno == errno.EDQUOT, error
"""
_OPEN_DIRECTORIES: Final = """
import os, time
listings = []
for number in range(500):
    os.mkdir(f"/data/many/new-{number}")
    listings.append(os.scandir("/data/many"))
    next(listings[-1])
time.sleep(60)
"""


async def tenants(scenario: KubernetesScenario) -> None:
    """A pod that overfills its volume or its mount's memory stays within the limits, and another keeps writing. The
    scheduler respects ``maxVolumes``. A moved volume is restored only in its new namespace."""
    release = scenario.release
    await scenario.kubernetes.enforce("privileged")
    await release.upgrade({"csi.enabled": True, "csi.node.maxVolumes": 2, "csi.node.limits": _LIMITS})
    async with release.connect() as admin:
        greedy = Tenant(scenario, await scenario.kubernetes.create_namespace("greedy"), admin)
        modest = Tenant(scenario, await scenario.kubernetes.create_namespace("modest"), admin)
        volume, _ = await greedy.bind(claim("data"), claim("third"))
        await modest.bind(claim("data"))
        await greedy.kubernetes.apply(_pod(scenario, "hog", "data"))
        await modest.kubernetes.apply(_pod(scenario, "bystander", "data"))
        await greedy.kubernetes.wait_ready("hog")
        await modest.kubernetes.wait_ready("bystander")
        await greedy.kubernetes.apply(_pod(scenario, "one-too-many", "third"))
        await greedy.wait_for_event("one-too-many", "exceed max volume count")
        await greedy.kubernetes.delete_pods("one-too-many")

        mounter = await pod_name(scenario, MOUNTER)
        await _fill_the_volume(greedy, admin, mounter, volume)
        await _exceed_the_memory(greedy, admin, volume)
        await modest.kubernetes.execute("bystander", "dd", "if=/dev/zero", "of=/data/file", "count=1", "conv=fsync")
        await _move_a_volume(greedy, modest)

        async def have_expired() -> bool:
            return not await _unsaved_copies(scenario, mounter, volume)

        await scenario.wait_until("the copies of rejected writes have expired", have_expired)
    await scenario.kubernetes.kubectl("delete", "namespace", "greedy", "modest", "--wait=false")
    del release.values["csi"]["node"]["maxVolumes"], release.values["csi"]["node"]["limits"]
    await release.upgrade({})


async def _fill_the_volume(greedy: Tenant, admin: AsyncClient, mounter: str, volume: str) -> None:
    """Two of six rejected uploads fit into the limit. The manual's commands recover one."""
    scenario = greedy.scenario
    await greedy.kubernetes.execute("hog", "python", "-c", _RETRY_UPLOADS)

    async def are_all_discarded() -> bool:
        sizes = await greedy.kubernetes.execute("hog", "sh", "-c", "stat --format=%s /data/upload-*")
        return set(sizes.split()) == {"0"}

    await scenario.wait_until("the mount has discarded the rejected uploads", are_all_discarded)
    copies = await _unsaved_copies(scenario, mounter, volume)
    expect(len(copies) == 2, f"the node keeps these copies: {copies}")
    (node,) = (one["metadata"]["name"] for one in await scenario.kubernetes.list("nodes"))
    commands = manual.example("Unsaved files", "mount save").replace("NODE", node).replace("COPY", copies[0])
    commands = commands.replace("raftfs-secrets/", f"{scenario.release.secrets}/")
    await admin.admin.quotas.set(f"/volumes/{volume}", bytes_max=2 * _UPLOAD_BYTES)
    await scenario.kubernetes.run("bash", "-euo", "pipefail", "-c", commands)
    uploads = [await admin.read(f"/volumes/{volume}/upload-{number}") for number in range(6)]
    expect(uploads.count(bytes(_UPLOAD_BYTES)) == 1, "the recovered file differs")
    expect(copies[0] not in await _unsaved_copies(scenario, mounter, volume), "the recovered copy was not deleted")
    await greedy.wait_for_event(node, f"/volumes/{volume}/upload-")


async def _unsaved_copies(scenario: KubernetesScenario, mounter: str, volume: str) -> list[str]:
    script = f"grep --files-with-matches --no-messages {volume} /var/lib/raftfs-mount/*/about.json || true"
    found = await scenario.kubernetes.execute(mounter, "sh", "-c", script)
    return [path.split("/")[-2] for path in found.split()]


async def _exceed_the_memory(greedy: Tenant, admin: AsyncClient, volume: str) -> None:
    """Each open directory holds a page of its listing, which a change keeps the others from sharing."""
    await greedy.kubernetes.execute("hog", "mkdir", "/data/many")
    for first in range(0, 1000, 250):
        async with admin.transaction() as transaction:
            for number in range(first, first + 250):
                transaction.write(f"/volumes/{volume}/many/{number}", b"", metadata={"note": "x" * 2000})
    await greedy.kubernetes.kubectl("exec", "hog", "--", "python", "-c", _OPEN_DIRECTORIES, check=False)
    await greedy.wait_for_event("hog", "exceeded csi.node.limits.memory")


async def _move_a_volume(before: Tenant, after: Tenant) -> None:
    """Kubernetes moves a retained volume when its ``claimRef`` names another claim."""
    await before.kubernetes.apply(storage_class("movable", reclaimPolicy="Retain"))
    (volume,) = await before.bind(claim("moved", storage_class="movable"))
    await before.kubernetes.kubectl("delete", "pvc", "moved")
    reference = {"namespace": after.kubernetes.namespace, "uid": None, "resourceVersion": None}
    await after.kubernetes.kubectl("patch", "pv", volume, "--patch", json.dumps({"spec": {"claimRef": reference}}))
    await after.bind(claim("moved", storage_class="movable", volumeName=volume))
    await after.admin.write(f"/volumes/{volume}/file", b"written after the move")
    await after.kubernetes.kubectl("delete", "pvc/moved", f"pv/{volume}")
    await before.kubernetes.apply(claim("taken-back", volume))
    await before.wait_for_event("taken-back", f"in the namespace {before.kubernetes.namespace}")
    (restored,) = await after.bind(claim("moved", "moved"))
    expect(await after.admin.read(f"/volumes/{restored}/file") == b"written after the move", "the moved file differs")


def _pod(scenario: KubernetesScenario, name: str, claim_name: str) -> Object:
    spec = pod_spec(scenario, ["sleep", "infinity"])
    spec["volumes"][0]["persistentVolumeClaim"]["claimName"] = claim_name
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
