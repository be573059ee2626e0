"""A phase of the Kubernetes test: enlarging the members' volumes."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from tests.kubernetes.harness.cluster import Kubernetes, Object, expect
from tests.kubernetes.scenario import KubernetesScenario

NEW_SIZE: Final = "40Gi"
"""The size in the manual's commands."""


async def enlarge(scenario: KubernetesScenario) -> None:
    """A larger size is rejected with a pointer to the manual. Its procedure restarts no member, and keeps the record
    that the cluster has formed."""
    kubernetes, release = scenario.kubernetes, scenario.release
    pods = await release.pod_uids()
    marker = (await kubernetes.get("configmap", f"{release.name}-formed"))["data"]
    error = await release.try_upgrade("--set", f"members.storage.size={NEW_SIZE}")
    expect("Enlarge the volumes" in error, f"the error does not name the procedure: {error}")
    release.set({"members.storage.size": NEW_SIZE})
    async with storage_provider(kubernetes):
        await release.follow_manual("Enlarge the volumes", "--cascade=orphan")
    await scenario.write_large_file()
    await scenario.expect_recovery()
    await expect_enlarged(scenario, release.name, len(release.members))
    expect(await release.pod_uids() == pods, "enlarging the volumes has restarted members")
    expect((await kubernetes.get("configmap", f"{release.name}-formed"))["data"] == marker, "the marker has changed")


async def expect_enlarged(scenario: KubernetesScenario, name: str, pod_count: int) -> None:
    """The StatefulSet ``name`` must give new pods the new size, and adopt the running ones as up to date."""

    async def has_adopted() -> bool:
        status = (await scenario.kubernetes.get("statefulset", name))["status"]
        return bool(status.get("updatedReplicas") == status["replicas"] == pod_count)

    await scenario.wait_until(f"the StatefulSet {name} has adopted its pods", has_adopted)
    [template] = (await scenario.kubernetes.get("statefulset", name))["spec"]["volumeClaimTemplates"]
    expect(_requested_size(template) == NEW_SIZE, f"the StatefulSet {name} has the claim template {template}")


@asynccontextmanager
async def storage_provider(kubernetes: Kubernetes) -> AsyncIterator[None]:
    """Play the part of a storage provider's resizer, which local volumes lack: report the new size for each claim that
    requests it. The directories behind the volumes have no size, so nothing really grows."""

    async def resize_claims() -> None:
        capacity = {"capacity": {"storage": NEW_SIZE}}
        while True:
            for claim in await kubernetes.list("pvc", "app.kubernetes.io/component=members"):
                if _requested_size(claim) == NEW_SIZE != claim["status"]["capacity"]["storage"]:
                    volume_patch = f"--patch={json.dumps({'spec': capacity})}"
                    claim_patch = f"--patch={json.dumps({'status': capacity})}"
                    await kubernetes.kubectl("patch", "pv", claim["spec"]["volumeName"], volume_patch)
                    await kubernetes.kubectl(
                        "patch", "pvc", claim["metadata"]["name"], "--subresource=status", claim_patch
                    )
            await asyncio.sleep(1)

    resizer = asyncio.create_task(resize_claims())
    try:
        yield
    finally:
        resizer.cancel()
        with suppress(asyncio.CancelledError):
            await resizer


def _requested_size(claim: Object) -> str:
    return str(claim["spec"]["resources"]["requests"]["storage"])
