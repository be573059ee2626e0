"""Phase of the Kubernetes test: a wrong value in ``members.config``."""

from typing import Final

from tests.kubernetes.harness.cluster import expect
from tests.kubernetes.scenario import KubernetesScenario

_WRONG: Final = "--set=members.config.chunk_grace_s=-1"


async def wrong_value(scenario: KubernetesScenario) -> None:
    """An invalid value is rejected. Without the check, it stops one member, even if the others' pods are
    recreated, and the next upgrade repairs that."""
    kubernetes = scenario.kubernetes
    release = scenario.release
    *others, last = release.members
    before = await release.pod_uids()
    await release.try_upgrade(_WRONG)
    await scenario.wait_for_log(f"job/{release.name}-upgrade-check", "chunk_grace_s")
    expect(await release.pod_uids() == before, "the rejected upgrade has restarted members")

    options = ("--set=checkUpgrade=false", _WRONG)
    await kubernetes.helm("upgrade", release.name, "deploy/helm/raftfs", "--values=values.yaml", *options)
    await scenario.wait_for_log(last, "chunk_grace_s")
    await kubernetes.delete_pods(*others)
    await kubernetes.wait_ready(*others)
    await scenario.wait_for_writes(5)
    for member in others:
        await scenario.wait_for_log(member, "keeping the previous configuration")

    await release.upgrade({})
    await scenario.expect_recovery()
