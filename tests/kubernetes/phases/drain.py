"""A phase of the Kubernetes test: draining a node that runs the leader, a gateway and a pod that writes to a volume."""

import asyncio
from collections import Counter
from pathlib import Path
from typing import Final

from tests.kubernetes.harness import manual, node, second_node, volumes
from tests.kubernetes.harness.cluster import Kubernetes, Object, expect, is_ready
from tests.kubernetes.phases.volume_mounts import create_volume, pod_spec
from tests.kubernetes.scenario import KubernetesScenario

_WORKER: Final = Path(__file__).parent.parent / "harness/volume_worker.py"
_GRACE_PERIOD_S: Final = 10  # the worker ignores SIGTERM, so it still writes when the member has stopped


async def drain(scenario: KubernetesScenario) -> None:
    """The drain completes, the member waits for its node, and no acknowledged write is lost."""
    kubernetes = scenario.kubernetes
    application, volume = await create_volume(scenario, "drained")
    member = await scenario.leader()
    absence = volumes.absence_label((await kubernetes.get("pvc", f"data-{member}"))["spec"]["volumeName"])
    async with second_node.running(kubernetes):
        for key, value in scenario.release.values["members"].get("nodeSelector", {}).items():  # from the upgrade
            await kubernetes.kubectl("label", "node", second_node.NAME, f"{key}={value}")
        await kubernetes.kubectl("label", "node", node.NAME, f"{absence}=true")
        await _move_to_second_node(scenario, application, member)
        evicted = await _wait_for_worker(scenario, application, second_node.NAME)
        log = asyncio.create_task(application.kubectl("logs", "--follow", evicted))

        await _run(scenario, manual.example("Drain a node", "kubectl drain"))
        await _run(scenario, manual.example("Drain a node", "csi-mounter"))
        await _expect_only_daemon_sets(kubernetes)
        await scenario.write_large_file()
        replacement = await _wait_for_worker(scenario, application, node.NAME)
        await _expect_lines(scenario, volume, await log + await application.kubectl("logs", replacement))
        expect(not await _node_of(kubernetes, member), f"{member} runs without its volume")
        await _expect_budget_to_block(scenario)

        await _run(scenario, manual.example("Drain a node", "kubectl uncordon"))
        expect(is_ready(await kubernetes.get("pod", member)), f"the wait has ended before {member} is ready")
        expect(await _node_of(kubernetes, member) == second_node.NAME, f"{member} has not returned to its node")
        await scenario.expect_recovery()

        # Now the volume is like network storage, and the member moves.
        await kubernetes.kubectl("label", "node", node.NAME, f"{absence}-")
        await application.kubectl("delete", "deployment", "worker", "--wait=false")
        await _run(scenario, manual.example("Drain a node", "kubectl drain"))
    await application.kubectl("delete", "namespace", application.namespace, "--wait=false")
    await scenario.expect_recovery()


async def _run(scenario: KubernetesScenario, example: str) -> None:
    script = example.replace("NODE", second_node.NAME)
    await scenario.kubernetes.run("bash", "-euo", "pipefail", "-c", script)


async def _move_to_second_node(scenario: KubernetesScenario, application: Kubernetes, member: str) -> None:
    """Run the member, an S3 gateway and a new worker there. The member is the leader again afterwards."""
    kubernetes = scenario.kubernetes
    await kubernetes.kubectl("cordon", node.NAME)
    gateway, *_ = await kubernetes.list("pods", f"{scenario.release.selector},app.kubernetes.io/component=s3")
    spec = pod_spec(scenario, ["python", "-c", _WORKER.read_text(), "/data", "$(POD)"])
    spec["terminationGracePeriodSeconds"] = _GRACE_PERIOD_S
    labels = {"app": "worker"}
    await application.apply(
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "worker"},
            "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}},
        }
    )
    await kubernetes.kubectl("delete", "pod", member, gateway["metadata"]["name"])
    await _wait_for_worker(scenario, application, second_node.NAME)
    await kubernetes.kubectl("uncordon", node.NAME)
    await scenario.expect_recovery()
    async with scenario.release.connect() as admin:
        await admin.admin.cluster.transfer(member)


async def _wait_for_worker(scenario: KubernetesScenario, application: Kubernetes, node_name: str) -> str:
    """Return the name of the worker's pod on this node, once it has written."""

    async def find_writer() -> str | None:
        for pod in await application.list("pods"):
            name = pod["metadata"]["name"]
            if is_ready(pod) and pod["spec"]["nodeName"] == node_name:
                return name if "appended" in await application.kubectl("logs", name) else None
        return None

    return await scenario.wait_until(f"the worker writes on {node_name}", find_writer)


async def _node_of(kubernetes: Kubernetes, pod: str) -> str | None:
    return (await kubernetes.get("pod", pod))["spec"].get("nodeName")


async def _expect_only_daemon_sets(kubernetes: Kubernetes) -> None:
    def is_left(pod: Object) -> bool:
        is_on_node = pod["spec"].get("nodeName") == second_node.NAME
        return is_on_node and pod["metadata"]["ownerReferences"][0]["kind"] != "DaemonSet"

    left = [pod["metadata"]["name"] for pod in await kubernetes.list("pods") if is_left(pod)]
    expect(not left, f"the drain has left {left}")


async def _expect_lines(scenario: KubernetesScenario, volume: str, log: str) -> None:
    printed = log.split("\n")[:-1]
    failures = [line for line in printed if line.startswith("dead")]
    expect(not failures, f"the drain has ended a mount that was in use: {failures}")
    async with scenario.release.connect() as client:
        stored = Counter((await client.read(f"/volumes/{volume}/lines")).decode().splitlines())
    acknowledged = {line.removeprefix("appended ") for line in printed if line.startswith("appended ")}
    expect(acknowledged <= stored.keys(), f"these lines are lost: {acknowledged - stored.keys()}")
    expect(max(stored.values()) == 1, f"lines are doubled: {stored.most_common(3)}")


async def _expect_budget_to_block(scenario: KubernetesScenario) -> None:
    """While the member is away, a drain of the other node evicts no second one."""
    options = ("--delete-emptydir-data", f"--pod-selector={scenario.release.members_selector}", "--timeout=3s")
    error = await scenario.kubernetes.kubectl("drain", node.NAME, *options, must_fail=True)
    expect("disruption budget" in error, f"the second drain has failed for another reason: {error}")
    await scenario.kubernetes.kubectl("uncordon", node.NAME)
