"""The owner and mode with which a volume shows the files that have none, such as S3 uploads.

They follow the volume's top directory, so write permission there also applies to these files. A pod's ``fsGroup``
(the capability VOLUME_MOUNT_GROUP) cannot decide it, because all pods of a node share one mount; see
docs/design/volumes.md.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from raftfs.common.disk.file_attributes import read_attributes

_OWNER_OPTIONS: Final = ("uid=", "gid=", "umask=")
_USUAL_UMASK: Final = 0o022


def owner_options_in(options: Iterable[str]) -> list[str]:
    return [option for option in options if option.startswith(_OWNER_OPTIONS)]


def owner_options_for(top_metadata: Mapping[str, str]) -> list[str]:
    """Return the mount options for a volume whose top directory has this metadata. All releases of the mounter accept
    them."""
    top = read_attributes(top_metadata)
    if top.mode is not None:
        umask = _USUAL_UMASK & ~top.mode  # never stricter: a pod with a subPath may rely on reading these files
    elif top.gid is not None:
        umask = 0o002
    elif top.uid is not None:
        umask = _USUAL_UMASK
    else:  # an existing bucket, for example: as in a new volume, the users of the pods are not known
        umask = 0
    return [f"uid={top.uid or 0}", f"gid={top.gid or 0}", f"umask={umask:03o}"]
