"""Phases of the Kubernetes test: pods that use a volume while parts of the driver and of the store fail."""

import asyncio
import os
import signal
import sys
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import psutil

from raftfs.testing.processes import raftfs_command
from tests.kubernetes.harness.cluster import READY_S_MAX, Kubernetes, Object, expect, is_ready
from tests.kubernetes.phases.provisioning import claim
from tests.kubernetes.scenario import KubernetesScenario

_WORKER: Final = Path(__file__).parent.parent / "harness/volume_worker.py"
_PLUGIN, MOUNTER = (f"app.kubernetes.io/component=csi-{name}" for name in ("node", "mounter"))
_LAST_WORDS: Final = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
file = os.open("/part/last", os.O_WRONLY | os.O_CREAT)
print("opened", flush=True)
signal.sigwait([signal.SIGUSR1])
os.write(file, b"last words")
print("written", flush=True)
os.close(file)
"""


@dataclass
class _Workers:
    """Two pods, and a worker with a mount of its own that stands in for a second node."""

    scenario: KubernetesScenario
    kubernetes: Kubernetes
    outside_log: Path
    logs: dict[str, list[str]] = field(default_factory=dict)  # by worker, including deleted pods
    pods: list[str] = field(default_factory=list)

    async def wait_for_new_pods(self) -> None:
        async def find_replacements() -> list[str]:
            pods = await self.kubernetes.list("pods", "app=worker")
            names = [pod["metadata"]["name"] for pod in pods if is_ready(pod)]
            return names if len(names) == len(pods) == 2 and self.logs.keys().isdisjoint(names) else []

        self.pods = await self.scenario.wait_until("two new pods have replaced all others", find_replacements)
        await self.expect_progress("in new pods")

    async def read_logs(self) -> list[list[str]]:
        """Return the complete lines that each current worker has printed."""
        texts = {pod: await self.kubernetes.kubectl("logs", pod) for pod in self.pods}
        texts["outside"] = self.outside_log.read_text()
        self.logs |= {name: text.split("\n")[:-1] for name, text in texts.items()}
        return [self.logs[name] for name in texts]

    async def expect_progress(self, when: str) -> None:
        """Wait until the same workers have each gone on to append and to lock."""
        before = [len(log) for log in await self.read_logs()]

        async def have_counted() -> bool:
            logs = await self.read_logs()
            expect(not any(line.startswith("dead") for log in logs for line in log), f"a mount is dead {when}")
            return all(len(_results("counted", log[old:])) >= 2 for log, old in zip(logs, before, strict=True))

        await self.scenario.wait_until(f"all workers make progress {when}", have_counted)

    async def expect_eviction_after(self, kill: Callable[[], Awaitable[object]]) -> None:
        """End the pods' mount while a budget forbids evictions, and then lift the budget."""
        spec = {"maxUnavailable": 0, "selector": {"matchLabels": {"app": "worker"}}}
        await self.kubernetes.apply(_object("policy/v1", "PodDisruptionBudget", "worker", spec))
        await kill()

        async def are_dead_and_reported() -> bool:
            events = await self.kubernetes.kubectl("get", "events", "--field-selector=reason=EvictionBlocked")
            logs = (await self.read_logs())[:-1]
            return all(log[-1].startswith("dead") for log in logs) and all(pod in events for pod in self.pods)

        await self.scenario.wait_until("the budget blocks the eviction of both pods", are_dead_and_reported)
        await self.kubernetes.kubectl("delete", "pdb", "worker")
        await self.wait_for_new_pods()

    async def verify(self, directory: str) -> None:
        await self.read_logs()
        printed = [line for log in self.logs.values() for line in log]
        async with self.scenario.release.connect() as client:
            stored = Counter((await client.read(f"{directory}/lines")).decode().splitlines())
            counter = int(await client.read(f"{directory}/counter"))
        expect(not (lost := set(_results("appended", printed)) - stored.keys()), f"these lines are lost: {lost}")
        expect(max(stored.values()) == 1, f"lines are doubled: {stored.most_common(3)}")
        counted = Counter(map(int, _results("counted", printed)))
        expect(max(counted.values()) == 1, f"two workers held the lock at once: {counted.most_common(3)}")
        expect(counter >= max(counted), f"the counter is {counter}, but {max(counted)} was acknowledged")


