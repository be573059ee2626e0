"""Volumes that are existing directories: PersistentVolumes that an administrator writes, with the attribute ``path``.

The chart's setup Job registers a token for each entry of ``csi.existingDirectories``. Its grant is the only record of
what is allowed, so the store enforces the same list as the node plugin. The provisioner has no part in such volumes.
"""

import hashlib
import re
import uuid
from collections.abc import Mapping
from typing import Final

from raftfs.client import AsyncClient
from raftfs.common import paths, permissions
from raftfs.errors import Forbidden, InvalidPath, InvalidRequest, NotADirectory, NotFound, Unauthorized
from raftfs.interfaces.csi.volumes import is_volume_id, volume_path

TOKEN_PREFIX: Final = "kubernetes-directory-"
SECRET_PREFIX: Final = "directory-"
"""An entry's token and Secret are named with these prefixes and the entry's name."""

_PATH: Final = "path"
_HANDLE: Final = re.compile(r"[a-z0-9][a-z0-9.-]{0,252}")  # like the name of a PersistentVolume
_KUBERNETES_ATTRIBUTES: Final = ("csi.storage.k8s.io/", "storage.kubernetes.io/")
_SECRET_ADVICE: Final = (
    "list the directory in the chart's value csi.existingDirectories, run `helm upgrade`, and name that entry's Secret "
    f"({SECRET_PREFIX}NAME) in the PersistentVolume's nodeStageSecretRef"
)


def is_existing_directory(handle: str) -> bool:
    return not is_volume_id(handle)


def local_volume_id(handle: str) -> str:
    """Return the ID of a volume on a node. Raises InvalidRequest.

    The handle of an existing directory is hashed into the form of a volume ID, which mounters of all releases accept.
    """
    if is_volume_id(handle):
        return handle
    if _HANDLE.fullmatch(handle) is None:
        raise InvalidRequest(f"the volumeHandle {handle[:100]!r} is invalid: use the name of the PersistentVolume")
    digest = hashlib.sha256(handle.encode()).digest()
    return f"pvc-{uuid.UUID(bytes=digest[:16], version=5)}"  # the UIDs of claims have version 4


def directory_of(root: str, handle: str, attributes: Mapping[str, str]) -> str:
    """Return the directory in the store that a PersistentVolume of either kind stands for. Raises InvalidRequest."""
    if is_volume_id(handle):
        if _PATH in attributes:
            raise InvalidRequest(
                "a volumeHandle of the form pvc-UUID belongs to a provisioned volume, and cannot have a path: choose "
                "another volumeHandle"
            )
        return volume_path(root, handle)
    for name in attributes:
        if name != _PATH and not name.startswith(_KUBERNETES_ATTRIBUTES):  # it may be meant to restrict the volume
            raise InvalidRequest(f"the volume attribute {name[:100]!r} is unknown: use only {_PATH}")
    text = attributes.get(_PATH, "")
    if not text.startswith("/") or not text.isprintable():
        raise InvalidRequest(
            f"set volumeAttributes.{_PATH} of the PersistentVolume to an absolute path in the store, such as /uploads"
        )
    try:
        path = paths.normalize(text)
    except InvalidPath as error:
        raise InvalidRequest(f"{error.detail}: correct volumeAttributes.{_PATH} of the PersistentVolume") from None
    if paths.is_inside(path, root) or paths.is_inside(root, path):
        raise InvalidRequest(f"{path} overlaps {root}, which holds the provisioned volumes: choose another directory")
    return path


async def check_access(client: AsyncClient, path: str, *, read_only: bool) -> None:
    """Raise an error with the next step, unless the client's token is that of an entry which allows this mount."""
    if client.options.token is None:
        raise Forbidden(f"the PersistentVolume has no token for {path}: {_SECRET_ADVICE}")
    try:
        caller = await client.auth.whoami()
    except Unauthorized:
        raise Forbidden(f"the PersistentVolume's token for {path} was revoked: {_SECRET_ADVICE}") from None
    is_listed = (caller.name or "").startswith(TOKEN_PREFIX)
    if not is_listed or not permissions.allows(caller.grants, "reader", path):
        raise Forbidden(f"the PersistentVolume's Secret does not allow {path}: {_SECRET_ADVICE}")
    if not read_only and not permissions.allows(caller.grants, "writer", path):
        raise Forbidden(
            f"{path} is read-only in csi.existingDirectories: give the PersistentVolume and its claim the access mode "
            "ReadOnlyMany, or add the mount option ro to the PersistentVolume"
        )
    try:
        await client.admin.quotas.show(path)
    except NotFound:
        raise NotFound(f"{path} does not exist: create or restore it, or correct the PersistentVolume's path") from None
    except NotADirectory:
        raise NotADirectory(f"{path} is a file or a symbolic link, or is below one: choose a directory") from None
