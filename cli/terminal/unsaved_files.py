"""Reports the files that a mount has not saved, after it was unmounted."""

import os
from pathlib import Path
from typing import Final

lazy from raftfs.interfaces.mount.content.unsaved_files import (
    default_unsaved_directory,
    list_unsaved,
    wait_for_mount_exit,
)

_EXIT_TIMEOUT_S: Final = 10.0


def wait_and_describe_unsaved(mount_point: Path) -> list[str]:
    """Wait for the process of an unmounted directory to exit, and return a line for each file that it has not saved."""
    directory = default_unsaved_directory()
    unsaved = []
    # The process knows its mount point as it was typed, which may be without the symbolic links and `..` of this path.
    for mount in dict.fromkeys([mount_point.absolute(), Path(os.path.realpath(mount_point))]):
        has_ended = wait_for_mount_exit(directory, mount, _EXIT_TIMEOUT_S)
        unsaved += [one.describe() for one in list_unsaved(directory) if one.may_be_from(str(mount))]
        if not has_ended:
            unsaved.append(f"{mount} still has unsaved files; see `raftfs mount status`")
    return list(dict.fromkeys(unsaved))
