"""The CSI Node service. It keeps no state in memory, so any call can be repeated after a restart.

A call holds its volume's lock only to change local state, never while it waits for the store or for a mount process.
"""

import asyncio
import logging
import os
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

import msgspec
from grpclib.const import Status
from grpclib.exceptions import GRPCError

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.options import Options, create_client_ignoring_env
from raftfs.common.disk.mounts import read_mounts
from raftfs.common.net.tokens import digest_of
from raftfs.common.redaction import redact
from raftfs.common.thread_pool import to_thread
from raftfs.errors import InvalidRequest, RaftfsError
from raftfs.interfaces.csi.existing_directories import (
    check_access,
    directory_of,
    is_existing_directory,
    local_volume_id,
)
from raftfs.interfaces.csi.node import messages, mount_table
from raftfs.interfaces.csi.node.default_owner import owner_options_for, owner_options_in
from raftfs.interfaces.csi.node.messages import Empty, PublishRequest, StageRequest, VolumeAtPath, VolumeStats
from raftfs.interfaces.csi.node.staged_volume import MountSpec, Publication, StagedVolume
from raftfs.interfaces.csi.node.unsaved_index import UnsavedIndex
from raftfs.interfaces.csi.node.volume_limits import NodeLimits, available_memory_bytes
from raftfs.interfaces.csi.volumes import TOKEN_KEY, check_mount_options
from raftfs.models import Quota

log = logging.getLogger("raftfs.csi")

CSI_REQUEST_S: Final = 15.0  # the node plugin reports the store as unavailable after this long
CSI_WAIT_S: Final = 45.0  # for a mount to start or to exit; the kubelet then repeats its call

_NAME: Final = "[a-z0-9][a-z0-9.-]{0,252}"  # of a Kubernetes object
_TARGET: Final = rf"/(?P<uid>[0-9a-f-]{{36}})/volumes/kubernetes\.io~csi/{_NAME}/mount"
_MOUNTER_HINT: Final = "see the log of the raftfs mounter pod on this node"


