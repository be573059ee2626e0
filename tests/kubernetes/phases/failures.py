"""Phases of the Kubernetes test: killed members, and volumes that are emptied or rolled back."""

import asyncio
import json
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.kubernetes.harness.cluster import expect, is_ready
from tests.kubernetes.scenario import KubernetesScenario

_WAITS_TO_JOIN: Final = "does not form a new cluster"
_FORMATION_POLLS: Final = 25  # empty members that may form a cluster do so within about five polls


async def kill_leader(scenario: KubernetesScenario) -> None:
    """The leader's process is killed, and restarts in its pod. Then the next leader's pod is deleted, and returns with
    another IP address."""
    kubernetes, watch = scenario.kubernetes, scenario.workload.watch

    async def wait_for_term_after(term: int) -> None:
        async def is_reached() -> bool:
            return any(one["term"] > term and one["leader"] for one in (await watch.poll_statuses()).values())

        await scenario.wait_until(f"a leader in a term after {term}", is_reached)

    for fault in (kubernetes.kill, kubernetes.delete_pods):
        leader = await scenario.leader()
        term = watch.last_reported_term(leader)
        await fault(leader)
        await wait_for_term_after(term)
        await scenario.write_large_file()
        await scenario.expect_recovery()


async def empty_volume(scenario: KubernetesScenario) -> None:
    """A member gets a new volume. The others reject it and continue, and none of them can be evicted, until the member
    is replaced as the manual says."""
    kubernetes, release = scenario.kubernetes, scenario.release
    emptied, old_directory = release.members[2], await release.data_directory(release.members[2])
    await release.follow_manual("Replace a member", "delete pvc")
    release.cluster.wipe_counts[emptied] += 1
    await scenario.wait_for_log(emptied, f"raftfs cluster replace {emptied}")
    expect(await release.data_directory(emptied) != old_directory, f"{emptied} has its old volume")
    await scenario.write_large_file()
    await scenario.wait_for_writes()
    expect(not is_ready(await kubernetes.get("pod", emptied)), f"{emptied} is ready with an empty volume")
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": release.members[0]}}
    url = f"/api/v1/namespaces/{kubernetes.namespace}/pods/{release.members[0]}/eviction"
    error = await kubernetes.kubectl("create", "--raw", url, "-f", "-", stdin=json.dumps(eviction), must_fail=True)
    expect("disruption budget" in error, f"the eviction of a second member failed for another reason: {error}")
    await release.follow_manual("Replace a member", "cluster replace")
    await scenario.expect_recovery()


async def roll_back_volume(scenario: KubernetesScenario) -> None:
    """Only the leader and one follower acknowledge a write. Then the leader freezes, and that follower's volume is
    restored from an earlier snapshot. It must not elect a leader together with the third member."""
    kubernetes, release = scenario.kubernetes, scenario.release
    leader = await scenario.leader()
    restored, third = (member for member in release.members if member != leader)
    directory, snapshot = await release.data_directory(restored), scenario.folder / "snapshot"
    await kubernetes.freeze(restored)
    await kubernetes.run("cp", "--archive", str(directory), str(snapshot))
    await kubernetes.kill(restored, "SIGCONT")
    await scenario.expect_recovery()
    # Detection needs a member that remembers progress after the snapshot; see docs/design/membership.md.
    positions = await release.data_directory(third) / "positions.json"
    for _ in range(3):
        await _wait_for_change(scenario, positions)

    await kubernetes.freeze(third)
    await scenario.write_large_file()
    await kubernetes.freeze(leader)
    await kubernetes.freeze(restored)
    shutil.rmtree(directory)
    snapshot.rename(directory)
    release.cluster.wipe_counts[restored] += 1
    await kubernetes.delete_pods(restored, third)  # the third also loses what it has received but not read
    await scenario.wait_for_log(restored, "older copy of its data directory")
    await _expect_no_cluster(scenario, [restored, third])
    await kubernetes.kill(leader, "SIGCONT")
    await scenario.expect_recovery()


async def empty_all_volumes(scenario: KubernetesScenario) -> None:
    """A majority of the volumes is empty, and then all are. No second cluster forms, and the first one resumes when its
    data is back."""
    kubernetes, release = scenario.kubernetes, scenario.release
    directories = {member: await release.data_directory(member) for member in release.members}
    for emptied in (release.members[1:], release.members[:1]):
        for member in emptied:
            await kubernetes.freeze(member)
            directories[member].rename(scenario.folder / f"data-of-{member}")
            release.cluster.wipe_counts[member] += 1
        await kubernetes.delete_pods(*emptied)
        for member in emptied:
            await scenario.wait_for_log(member, _WAITS_TO_JOIN)
        await _expect_no_cluster(scenario, emptied)
    for member, directory in directories.items():
        await kubernetes.freeze(member)
        shutil.rmtree(directory)
        (scenario.folder / f"data-of-{member}").rename(directory)
    await kubernetes.delete_pods(*release.members)
    await scenario.expect_recovery()


async def _wait_for_change(scenario: KubernetesScenario, file: Path) -> None:
    before = await asyncio.to_thread(file.read_bytes)

    async def has_changed() -> bool:
        return await asyncio.to_thread(file.read_bytes) != before

    await scenario.wait_until(f"{file} changes", has_changed)


async def _expect_no_cluster(scenario: KubernetesScenario, members: Sequence[str]) -> None:
    for member in members:
        await scenario.wait_for_server(member)
    for _ in range(_FORMATION_POLLS):
        for member in members:
            expect(not await scenario.workload.watch.is_ready(member), f"{member} serves without the cluster's data")
        await asyncio.sleep(0.2)
