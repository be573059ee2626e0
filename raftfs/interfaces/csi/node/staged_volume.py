"""A volume's directory on a node. The plugin writes the files, and the mounter runs a mount while ``spec`` exists.

    spec          what to mount (``MountSpec``)
    token         the volume's access token
    pod-HASH      one for each pod that uses the volume (``Publication``)
    stop-reason   why the mounter stopped the last mount, if it had to
    mount/        the mount point
    read-only/    an intermediate mount point for read-only bind mounts

The mount process holds a ``flock`` on the directory until it exits. The directory belongs on a tmpfs, so that tokens
never reach a disk, and a reboot removes the records together with the mounts.

The mounter can be several releases older than the plugin, so this layout can only be extended.
"""

import hashlib
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Self

import msgspec

from raftfs.common.disk.flocks import is_locked
from raftfs.common.disk.mounts import MountEntry
from raftfs.interfaces.csi.node.mount_table import detach
from raftfs.interfaces.csi.node.volume_limits import VolumeLimits
from raftfs.interfaces.csi.volumes import check_volume_id, is_volume_id


class MountSpec(msgspec.Struct, frozen=True):
    """``path`` is the directory in the store. ``staging_path`` only identifies the kubelet's request."""

    endpoints: tuple[str, ...]
    path: str
    options: list[str]
    staging_path: str
    limits: VolumeLimits = VolumeLimits()


class Publication(msgspec.Struct, frozen=True):
    """A bind mount at ``target``, for the pod that the other fields identify."""

    target: str
    namespace: str
    name: str
    uid: str


class StagedVolume:
    def __init__(self, state_directory: Path, volume_id: str) -> None:
        """Raises InvalidRequest if the ID is invalid."""
        self.id = check_volume_id(volume_id)
        self.directory = state_directory / volume_id
        self.mount_point = self.directory / "mount"
        self.read_only_mount_point = self.directory / "read-only"
        self.token_file = self.directory / "token"
        self._spec_file = self.directory / "spec"
        self._stop_reason_file = self.directory / "stop-reason"

    @classmethod
    def find_all(cls, state_directory: Path) -> list[Self]:
        return [cls(state_directory, name) for name in os.listdir(state_directory) if is_volume_id(name)]

    def is_staged(self) -> bool:
        return self._spec_file.exists()

    def spec(self) -> MountSpec | None:
        data = _read(self._spec_file)
        return None if data is None else msgspec.json.decode(data, type=MountSpec)

    def token(self) -> str | None:
        return (_read(self.token_file) or b"").decode() or None

    def request_mount(self, spec: MountSpec, token: str | None) -> None:
        for directory in (self.directory, self.mount_point, self.read_only_mount_point):
            with suppress(FileExistsError):  # ``exist_ok`` would stat the mount
                directory.mkdir(mode=0o700)
        self._write(self.token_file, (token or "").encode())
        self._write(self._spec_file, msgspec.json.encode(spec))

    def request_unmount(self) -> None:
        self._spec_file.unlink(missing_ok=True)

    def stop_reason(self) -> str:
        return (_read(self._stop_reason_file) or b"").decode()

    def set_stop_reason(self, reason: str) -> None:
        """Only the mounter calls this. It creates the file only while a mount runs, so ``remove`` cannot miss it."""
        if reason:
            self._stop_reason_file.write_text(reason)
        else:
            self._stop_reason_file.unlink(missing_ok=True)

    def publications(self) -> list[Publication]:
        found = map(_read, self.directory.glob("pod-*"))
        return [msgspec.json.decode(data, type=Publication) for data in found if data is not None]

    def add_publication(self, publication: Publication) -> None:
        self._write(self._publication_file(Path(publication.target)), msgspec.json.encode(publication))

    def remove_publication(self, target: Path) -> None:
        self._publication_file(target).unlink(missing_ok=True)

    def owns(self, target: Path, entry: MountEntry) -> bool:
        """Return True if ``entry``, the mount at ``target``, is one of this volume, whether it is live or dead. The
        path of an existing directory does not end with the ID, so only its publication identifies it."""
        if entry.type != "fuse.raftfs":
            return False
        return entry.source.endswith(f"/{self.id}") or self._publication_file(target).exists()

    def has_process(self) -> bool:
        """Return True if a mount process is starting, running, or still saving files."""
        return is_locked(self.directory)

    def live_device(self, mounts: Mapping[Path, MountEntry]) -> str | None:
        """Return the device of the volume's mount if a process serves it. Bind mounts of any other device are dead."""
        entry = mounts.get(self.mount_point)
        return entry.device if entry is not None and self.has_process() else None

    def remove(self) -> None:
        """Remove the directory, once there is no mount process. Never recursive: that could delete a volume's files."""
        with suppress(FileNotFoundError):
            for name in os.listdir(self.directory):
                if (path := self.directory / name) in (self.mount_point, self.read_only_mount_point):
                    detach(path)
                    path.rmdir()
                else:
                    path.unlink()
            self.directory.rmdir()

    def _publication_file(self, target: Path) -> Path:
        return self.directory / f"pod-{hashlib.sha256(bytes(target)).hexdigest()}"

    def _write(self, file: Path, data: bytes) -> None:
        """Replace a file atomically. The caller holds the volume's lock in the plugin."""
        new = self.directory / "new"
        with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as opened:
            opened.write(data)
        new.rename(file)


def _read(file: Path) -> bytes | None:
    try:
        return file.read_bytes()
    except FileNotFoundError:
        return None
