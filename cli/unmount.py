"""``/sbin/umount.fuse.raftfs``, the ``umount`` helper: waits for files to be saved, and lists those that are not."""

import subprocess
import sys
from pathlib import Path

from raftfs_cli.terminal import exit_codes
from raftfs_cli.terminal.unsaved_files import wait_and_describe_unsaved


def run(words: list[str]) -> int:
    """Run ``umount`` with these arguments and return its exit code, or 1 if a file was not saved."""
    if "-t" in words:  # the file system type, which is always fuse.raftfs
        at = words.index("-t")
        words = words[:at] + words[at + 2 :]
    done = subprocess.run(["umount", "--internal-only", *words], check=False)
    if done.returncode:
        return done.returncode
    unsaved = wait_and_describe_unsaved(Path(words[0]))
    for line in unsaved:
        print(f"umount: {line}", file=sys.stderr)
    return exit_codes.FAILURE if unsaved else exit_codes.OK