async def shared_volume(scenario: KubernetesScenario) -> None:
    """Two pods append and lock while members, the plugin, a mount and the mounter are killed."""
    kubernetes, volume = await create_volume(scenario, "shared")
    directory = f"/volumes/{volume}"
    async with start_workers(scenario, kubernetes, volume) as workers:
        await _check_isolation(scenario, kubernetes, volume)
        await _disturb_without_effect(scenario, workers)

        async def kill_mount() -> None:
            arguments = f":{directory} /run/raftfs-csi/"
            commands = {one.pid: " ".join(one.info["cmdline"] or ()) for one in psutil.process_iter(["cmdline"])}
            (pid,) = [pid for pid, command in commands.items() if arguments in command]
            os.kill(pid, signal.SIGKILL)

        await workers.expect_eviction_after(kill_mount)
        await workers.expect_eviction_after(lambda: scenario.kubernetes.kubectl("delete", "pod", "-l", MOUNTER))
        await workers.verify(directory)
    await kubernetes.kubectl("delete", "deployment", "worker", "--cascade=foreground")
    await kubernetes.kubectl("delete", "namespace", kubernetes.namespace, "--wait=false")
    await scenario.expect_recovery()


@asynccontextmanager
async def start_workers(scenario: KubernetesScenario, kubernetes: Kubernetes, volume: str) -> AsyncIterator[_Workers]:
    """Start workers on the volume of the claim "data". The pods keep running afterwards, as the Deployment "worker"."""
    command = ["python", "-c", _WORKER.read_text(), "/data", "$(POD)"]
    template = {"metadata": {"labels": {"app": "worker"}}, "spec": pod_spec(scenario, command)}
    spec = {"replicas": 2, "selector": {"matchLabels": {"app": "worker"}}, "template": template}
    await kubernetes.apply(_object("apps/v1", "Deployment", "worker", spec))
    async with _outside_worker(scenario, f"/volumes/{volume}") as outside_log:
        workers = _Workers(scenario, kubernetes, outside_log)
        await workers.wait_for_new_pods()
        yield workers


async def _disturb_without_effect(scenario: KubernetesScenario, workers: _Workers) -> None:
    kubernetes = scenario.kubernetes
    await kubernetes.kill(await pod_name(scenario, _PLUGIN))
    await kubernetes.kill(await scenario.leader())
    await workers.expect_progress("after the plugin and the leader were killed")
    await kubernetes.kubectl("delete", "pod", "--selector", _PLUGIN)
    await workers.expect_progress("after the plugin's pod was deleted")
    plugin, mounter = await pod_name(scenario, _PLUGIN), await pod_name(scenario, MOUNTER)
    await scenario.release.upgrade({"csi.node.resources.requests.memory": "100Mi"})
    expect(await pod_name(scenario, _PLUGIN) != plugin, "the upgrade has not replaced the plugin")
    expect(await pod_name(scenario, MOUNTER) == mounter, "the upgrade has replaced the mounter")
    await kubernetes.kill(await scenario.leader())
    await workers.expect_progress("after an upgrade, and another killed leader")


async def _check_isolation(scenario: KubernetesScenario, kubernetes: Kubernetes, volume: str) -> None:
    """A read-only volume is read-only on the node, too, and a pod cannot name a volume inline."""
    reader, inline = (pod_spec(scenario, ["sleep", "infinity"]) for _ in range(2))
    reader["volumes"][0]["persistentVolumeClaim"]["readOnly"] = True
    inline["volumes"] = [{"name": "data", "csi": {"driver": "csi.raftfs", "volumeAttributes": {"id": volume}}}]
    await kubernetes.apply(_object("v1", "Pod", "reader", reader), _object("v1", "Pod", "inline", inline))
    await kubernetes.wait_ready("reader")
    uid = (await kubernetes.get("pod", "reader"))["metadata"]["uid"]
    on_node = f"/var/lib/kubelet/pods/{uid}/volumes/kubernetes.io~csi/{volume}/mount"
    expect(os.statvfs(on_node).f_flag & os.ST_RDONLY, "a read-only volume is writable on the node")
    await kubernetes.execute("reader", "test", "-s", "/data/lines")
    await wait_for_event(scenario, "inline", '"Ephemeral" not supported')
    await kubernetes.delete_pods("reader", "inline")