class NodeService:
    """``connection`` has the endpoints and certificates; its token is never used."""

    def __init__(
        self,
        state_directory: Path,
        kubelet_directory: Path,
        root: str,
        connection: Options,
        node_limits: NodeLimits,
        unsaved: UnsavedIndex,
    ) -> None:
        self._state_directory, self._pods = state_directory, kubelet_directory / "pods"
        self._root, self._connection = root, connection
        self._limits = node_limits
        self._unsaved = unsaved
        self._locks = WeakValueDictionary[str, asyncio.Lock]()

    async def stage(self, request: StageRequest) -> Empty:
        """Have the mounter mount a volume. Nothing is mounted at the staging path, because the kubelet stats that."""
        volume = self._volume(request.volume_id)
        path = directory_of(self._root, request.volume_id, request.context)
        options = _mount_options(request)
        spec = MountSpec(
            self._connection.endpoints, path, options, _required(request.staging_path), self._limits.volume
        )
        token = redact(request.secrets.get(TOKEN_KEY, "").strip() or None)
        if token is not None and digest_of(token) is None:
            raise InvalidRequest(f"the key {TOKEN_KEY!r} of the volume's Secret does not hold a raftfs access token")
        if is_existing_directory(request.volume_id):
            async with self._connect(token) as client:
                await check_access(client, path, read_only="ro" in options)
            log.info("%s is the local ID of %s, which is %s", volume.id, request.volume_id, path)
        elif not volume.is_staged() or volume.token() != token:
            await self._fetch_quota(spec.path, token)  # the pod's events then say what is wrong
        spec = await self._with_default_owner(volume, spec, token)
        async with self._lock(volume):
            current = volume.spec()
            if current is not None:
                _require_same_directory(current, request, path)
            if current is not None and (current.options, current.staging_path) != (spec.options, spec.staging_path):
                raise GRPCError(Status.ALREADY_EXISTS, f"{volume.id} is in use on this node with other mount options")
            if current is None and volume.has_process():
                raise GRPCError(Status.ABORTED, f"the previous mount of {volume.id} is still saving files")
            if current is None:
                self._require_capacity()
            volume.request_mount(spec, token)
        await _wait_until(lambda: not volume.is_staged() or volume.live_device(read_mounts()) is not None)
        if not volume.is_staged():
            raise GRPCError(Status.ABORTED, f"{volume.id} was unstaged by a concurrent call")
        _require_live_device(volume)
        return Empty()

    async def unstage(self, request: VolumeAtPath) -> Empty:
        """Stop a volume's mount, and wait until it has saved its files in the store or on this node."""
        volume = self._volume(request.volume_id)
        staging_path = _required(request.path)
        async with self._lock(volume):
            if (spec := volume.spec()) is not None and spec.staging_path != staging_path:
                return Empty()
            mounts = read_mounts()
            if pods := [f"{one.namespace}/{one.name}" for one in volume.publications() if Path(one.target) in mounts]:
                raise GRPCError(Status.FAILED_PRECONDITION, f"{volume.id} is still in use by {', '.join(pods)}")
            volume.request_unmount()
        await _wait_until(lambda: volume.is_staged() or not volume.has_process())
        async with self._lock(volume):
            if volume.is_staged():
                raise GRPCError(Status.ABORTED, f"{volume.id} was staged again by a concurrent call")
            if volume.has_process():
                raise GRPCError(Status.ABORTED, f"the mount of {volume.id} is still saving files")
            await to_thread(volume.remove)
        return Empty()

    async def publish(self, request: PublishRequest) -> Empty:
        if request.context.get("csi.storage.k8s.io/ephemeral") == "true":
            raise InvalidRequest("inline ephemeral volumes are not supported: use a PersistentVolumeClaim")
        volume = self._volume(request.volume_id)
        path = directory_of(self._root, request.volume_id, request.context)
        target, pod_uid = self._check_target(request.target_path)
        namespace, name = (request.context.get(f"csi.storage.k8s.io/pod.{key}", "") for key in ("namespace", "name"))
        if not (re.fullmatch(_NAME, namespace) and re.fullmatch(_NAME, name)):
            raise InvalidRequest("the request does not name its pod: the CSIDriver needs podInfoOnMount: true")
        read_only = "ro" in _mount_options(request) or is_read_only(request)
        async with self._lock(volume):
            if (spec := volume.spec()) is None or spec.staging_path != request.staging_path:
                raise GRPCError(Status.FAILED_PRECONDITION, f"{volume.id} is not staged on this node")
            _require_same_directory(spec, request, path)
            read_only, device = read_only or "ro" in spec.options, _require_live_device(volume)
            if (entry := read_mounts().get(target)) is None:
                volume.add_publication(Publication(str(target), namespace, name, pod_uid))
                await to_thread(_bind, volume, target, device, read_only)
                log.info("published %s for %s/%s", volume.id, namespace, name)
            elif not volume.owns(target, entry) or ("ro" in entry.options) != read_only:
                raise GRPCError(Status.ALREADY_EXISTS, f"{target} has another volume, or another access mode")
            elif entry.device != device:  # a new bind mount would not reach running containers, but would hide this
                raise GRPCError(Status.UNAVAILABLE, f"the pod's mount of {volume.id} has died: delete the pod")
        return Empty()

    async def unpublish(self, request: VolumeAtPath) -> Empty:
        volume = self._volume(request.volume_id)
        target, _ = self._check_target(request.path)
        async with self._lock(volume):
            if (entry := read_mounts().get(target)) is None or volume.owns(target, entry):
                await to_thread(mount_table.detach, target)
                with suppress(FileNotFoundError):
                    target.rmdir()
            volume.remove_publication(target)
        return Empty()

    async def stats(self, request: VolumeAtPath) -> VolumeStats:
        """Report the quota and its usage, as the store has them, and whatever is wrong with the volume."""
        volume = self._volume(request.volume_id)
        target = Path(_required(request.path))
        mounts, spec = read_mounts(), volume.spec()
        if spec is None or target not in mounts or not volume.owns(target, mounts[target]):
            raise GRPCError(Status.NOT_FOUND, f"{volume.id} is not published at this path")
        problems, usage = [], [messages.Usage(unit=messages.BYTES)]  # the kubelet rejects a response without usage
        if mounts[target].device != volume.live_device(mounts):
            problems.append("the pod's mount has died: delete the pod")
        if unsaved := (await self._unsaved.by_mount_point()).get(str(volume.mount_point)):
            problems.append(
                f"unsaved files on this node: {len(unsaved)}; see `raftfs mount status` in its csi-node pod"
            )
        try:
            quota = await self._fetch_quota(spec.path, volume.token())
            usage = [_usage(quota.counted_bytes, quota.bytes_max, messages.BYTES)]
            usage.append(_usage(quota.counted_files, quota.files_max, messages.INODES))
        except RaftfsError as error:
            problems.append(f"cannot read the volume's quota: {error}")
        return VolumeStats(usage, messages.Condition(bool(problems), "; ".join(problems) or "the volume is healthy"))

    def _volume(self, handle: str) -> StagedVolume:
        return StagedVolume(self._state_directory, local_volume_id(handle))

    def _require_capacity(self) -> None:
        """The kubelet shows the reason in the pod's Events, and retries."""
        staged = sum(volume.is_staged() for volume in StagedVolume.find_all(self._state_directory))
        if (reason := self._limits.why_full(staged, available_memory_bytes())) is not None:
            raise GRPCError(Status.RESOURCE_EXHAUSTED, f"{reason}: run the pod on another node")

    def _lock(self, volume: StagedVolume) -> asyncio.Lock:
        return self._locks.setdefault(volume.id, asyncio.Lock())

    def _check_target(self, text: str) -> tuple[Path, str]:
        """Return a target path and its pod's UID, if it is where the kubelet mounts CSI volumes."""
        found, target = re.fullmatch(re.escape(str(self._pods)) + _TARGET, text), Path(text)
        if found is None or target.parent.resolve() != target.parent:
            raise InvalidRequest(f"{text[:300]!r} is not a pod's volume in {self._pods}: check csi.node.kubeletDir")
        return target, found["uid"]

    def _connect(self, token: str | None) -> AsyncClient:
        options = replace(self._connection, token=token, jwt=None, deadline_s=CSI_REQUEST_S)
        return create_client_ignoring_env(AsyncClient, options)

    async def _with_default_owner(self, volume: StagedVolume, spec: MountSpec, token: str | None) -> MountSpec:
        """Add the options for files without an owner, unless the volume's own options set any of them."""
        if owner_options_in(spec.options):
            return spec
        if (staged := volume.spec()) is not None:  # a running mount keeps its options, even if it has none of these
            added = owner_options_in(staged.options)
        else:
            async with self._connect(token) as client:
                added = owner_options_for((await client.stat(spec.path)).metadata)
        return msgspec.structs.replace(spec, options=[*spec.options, *added])

    async def _fetch_quota(self, path: str, token: str | None) -> Quota:
        async with self._connect(token) as client:
            return await client.admin.quotas.show(path)


