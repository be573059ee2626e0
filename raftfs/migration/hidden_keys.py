"""Finds the keys that MinIO hides from its listings: ``photo/thumb``, as long as ``photo`` has any version or marker.

No S3 request reveals such a key unless its name is known, so this reads the directory names on MinIO's drives. An
object is a directory there that contains the file ``xl.meta``.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftfs import errors

_OBJECT_FILE: Final = "xl.meta"
_DIRECTORY_KEY_SUFFIX: Final = "__XLDIR__"


def check_drive(drive: Path, bucket: str) -> None:
    """Raise ConfigError unless this is a drive with the bucket, as a wrong directory would show no hidden keys."""
    if not (drive / ".minio.sys").is_dir():
        raise errors.ConfigError(f"{drive} is not a drive of MinIO: it has no readable directory .minio.sys")
    if not (drive / bucket).is_dir():
        raise errors.ConfigError(f"{drive} has no bucket {bucket}: is it a drive of another MinIO server?")


def find_hidden_keys(drive: Path, bucket: str) -> Iterator[str]:
    """Yield the keys of a bucket that are below another key. Raises OSError if a directory cannot be read."""
    return _search(drive / bucket, "", is_hidden=False)


def _search(directory: Path, key: str, *, is_hidden: bool) -> Iterator[str]:
    is_object = (directory / _OBJECT_FILE).is_file()
    if is_object and is_hidden:
        yield key.removesuffix(_DIRECTORY_KEY_SUFFIX) + "/" if key.endswith(_DIRECTORY_KEY_SUFFIX) else key
    try:
        entries = os.scandir(directory)
    except FileNotFoundError:  # MinIO is still in use
        return
    with entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                child = f"{key}/{entry.name}" if key else entry.name
                yield from _search(Path(entry.path), child, is_hidden=is_hidden or is_object)
