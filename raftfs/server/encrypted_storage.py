"""Recognizes fscrypt and dm-crypt on Linux, without privileges and without access to /dev.

Encryption by a hypervisor, a storage array, the drive or ZFS is not recognized.
"""

import fcntl
import os
import struct
import uuid
from pathlib import Path
from typing import Final

_FS_IOC_GETFLAGS: Final = 0x80006601 | struct.calcsize("l") << 16
_FS_ENCRYPT_FL: Final = 0x800
_BTRFS_IOC_FS_INFO: Final = 0x8400941F
_BTRFS_UUID: Final = slice(16, 32)
_IOCTL_RESULT_BYTES: Final = 1024
_ENCRYPTING_UUIDS: Final = ("CRYPT-LUKS", "CRYPT-PLAIN")  # cryptsetup's VERITY and INTEGRITY devices do not encrypt


def find_encryption_problem(data_dir: Path) -> str | None:
    """Return why a data directory may be unencrypted, or None if it is encrypted. Its subdirectories are checked too,
    because each can be a mount point or a link to another disk."""
    try:
        children = [one for one in data_dir.iterdir() if one.is_dir() and one.name != "lost+found"]
        for directory in (data_dir, *sorted(children)):
            if not _is_directory_encrypted(directory):
                return f"{directory} uses neither fscrypt nor dm-crypt"
    except OSError as error:
        return f"the storage of {data_dir} could not be examined: {error}"
    return None


def is_device_encrypted(device: Path) -> bool:
    """Return True if every write to a block device passes through dm-crypt. ``device`` is its directory in sysfs."""
    mapping = device / "dm" / "uuid"
    if mapping.exists() and mapping.read_text().startswith(_ENCRYPTING_UUIDS):
        return True
    if (device / "partition").exists():
        return is_device_encrypted(device.resolve().parent)
    return _are_devices_encrypted(device / "slaves")  # those below a logical volume or a RAID array


def _are_devices_encrypted(links: Path) -> bool:
    devices = list(links.glob("*"))
    return bool(devices) and all(map(is_device_encrypted, devices))


def _is_directory_encrypted(directory: Path) -> bool:
    flags = _query(directory, _FS_IOC_GETFLAGS)
    if flags is not None and struct.unpack_from("I", flags)[0] & _FS_ENCRYPT_FL:
        return True
    btrfs = _query(directory, _BTRFS_IOC_FS_INFO)
    if btrfs is not None:  # it can span several devices, and its files report none of them
        return _are_devices_encrypted(Path(f"/sys/fs/btrfs/{uuid.UUID(bytes=btrfs[_BTRFS_UUID])}/devices"))
    number = directory.stat().st_dev
    return is_device_encrypted(Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}"))


def _query(directory: Path, request: int) -> bytes | None:
    """Return the result of an ioctl, or None if the file system does not support it."""
    fd = os.open(directory, os.O_RDONLY)
    try:
        return fcntl.ioctl(fd, request, bytes(_IOCTL_RESULT_BYTES))
    except OSError:
        return None
    finally:
        os.close(fd)