def _bind(volume: StagedVolume, target: Path, device: str, read_only: bool) -> None:
    """Bind a volume's mount to ``target``. A read-only one is never writable there, not even after a crash."""
    with suppress(FileExistsError):
        target.mkdir(mode=0o750)
    if os.path.islink(target):
        raise InvalidRequest(f"{target} is a symbolic link")
    source = volume.mount_point
    try:
        if read_only:
            source = volume.read_only_mount_point
            mount_table.detach(source)
            mount_table.bind(volume.mount_point, source)
            mount_table.make_read_only(source)
        mount_table.bind(source, target)
    finally:
        mount_table.detach(volume.read_only_mount_point)
    if read_mounts()[target].device != device:  # the pod would write to the empty directory beneath the mount
        mount_table.detach(target)
        raise GRPCError(Status.UNAVAILABLE, f"the mount of {volume.id} has just exited: {_MOUNTER_HINT}")


def _require_live_device(volume: StagedVolume) -> str:
    if (device := volume.live_device(read_mounts())) is None:
        raise GRPCError(Status.UNAVAILABLE, f"{volume.id} is not mounted yet: {_MOUNTER_HINT}")
    return device


def _require_same_directory(staged: MountSpec, request: StageRequest | PublishRequest, path: str) -> None:
    """The kubelet stages one volume for all PersistentVolumes with the same handle, and publishes it for each."""
    if not is_existing_directory(request.volume_id):
        return
    if staged.path != path or ("ro" in staged.options) != ("ro" in _mount_options(request)):
        raise GRPCError(
            Status.ALREADY_EXISTS,
            f"the volumeHandle {request.volume_id} is in use on this node with another path or access mode: give each "
            "PersistentVolume a handle of its own or, if this one has changed, stop its pods",
        )


def _mount_options(request: StageRequest | PublishRequest) -> list[str]:
    capability = request.capability
    if capability is None or capability.mount is None:
        raise InvalidRequest("only volumeMode: Filesystem is supported")
    options = check_mount_options(capability.mount.mount_flags)
    mode = capability.access_mode
    if is_existing_directory(request.volume_id) and mode is not None and mode.value in messages.READER_ONLY_MODES:
        options.append("ro")  # its token may be unable to write
    return options


def is_read_only(request: PublishRequest) -> bool:
    """Raise InvalidRequest for a missing or unknown access mode, which might not allow writing."""
    mode = request.capability.access_mode if request.capability else None
    if request.read_only or (mode is not None and mode.value in messages.READER_ONLY_MODES):
        return True
    if mode is not None and mode.value in messages.WRITER_MODES:
        return False
    raise InvalidRequest(
        "the volume's access mode is missing or unknown: use ReadWriteMany, ReadWriteOnce, ReadWriteOncePod or "
        "ReadOnlyMany"
    )


def _required(path: str) -> str:
    if not path:
        raise InvalidRequest("the request has no path")
    return path


def _usage(used: int, limit: int | None, unit: int) -> messages.Usage:
    return messages.Usage(max((limit or 0) - used, 0), limit or 0, used, unit)


async def _wait_until(condition: Callable[[], bool]) -> None:
    """Return when the condition holds, or after a timeout."""
    with suppress(TimeoutError):
        async with asyncio.timeout(CSI_WAIT_S):
            while not condition():  # noqa: ASYNC110
                await asyncio.sleep(limits.CSI_POLL_S)
