"""Phases of the Kubernetes test: rolling upgrades to the next release."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import Final

from tests.kubernetes.harness import images, node
from tests.kubernetes.harness.cluster import expect
from tests.kubernetes.scenario import KubernetesScenario
from tests.support.next_release import NEXT_FORMAT

_MISSED_BYTES: Final = 64_000_000
_SLOW_LINK: Final = """
table bridge slow_link {{
    chain forward {{
        type filter hook forward priority 0
        ip saddr {{ {sources} }} ip daddr != {{ {sources} }} tcp sport 7411 limit rate over 200 kbytes/second drop
    }}
}}
"""
_POD_EVENT: Final = (
    '{.metadata.name},{.metadata.uid},{.metadata.deletionTimestamp},{.status.conditions[?(@.type=="Ready")].status}'
)


async def reject_upgrade(scenario: KubernetesScenario) -> None:
    """While one member is down, an upgrade that would restart another is rejected."""
    kubernetes, release, before = scenario.kubernetes, scenario.release, await scenario.release.pod_uids()
    await kubernetes.freeze(release.members[1])
    await scenario.wait_for_writes(5)
    await release.try_upgrade("--set", f"image.tag={images.NEXT_TAG}")
    await scenario.wait_for_log(f"job/{release.name}-upgrade-check", "could cost the quorum")
    await kubernetes.kill(release.members[1], "SIGCONT")
    await scenario.expect_recovery()
    expect(await release.pod_uids() == before, "the rejected upgrade has restarted members")


async def upgrade(scenario: KubernetesScenario) -> None:
    """Upgrade to a release with a newer format. The first member that restarts misses a large file, and can fetch it
    only slowly. The rollout must wait for it, and never have two members down."""
    release, label = scenario.release, f"upgraded-{scenario.kubernetes.namespace}"
    before = await release.pod_uids()
    async with record_pod_events(scenario) as events:
        # The first new pod stays pending until the Kubernetes node gets the label.
        changes = {"image.tag": images.NEXT_TAG, "members.nodeSelector": {label: "yes"}}
        upgrading = asyncio.create_task(release.upgrade(changes))
        try:
            await _delay_first_member(scenario, before, label)
            await upgrading
        finally:
            upgrading.cancel()
    restarts = find_restarts(events)
    expect(restarts == [[member] for member in reversed(release.members)], f"members were down like this: {restarts}")
    await wait_for_format(scenario, NEXT_FORMAT)
    await scenario.expect_recovery()


async def wait_for_format(scenario: KubernetesScenario, format: int) -> None:
    async def has_format() -> bool:
        formats = [status["format"] for status in (await scenario.workload.watch.poll_statuses()).values()]
        return formats == [format] * len(scenario.release.members)

    await scenario.wait_until(f"format {format} on all members", has_format)


async def _delay_first_member(scenario: KubernetesScenario, before: dict[str, str], label: str) -> None:
    kubernetes, release, watch = scenario.kubernetes, scenario.release, scenario.workload.watch
    *others, first = release.members

    async def is_replaced() -> bool:
        return (await release.pod_uids()).get(first) not in (None, before[first])

    await scenario.wait_until(f"{first} has a new pod", is_replaced)
    await scenario.write_large_file(_MISSED_BYTES)
    sources = ", ".join([(await kubernetes.get("pod", member))["status"]["podIP"] for member in others])
    await kubernetes.run("nft", "--file", "-", stdin=_SLOW_LINK.format(sources=sources))
    try:
        await kubernetes.kubectl("label", "node", node.NAME, f"{label}=yes")
        await scenario.wait_until(f"{first} serves requests", lambda: watch.is_ready(first))
        await scenario.wait_for_writes(50)  # spans several readiness probes
        now = await release.pod_uids()
        expect(all(now.get(one) == before[one] for one in others), f"the rollout did not wait for the data of {first}")
    finally:
        await kubernetes.run("nft", "delete", "table", "bridge", "slow_link")


@asynccontextmanager
async def record_pod_events(scenario: KubernetesScenario) -> AsyncIterator[Sequence[str]]:
    """Record the state of each member's pod, and then all changes in order, as lines in the format ``_POD_EVENT``."""
    command = ["kubectl", "--namespace", scenario.kubernetes.namespace, "get", "pods", "--watch"]
    command += [f"--selector={scenario.release.members_selector}", f'--output=jsonpath={_POD_EVENT}{{"\\n"}}']
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    try:
        events = [(await process.stdout.readline()).decode() for _ in scenario.release.members]
        yield events
    finally:
        process.terminate()
    events += (await process.communicate())[0].decode().splitlines()


def find_restarts(events: Iterable[str]) -> list[list[str]]:
    """Return the members that were down, for each moment at which one more went down. A member is down from the
    deletion of its pod until its next pod is ready."""
    deleted_uids: dict[str, str] = {}
    restarts = []
    for event in events:
        member, uid, deleted_at, ready = event.strip().split(",")
        if deleted_at and member not in deleted_uids:
            deleted_uids[member] = uid
            restarts.append(sorted(deleted_uids))
        elif ready == "True" and deleted_uids.get(member, uid) != uid:
            del deleted_uids[member]
    return restarts
