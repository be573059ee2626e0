"""The limits on each volume's use of its node, and the checks of whether the node can take another volume."""

import sys
from typing import Final

import msgspec
import psutil

from raftfs import limits

_BUFFERS_PER_LIMIT: Final = 8
"""The write buffer and the read cache each get this fraction of the memory. The rest is for the program, cached names,
open files and requests in flight."""


class VolumeLimits(msgspec.Struct, frozen=True):
    """The mounter reads these from a volume's ``MountSpec``, so a new field needs a default."""

    memory_bytes: int = limits.CSI_MEMORY_BYTES_DEFAULT
    temp_bytes: int = limits.CSI_TEMP_BYTES_DEFAULT
    unsaved_bytes: int = limits.CSI_UNSAVED_BYTES_DEFAULT
    unsaved_total_bytes: int = limits.CSI_UNSAVED_TOTAL_BYTES_DEFAULT

    def mount_options(self) -> list[str]:
        return [
            f"buffer_size={self.memory_bytes // _BUFFERS_PER_LIMIT}",
            f"temp_size={self.temp_bytes}",
            f"unsaved_size={self.unsaved_bytes}",
            f"unsaved_total_size={self.unsaved_total_bytes}",
        ]


class NodeLimits(msgspec.Struct, frozen=True):
    """``volumes_max`` is 0 for no limit, as in CSI."""

    volume: VolumeLimits = VolumeLimits()
    volumes_max: int = 0
    unsaved_expiry_s: float = limits.CSI_UNSAVED_EXPIRY_S_DEFAULT

    def why_full(self, volumes: int, available_bytes: int) -> str | None:
        """Return why a node with this many volumes and this much available memory cannot take another, if so."""
        if self.volumes_max and volumes >= self.volumes_max:
            return f"this node has reached its limit of {self.volumes_max} raftfs volumes (csi.node.maxVolumes)"
        needed_bytes = self.volume.memory_bytes // 2  # a busy mount with full buffers
        if available_bytes < needed_bytes:
            return (
                f"this node has {available_bytes >> 20} MiB of available memory, and another raftfs volume needs "
                f"{needed_bytes >> 20} MiB (half of csi.node.limits.memory)"
            )
        return None


def available_memory_bytes() -> int:
    return psutil.virtual_memory().available


def private_memory_bytes(pid: int) -> int:
    """Return a child's resident memory without mapped files, which all mounts share."""
    if sys.platform != "linux":
        raise NotImplementedError("the CSI driver runs only on Linux")
    try:
        memory = psutil.Process(pid).memory_info()
    except psutil.NoSuchProcess:  # it is exiting
        return 0
    return memory.rss - memory.shared
