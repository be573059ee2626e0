"""A node without Kubernetes: the real plugin and mounter, and a client that calls them as the kubelet does."""

import asyncio
import os
import socket
import subprocess
import uuid
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil
from grpclib.client import Channel, UnaryUnaryMethod

from raftfs import LocalCluster
from raftfs.interfaces.csi.existing_directories import local_volume_id
from raftfs.interfaces.csi.node import messages
from raftfs.interfaces.csi.node.rpc import Codec
from raftfs.testing.processes import raftfs_command
from tests.support.clusters import wait_until

DRIVER = "csi.test"
QUOTA_BYTES = 1_000_000


@dataclass
class Volume:
    id: str
    token: str
    options: list[str] = field(default_factory=list)
    access_mode: int = 5  # ReadWriteMany
    attributes: dict[str, str] = field(default_factory=dict)

    @property
    def path(self) -> str:
        return f"/volumes/{self.id}"

    @property
    def staging_path(self) -> str:
        return f"/staging/{self.id}"

    @property
    def capability(self) -> messages.VolumeCapability:
        return messages.VolumeCapability(messages.MountAccess(self.options), messages.Choice(self.access_mode))


@dataclass
class Pod:
    """``target`` is the volume's path for the plugin, and ``files`` is where its mount propagates to."""

    name: str
    uid: str
    target: Path
    files: Path


class Machine:
    def __init__(self, directory: Path, cluster: LocalCluster) -> None:
        self.cluster, self.directory = cluster, directory
        self.state, self.kubelet = directory / "run", directory / "kubelet"
        self.socket = self.kubelet / "plugins_registry" / f"{DRIVER}.sock"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        for name in ("kubelet/plugins_registry", "kubelet/pods", "host"):
            (directory / name).mkdir(parents=True)
        subprocess.run(["mount", "--bind", self.kubelet / "pods", directory / "host"], check=True)
        (directory / "typer.py").write_text("raise SystemExit('imported from the working directory')\n")

    def start(self, *programs: str, plugin_options: Sequence[str] = ()) -> None:
        """Start "node" or "mounter". Both get the administrator's token, which they must not use."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith("KUBERNETES_")}
        own = {"node": ["--driver-name", DRIVER, "--node-name", "node1", "--kubelet-dir", str(self.kubelet)]}
        own["node"] += plugin_options
        for program in programs:
            command = [*raftfs_command(), "csi", program, "--state-dir", str(self.state)]
            self.processes[program] = subprocess.Popen(
                [*command, *own.get(program, [])], env=environment | self.cluster.environment, cwd=self.directory
            )
        wait_until("the plugin's socket", self._is_listening)

    def _is_listening(self) -> bool:
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(str(self.socket)) == 0

    def stop(self, program: str, signal: int) -> int:
        self.processes[program].send_signal(signal)
        return self.processes.pop(program).wait()

    def mount_pid(self, volume: Volume) -> int | None:
        for child in psutil.Process(self.processes["mounter"].pid).children():
            with suppress(psutil.NoSuchProcess):
                if volume.id in " ".join(child.cmdline()):
                    return child.pid
        return None

    def new_volume(self, *options: str) -> Volume:
        volume = Volume(f"pvc-{uuid.uuid4()}", "", list(options))
        with self.cluster.client() as fs:
            fs.write(f"{volume.path}/greeting", b"hello", parents=True)
            fs.admin.quotas.set(volume.path, bytes_max=QUOTA_BYTES)
            volume.token = fs.admin.tokens.create(volume.id, [f"writer:{volume.path}"])
        return volume

    def new_pod(self, name: str = "app") -> Pod:
        uid = str(uuid.uuid4())
        relative = f"{uid}/volumes/kubernetes.io~csi/data/mount"
        pod = Pod(name, uid, self.kubelet / "pods" / relative, self.directory / "host" / relative)
        pod.target.parent.mkdir(parents=True)
        return pod

    async def call(self, method: str, request: object, response_type: type = messages.Empty) -> Any:
        path = method if method.startswith("/") else f"/csi.v1.Node/{method}"
        with closing(Channel(path=str(self.socket), codec=Codec())) as channel:
            return await UnaryUnaryMethod(channel, path, type(request), response_type)(request, timeout=120)

    async def stage(self, volume: Volume) -> None:
        secrets = {"token": volume.token} if volume.token else {}
        request = messages.StageRequest(volume.id, volume.staging_path, volume.capability, secrets, volume.attributes)
        await self.call("NodeStageVolume", request)

    async def unstage(self, volume: Volume) -> None:
        await self.call("NodeUnstageVolume", messages.VolumeAtPath(volume.id, volume.staging_path))

    async def publish(self, volume: Volume, pod: Pod, *, read_only: bool = False, **context: str) -> None:
        context = {"pod.namespace": "team", "pod.name": pod.name, "pod.uid": pod.uid, **context}
        context = volume.attributes | {f"csi.storage.k8s.io/{key}": value for key, value in context.items()}
        paths = volume.staging_path, str(pod.target)
        await self.call(
            "NodePublishVolume", messages.PublishRequest(volume.id, *paths, volume.capability, read_only, context)
        )

    async def unpublish(self, volume: Volume, pod: Pod) -> None:
        await self.call("NodeUnpublishVolume", messages.VolumeAtPath(volume.id, str(pod.target)))

    async def stats(self, volume: Volume, pod: Pod) -> Any:
        request = messages.VolumeAtPath(volume.id, str(pod.target))
        return await self.call("NodeGetVolumeStats", request, messages.VolumeStats)

    async def attach(self, volume: Volume, name: str = "app") -> Pod:
        await self.stage(volume)
        await self.publish(volume, pod := self.new_pod(name))
        return pod

    async def detach(self, volume: Volume, *pods: Pod) -> None:
        """Unpublish and unstage a volume, and check that nothing of it is left on the machine."""
        await asyncio.gather(*(self.unpublish(volume, pod) for pod in pods))
        await self.unstage(volume)
        local_id = local_volume_id(volume.id)
        assert local_id not in Path("/proc/self/mountinfo").read_text()
        assert not any(map(os.path.lexists, [self.state / local_id, *(pod.target for pod in pods)]))
