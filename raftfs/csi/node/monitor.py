"""Evicts pods whose mount has died, because a new mount cannot reach a running container, and reports unsaved files."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

from raftfs import limits
from raftfs.csi.kubernetes import Kubernetes, KubernetesError, Object
from raftfs.csi.node.staged_volume import Publication, StagedVolume
from raftfs.disk.mounts import read_mounts
from raftfs.mount.content.unsaved_files import default_unsaved_directory, list_unsaved

log = logging.getLogger("raftfs.csi")


class Monitor:
    def __init__(self, state_directory: Path, node_name: str, kubernetes: Kubernetes) -> None:
        self._state_directory, self._node_name, self._kubernetes = state_directory, node_name, kubernetes
        self._dead: dict[Publication, str] = {}  # at the previous check, with their volume IDs
        self._evicted: set[Publication] = set()
        self._blocked: set[Publication] = set()
        self._unsaved: set[Path] = set()

    async def run(self) -> None:
        while True:
            try:
                await self.check()
            except Exception:
                log.exception("cannot check the volumes")
            await asyncio.sleep(limits.CSI_MONITOR_S)

    async def check(self) -> None:
        """A mount must look dead in two consecutive checks, because reading the mount table is not atomic."""
        earlier, self._dead = self._dead, self._find_dead()
        self._evicted &= self._dead.keys()
        self._blocked &= self._dead.keys()
        await asyncio.gather(*map(self._evict, (earlier.keys() & self._dead.keys()) - self._evicted))
        await self._report_unsaved()

    def _find_dead(self) -> dict[Publication, str]:
        mounts, dead = read_mounts(), {}
        for volume in StagedVolume.find_all(self._state_directory):
            device = volume.live_device(mounts)
            for publication in volume.publications():
                if (entry := mounts.get(Path(publication.target))) is not None and entry.device != device:
                    dead[publication] = volume.id
        return dead

    async def _evict(self, pod: Publication) -> None:
        """The Eviction API respects disruption budgets. The UID protects a newer pod with the same name."""
        identity = {"namespace": pod.namespace, "name": pod.name}
        about = {"apiVersion": "v1", "kind": "Pod", "metadata": identity | {"uid": pod.uid}}
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": identity,
            "deleteOptions": {"preconditions": {"uid": pod.uid}},
        }
        died = f"the mount of volume {self._dead[pod]} has died"
        try:
            await self._kubernetes.create(f"/api/v1/namespaces/{pod.namespace}/pods/{pod.name}/eviction", eviction)
        except KubernetesError as error:
            if error.status == 404:
                self._evicted.add(pod)
            elif pod not in self._blocked:
                self._blocked.add(pod)
                await self._warn(about, "EvictionBlocked", f"{died}; delete {pod.name} if this persists: {error}")
            return
        self._evicted.add(pod)
        await self._warn(about, "MountDied", f"{died}, so {pod.name} was evicted")

    async def _report_unsaved(self) -> None:
        """Record one Event on the Node for each volume with new unsaved files. Their pods may be gone."""
        unsaved = [one for one in list_unsaved(default_unsaved_directory()) if one.file not in self._unsaved]
        self._unsaved.update(one.file for one in unsaved)
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": self._node_name, "uid": self._node_name}}
        for mount_point, example in {Path(one.mount): one for one in unsaved}.items():
            if mount_point.is_relative_to(self._state_directory):
                hint = "Run `raftfs mount --status` in this node's mounter pod to list all unsaved files"
                await self._warn(node, "UnsavedFiles", f"{example.describe()}. {hint}")

    async def _warn(self, about: Object, reason: str, message: str) -> None:
        log.warning("%s", message)
        await self._kubernetes.event(about, reason, message)
