"""A phase of the Kubernetes test: two data members and a witness. The release has its own namespace, its own clients
and its own history."""

import json
import os
import random
import shutil
from typing import Final

import yaml

from raftfs import AsyncClient
from raftfs.server.chunks import hash_chunk
from tests.deploy.scenario.runner import PhaseSpec
from tests.kubernetes.harness import images, manual, node
from tests.kubernetes.harness.cluster import Kubernetes, expect
from tests.kubernetes.phases import enlargement, upgrade
from tests.kubernetes.scenario import KubernetesScenario

_NAMESPACE: Final = "with-witness"
_SURVIVOR: Final = "raftfs-0"
_LOST: Final = "raftfs-1"
_WITNESS: Final = "raftfs-witness-0"
_ONE_CHUNK_BYTES: Final = 500_000


async def witness(scenario: KubernetesScenario) -> None:
    """The members lose each kind of volume, enlarge the witness's, upgrade one at a time, and become three data
    members, while clients write."""
    await scenario.kubernetes.create_namespace(_NAMESPACE)
    folder = scenario.folder / _NAMESPACE
    folder.mkdir()
    kubernetes = Kubernetes(folder, _NAMESPACE)
    shutil.copy(os.environ["KUBECONFIG"], folder / "kubeconfig")
    await kubernetes.run(
        "kubectl", "--kubeconfig=kubeconfig", "config", "set-context", "--current", f"--namespace={_NAMESPACE}"
    )
    own = KubernetesScenario(kubernetes, scenario.report.seed)
    report = await own.run(
        [
            PhaseSpec("install", "witness: installation", _install),
            PhaseSpec("data", "witness: a data member loses its volume", _lose_data_member),
            PhaseSpec("witness", "witness: the witness loses its volume", _lose_witness),
            PhaseSpec("enlarge", "witness: a larger volume", _enlarge),
            PhaseSpec("upgrade", "witness: rolling upgrade", _upgrade),
            PhaseSpec("convert", "witness: change to three data members", _convert),
        ]
    )
    expect(report.passed, report.text())
    await own.release.uninstall()
    await _follow(own, manual.example("Uninstall", "delete pvc"))
    expect(not await kubernetes.list("pvc"), "claims remain after the uninstallation")
    await kubernetes.kubectl("delete", "namespace", _NAMESPACE, "--wait=false")


async def _install(scenario: KubernetesScenario) -> None:
    release = scenario.release
    for section, values in yaml.safe_load(manual.example("Install with a witness", "enabled")).items():
        release.set({f"{section}.{key}": value for key, value in values.items()})
    release.set({"frontend.replicas": 1, "s3.replicas": 1})
    release.set({"witness.resources.requests": {"cpu": "5m", "memory": "32Mi"}})
    release.set({"witness.nodeSelector": {"kubernetes.io/hostname": node.NAME}})
    release.urls[_WITNESS] = release.urls[_SURVIVOR].replace(_SURVIVOR, _WITNESS)
    release.members[2] = _WITNESS
    await _follow(scenario, manual.example("Install", "helm install"))
    release.cluster.tls = release.tls()
    await _expect_placement(scenario, 2, _WITNESS)
    await scenario.start_clients(release.cluster, release.connect)
    await scenario.write_large_file()
    await scenario.expect_recovery()
    await release.try_upgrade("--set", "witness.enabled=false,members.replicas=3")
    await scenario.wait_for_log(f"job/{release.name}-upgrade-check", "would delete the pod of the witness")


async def _lose_data_member(scenario: KubernetesScenario) -> None:
    await _lose_and_replace(scenario, _LOST, remaining=_WITNESS)


async def _lose_witness(scenario: KubernetesScenario) -> None:
    await _lose_and_replace(scenario, _WITNESS, remaining=_LOST)


