"""Phases of the Kubernetes test: changing the number of members."""

from tests.kubernetes.harness.cluster import expect
from tests.kubernetes.scenario import KubernetesScenario


async def grow(scenario: KubernetesScenario) -> None:
    """Grow from three members to five as the manual says, which restarts none."""
    release, before = scenario.release, await scenario.release.pod_uids()
    release.set({"members.replicas": 5})
    await release.follow_manual("Grow", "cluster add")
    release.members += ["raftfs-3", "raftfs-4"]
    scenario.workload.reconnect()
    await scenario.write_large_file()
    await scenario.expect_recovery()
    expect(before.items() <= (await release.pod_uids()).items(), "growing has restarted members")


async def shrink(scenario: KubernetesScenario) -> None:
    """An upgrade that would delete the pods of members is rejected. It succeeds after they have been removed."""
    release, before = scenario.release, await scenario.release.pod_uids()
    await release.try_upgrade("--set", "members.replicas=3")
    await scenario.wait_for_log(f"job/{release.name}-upgrade-check", "would delete the pods of the members")
    stateful_set = await scenario.kubernetes.get("statefulset", release.name)
    expect(stateful_set["spec"]["replicas"] == 5, "the rejected upgrade has changed the StatefulSet")
    expect(await release.pod_uids() == before, "the rejected upgrade has deleted pods")
    del release.members[3:]
    scenario.workload.reconnect()
    release.set({"members.replicas": 3})
    await release.follow_manual("Shrink", "cluster remove")
    await scenario.expect_recovery()
    expect(sorted(await release.pod_uids()) == release.members, "the pods of removed members remain")
