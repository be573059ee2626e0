"""Evicts pods whose mount has died, because a new mount cannot reach a running container, and reports and expires
unsaved files."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final, NamedTuple

from raftfs.common.disk.mounts import read_mounts
from raftfs.interfaces.csi.kubernetes import Kubernetes, KubernetesError, Object
from raftfs.interfaces.csi.node.staged_volume import Publication, StagedVolume
from raftfs.interfaces.csi.node.unsaved_index import UnsavedFile, UnsavedIndex

log = logging.getLogger("raftfs.csi")

CSI_MONITOR_S: Final = 2.0  # between searches for dead mounts
CSI_UNSAVED_SCAN_S: Final = 10.0  # between searches for new and expired copies of unsaved files
CSI_UNSAVED_EVENT_S: Final = 3000.0  # between Events about a volume's unsaved files; Kubernetes keeps one for an hour


class _Report(NamedTuple):
    """The last Event about some unsaved files: the newest of them, and when it was recorded (``time.monotonic``)."""

    newest: Path
    time_s: float


class Monitor:
    def __init__(
        self, state_directory: Path, node_name: str, kubernetes: Kubernetes, unsaved: UnsavedIndex, expiry_s: float
    ) -> None:
        self._state_directory, self._node_name, self._kubernetes = state_directory, node_name, kubernetes
        self._dead: dict[Publication, str] = {}  # at the previous check, with a description of the failure
        self._evicted: set[Publication] = set()
        self._blocked: set[Publication] = set()
        self._unsaved = unsaved
        self._expiry_s = expiry_s
        self._reports: dict[tuple[str, bool], _Report] = {}  # by mount point and ``is_reported``

    async def run(self) -> None:
        """The checks run apart, so that a slow disk delays no eviction."""
        await asyncio.gather(_repeat(self.check, CSI_MONITOR_S), _repeat(self.check_unsaved, CSI_UNSAVED_SCAN_S))

    async def check(self) -> None:
        """A mount must look dead in two consecutive checks, because reading the mount table is not atomic."""
        earlier, self._dead = self._dead, self._find_dead()
        self._evicted &= self._dead.keys()
        self._blocked &= self._dead.keys()
        await asyncio.gather(*map(self._evict, (earlier.keys() & self._dead.keys()) - self._evicted))

    def _find_dead(self) -> dict[Publication, str]:
        mounts, dead = read_mounts(), {}
        for volume in StagedVolume.find_all(self._state_directory):
            device = volume.live_device(mounts)
            for publication in volume.publications():
                if (entry := mounts.get(Path(publication.target))) is not None and entry.device != device:
                    dead[publication] = _describe_death(volume)
        return dead

    async def _evict(self, pod: Publication) -> None:
        identity = {"namespace": pod.namespace, "name": pod.name, "uid": pod.uid}
        about = {"apiVersion": "v1", "kind": "Pod", "metadata": identity}
        died = self._dead[pod]
        try:
            await self._kubernetes.evict(pod.namespace, pod.name, pod.uid)
        except KubernetesError as error:
            if error.status == 404:
                self._evicted.add(pod)
            elif pod not in self._blocked:
                self._blocked.add(pod)
                await self._warn(about, "EvictionBlocked", f"{died}; delete {pod.name} if this persists: {error}")
            return
        self._evicted.add(pod)
        await self._warn(about, "MountDied", f"{died}, so {pod.name} was evicted")

    async def check_unsaved(self) -> None:
        """Report unsaved files in Events of the Node, because their pods may be gone, and delete expired copies."""
        groups: dict[tuple[str, bool], list[UnsavedFile]] = {}
        for mount_point, files in (await self._unsaved.by_mount_point()).items():
            if not mount_point or Path(mount_point).is_relative_to(self._state_directory):
                for file in files:
                    groups.setdefault((mount_point, file.is_reported), []).append(file)
        self._reports = {key: report for key, report in self._reports.items() if key in groups}
        for key, files in groups.items():
            if _is_due(self._reports.get(key), files[-1]):
                self._reports[key] = _Report(files[-1].record.copy, time.monotonic())
                await self._report_unsaved(files[-1])
        await self._unsaved.expire(self._expiry_s)

    async def _report_unsaved(self, example: UnsavedFile) -> None:
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": self._node_name, "uid": self._node_name}}
        if example.is_reported:
            fate = "The copy is deleted when it expires or newer ones need the space"
        else:
            fate = "It stays until you save or delete it"
        hint = "Run `raftfs mount status` in this node's csi-node pod to list all unsaved files"
        await self._warn(node, "UnsavedFiles", f"{example.record.describe()}. {fate}. {hint}")

    async def _warn(self, about: Object, reason: str, message: str) -> None:
        log.warning("%s", message)
        await self._kubernetes.event(about, reason, message)


def _is_due(last: _Report | None, newest: UnsavedFile) -> bool:
    """A volume cannot flood the API with Events. Copies that never expire are reported until they are deleted."""
    if last is None:
        return True
    if time.monotonic() < last.time_s + CSI_UNSAVED_EVENT_S:
        return False
    return not newest.is_reported or newest.record.copy != last.newest


def _describe_death(volume: StagedVolume) -> str:
    if reason := volume.stop_reason():
        return f"the mount of volume {volume.id} was stopped ({reason})"
    return f"the mount of volume {volume.id} has died"


async def _repeat(check: Callable[[], Awaitable[None]], pause_s: float) -> None:
    while True:
        try:
            await check()
        except Exception:
            log.exception("cannot check the volumes")
        await asyncio.sleep(pause_s)
