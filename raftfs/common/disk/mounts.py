"""Reads Linux's mount table, without sending a request to any mounted file system."""

import os
import re
from pathlib import Path
from typing import NamedTuple


class MountEntry(NamedTuple):
    """A mount. ``device`` is MAJOR:MINOR; FUSE mounts share it only if they belong to the same connection."""

    device: str
    options: list[str]
    type: str
    source: str


def read_mounts() -> dict[Path, MountEntry]:
    """Return the topmost mount at each mount point. Raises OSError."""
    mounts = {}
    for line in os.fsdecode(Path("/proc/self/mountinfo").read_bytes()).split("\n")[:-1]:
        before, _, after = line.partition(" - ")
        _, _, device, _, mount_point, options, *_ = before.split(" ")
        mount_point = re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), mount_point)
        mounts[Path(mount_point)] = MountEntry(device, options.split(","), *after.split(" ")[:2])
    return mounts