async def deletion_without_quorum(scenario: KubernetesScenario) -> None:
    """A pod that has a ``subPath`` and is blocked in ``close`` is deleted while one member of three runs."""
    kubernetes, volume = await create_volume(scenario, "blocked")
    spec = pod_spec(scenario, ["python", "-c", _LAST_WORDS])
    spec["containers"][0]["volumeMounts"].append({"name": "data", "mountPath": "/part", "subPath": "part"})
    await kubernetes.apply(_object("v1", "Pod", "app", spec))

    async def wait_for_log(text: str) -> None:
        async def is_logged() -> bool:
            return text in await kubernetes.kubectl("logs", "app", check=False)

        await scenario.wait_until(f"the pod has {text} its file", is_logged)

    await wait_for_log("opened")
    members, scale = scenario.release.members, ("scale", "statefulset", scenario.release.name)
    await scenario.kubernetes.kubectl(*scale, "--replicas=1")
    await scenario.kubernetes.delete_pods("--ignore-not-found", *members[1:])
    await kubernetes.kill("app", "SIGUSR1")
    await wait_for_log("written")
    await kubernetes.kubectl("delete", "pod", "app", f"--timeout={READY_S_MAX}s")

    await wait_for_event(scenario, "UnsavedFiles", f"/volumes/{volume}/part/last could not be saved", by="reason")
    status = ("sh", "-c", "raftfs mount --status 2>&1; cat /var/lib/raftfs-mount/*/bytes/last")
    report = await scenario.kubernetes.execute(await pod_name(scenario, MOUNTER), *status)
    expect(f"{volume}/part/last" in report and report.endswith("last words"), f"the unsaved file is missing: {report}")
    await scenario.kubernetes.kubectl(*scale, f"--replicas={len(members)}")
    await scenario.expect_recovery()
    await kubernetes.kubectl("delete", "namespace", kubernetes.namespace, "--wait=false")


async def create_volume(scenario: KubernetesScenario, namespace: str) -> tuple[Kubernetes, str]:
    if not scenario.release.values.get("csi", {}).get("enabled"):
        await scenario.kubernetes.enforce("privileged")
        await scenario.release.upgrade({"csi.enabled": True})
    kubernetes = await scenario.kubernetes.create_namespace(namespace)
    await kubernetes.apply(claim("data"))
    await kubernetes.kubectl("wait", "--for=jsonpath={.status.phase}=Bound", "pvc/data", f"--timeout={READY_S_MAX}s")
    return kubernetes, (await kubernetes.get("pvc", "data"))["spec"]["volumeName"]


@asynccontextmanager
async def _outside_worker(scenario: KubernetesScenario, directory: str) -> AsyncIterator[Path]:
    """Run a worker on a mount of its own, and yield its log. Pods on one node share a mount."""
    release, mount_point, log = scenario.release, Path("/run/outside"), scenario.folder / "outside.log"
    mount_point.mkdir(exist_ok=True)
    source = ",".join(release.urls[member] for member in release.members) + f":{directory}"
    options = f"ca={release.secrets}/ca.crt,token=@{release.secrets}/admin.token"
    await scenario.kubernetes.run(*raftfs_command(), "mount", "-o", options, source, str(mount_point))
    with log.open("w") as output:
        worker = await asyncio.create_subprocess_exec(sys.executable, _WORKER, mount_point, "outside", stdout=output)
    try:
        yield log
    finally:
        worker.kill()
        await worker.wait()
        await scenario.kubernetes.run("umount", "--lazy", str(mount_point))


async def pod_name(scenario: KubernetesScenario, selector: str) -> str:
    async def find_ready() -> list[Object]:
        return list(filter(is_ready, await scenario.kubernetes.list("pods", selector)))

    return (await scenario.wait_until(f"the pod with {selector} is ready", find_ready))[0]["metadata"]["name"]


async def wait_for_event(scenario: KubernetesScenario, value: str, text: str, by: str = "involvedObject.name") -> None:
    async def is_recorded() -> bool:
        return text in await scenario.kubernetes.kubectl("get", "events", "-A", f"--field-selector={by}={value}")

    await scenario.wait_until(f"an event says: {text}", is_recorded)


def pod_spec(scenario: KubernetesScenario, command: list[str]) -> Object:
    restricted = {
        "runAsNonRoot": True,
        "runAsUser": 1234,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    container = {
        "name": "app",
        "image": scenario.release.image,
        "command": command,
        "securityContext": restricted,
        "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
    return {"containers": [container], "volumes": [volume], "terminationGracePeriodSeconds": 1}


def _object(version: str, kind: str, name: str, spec: Object) -> Object:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def _results(kind: str, log: list[str]) -> list[str]:
    return [line.removeprefix(f"{kind} ") for line in log if line.startswith(f"{kind} ")]