async def _lose_and_replace(scenario: KubernetesScenario, lost: str, remaining: str) -> None:
    """During the outage, both other members store each new large file, and neither can be evicted."""
    kubernetes, release = scenario.kubernetes, scenario.release
    await _follow(scenario, manual.example("Replace a member", "delete pvc").replace("raftfs-2", lost))
    release.cluster.wipe_counts[lost] += 1
    await scenario.wait_for_log(lost, f"raftfs cluster replace {lost}")
    await scenario.write_large_file()
    content = random.randbytes(_ONE_CHUNK_BYTES)
    token = f"@{release.secrets / 'admin.token'}"
    async with AsyncClient(release.urls["frontend"], ca=release.secrets / "ca.crt", token=token) as client:
        await client.write(f"/without-{lost}", content)
    for member in _SURVIVOR, remaining:
        chunks = await release.data_directory(member) / "chunks"
        expect([*chunks.glob(f"*/{hash_chunk(content).hex()}")], f"{member} lacks an acknowledged chunk")
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": member}}
        url = f"/api/v1/namespaces/{_NAMESPACE}/pods/{member}/eviction"
        error = await kubernetes.kubectl("create", "--raw", url, "-f", "-", stdin=json.dumps(eviction), must_fail=True)
        expect("disruption budget" in error, f"the eviction of {member} failed for another reason: {error}")
    await _follow(scenario, manual.example("Replace a member", "cluster replace").replace("raftfs-2", lost))
    await scenario.expect_recovery()
    await _expect_placement(scenario, 2, _WITNESS)


async def _enlarge(scenario: KubernetesScenario) -> None:
    release = scenario.release
    pods = await release.pod_uids()
    release.set({"witness.storage.size": enlargement.NEW_SIZE})
    async with enlargement.storage_provider(scenario.kubernetes):
        await _follow(scenario, manual.example("Enlarge the witness's volume", "--cascade=orphan"))
    await enlargement.expect_enlarged(scenario, f"{release.name}-witness", 1)
    expect(await release.pod_uids() == pods, "enlarging the witness's volume has restarted members")


async def _upgrade(scenario: KubernetesScenario) -> None:
    """One member is down at a time, the witness last. Helm returns only when that is over."""
    release = scenario.release
    release.set({"image.tag": images.NEXT_TAG})
    async with upgrade.record_pod_events(scenario) as events:
        await _follow(scenario, manual.example("Upgrade", "helm upgrade"))
    restarts = upgrade.find_restarts(events)
    expect(restarts == [[_LOST], [_SURVIVOR], [_WITNESS]], f"members were down like this: {restarts}")
    [container] = (await scenario.kubernetes.get("pod", _WITNESS))["spec"]["containers"]
    expect(container["image"] == release.image, f"the witness runs {container['image']}")
    await scenario.expect_recovery()


async def _convert(scenario: KubernetesScenario) -> None:
    release = scenario.release
    pods = await release.pod_uids()
    release.members.remove(_WITNESS)
    scenario.workload.reconnect()
    await _follow(scenario, manual.example("Change to three data members", "cluster remove"))
    release.members.append("raftfs-2")
    await scenario.expect_recovery()
    await _expect_placement(scenario, 0, None)
    now = await release.pod_uids()
    expect(sorted(now) == release.members, f"the pods are {sorted(now)}")
    expect(all(now[member] == pods[member] for member in (_SURVIVOR, _LOST)), "data members were restarted")


async def _expect_placement(scenario: KubernetesScenario, copies: int, witness_id: str | None) -> None:
    async with scenario.release.connect() as client:
        report = await client.admin.cluster.placement()
    found = report.witness.id if report.witness else None
    expect((report.copies, found) == (copies, witness_id), f"the placement is {report}")


async def _follow(scenario: KubernetesScenario, commands: str) -> None:
    """Run commands of the manual as a user does whose current namespace is not the default one."""
    commands = commands.replace(".default.svc", f".{_NAMESPACE}.svc")
    commands = commands.replace("raftfs kubernetes secrets", f"raftfs kubernetes secrets --namespace {_NAMESPACE}")
    kubeconfig = f"KUBECONFIG={scenario.folder / 'kubeconfig'}"
    await scenario.kubernetes.run("env", kubeconfig, "bash", "-euo", "pipefail", "-c", commands)
