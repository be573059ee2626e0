"""What the provisioner and the node plugin agree on: volume IDs, their paths, and mount options.

The endpoints and the root directory are options of the driver, so the author of a PersistentVolume cannot choose the
server that receives the token, and can choose a path only as ``existing_directories`` allows.
"""

import re
from collections.abc import Iterable
from typing import Final

from raftfs.common import paths
from raftfs.errors import InvalidRequest

ROOT_DEFAULT: Final = "/volumes"
TOKEN_KEY: Final = "token"
"""The key of a volume's access token in its Secret, and so in the ``secrets`` of ``NodeStageVolume``."""

_VOLUME_ID: Final = re.compile(r"pvc-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_MOUNT_OPTION: Final = re.compile(
    r"ro|noexec|nosuid|nodev|noatime|hard|soft|writeback|link=copy|timeo=[0-9]{1,9}|umask=[0-7]{1,4}"
)
_OPTIONS_WITHOUT_EFFECT: Final = frozenset(
    {"defaults", "rw", "exec", "async", "allow_other", "nodiratime", "relatime", "_netdev", "nofail"}
)
"""Defaults, and options for mount(8). They are not passed on, so ``rw`` cannot cancel ``ro``."""
_OWNER_ID_MAX: Final = 2**32 - 2  # the next one means "no ID" in system calls


def is_volume_id(text: str) -> bool:
    return _VOLUME_ID.fullmatch(text) is not None


def check_volume_id(text: str) -> str:
    """Return ``text`` if it is a volume ID, which is safe to use as a file name. Raises InvalidRequest."""
    if not is_volume_id(text):
        raise InvalidRequest(f"{text[:100]!r} is not a raftfs volume ID, which is pvc- followed by a lowercase UUID")
    return text


def volume_path(root: str, volume_id: str) -> str:
    """Return the volume's directory in the store. Raises InvalidRequest."""
    return paths.join(paths.normalize(root), check_volume_id(volume_id))


def is_owner_id(text: str) -> bool:
    """Return True for a numeric user or group ID."""
    return re.fullmatch(r"[0-9]{1,10}", text) is not None and int(text) <= _OWNER_ID_MAX


def check_mount_options(options: Iterable[str]) -> list[str]:
    """Return the options that have an effect; an item may hold several, separated by commas. Raises InvalidRequest for
    any that is not known to be safe: the privileged node plugin must not be told which files to read."""
    given = [option.strip() for item in options for option in item.split(",")]
    found = [option for option in given if option not in _OPTIONS_WITHOUT_EFFECT]
    for option in found:
        _check_mount_option(option)
    return found


def _check_mount_option(option: str) -> None:
    name, _, value = option.partition("=")
    if name in ("uid", "gid"):
        if is_owner_id(value):
            return
        advice = f"use a numeric ID up to {_OWNER_ID_MAX}"
    elif name in ("cache_dir", "cache_size"):
        advice = "a disk cache would fill the node's disk, and leave the volume's data there. Remove the option"
    elif name in ("atime", "strictatime", "diratime"):
        advice = "reading never updates access times. Remove the option"
    elif _MOUNT_OPTION.fullmatch(option):
        return
    else:
        advice = (
            "use ro, noexec, nosuid, nodev, noatime, hard, soft, timeo=N, writeback, link=copy, uid=N, gid=N or umask=N"
        )
    raise InvalidRequest(f"the mount option {option[:100]!r} is not supported: {advice}")
