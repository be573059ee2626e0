"""The /etc/fstab line that docs/how-to/mount.md shows."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from raftfs import LocalCluster
from tests.docs.conftest import code_blocks
from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

pytestmark = pytest.mark.cluster

PAGE = ROOT / "docs" / "how-to" / "mount.md"

# Runs in its own mount namespace, so that this machine's fstab and programs stay unchanged.
MOUNT_AS_AT_BOOT = """set -eu
mount --bind "$PROGRAMS" /usr/local/bin
mount --bind fstab /etc/fstab
mount "$PWD/shown"
mount --all
findmnt --noheadings --output FSTYPE,OPTIONS shown
cat shown/file
umount shown
"""


def page_block(language: str) -> str:
    (found,) = (one.text for one in code_blocks(PAGE.read_text(encoding="utf-8")) if one.language == language)
    return found


def test_documented_fstab_line_mounts_the_store(folder: Path) -> None:
    if os.getuid() != 0:
        skip_unsupported("what mount does with a line of /etc/fstab; that takes root")
    with LocalCluster(nodes=1, tls=True, auth=True) as cluster, cluster.client() as fs:
        fs.write("/team/file", b"read as at boot", parents=True)
        source, _, kind, options, *rest = page_block("text").split()
        assert source.endswith(":/team")
        options = options.replace("/etc/raftfs/ca.crt", str(cluster.ca))
        options = options.replace("/etc/raftfs/team.token", str(cluster.token))
        (folder / "shown").mkdir()
        line = [f"{cluster.url}:/team", str(folder / "shown"), kind, options, *rest]
        (folder / "fstab").write_text(" ".join(line) + "\n")
        done = subprocess.run(
            ["unshare", "--mount", "sh", "-c", MOUNT_AS_AT_BOOT],
            cwd=folder,
            capture_output=True,
            text=True,
            env=os.environ | {"PROGRAMS": str(Path(sys.executable).parent)},
            timeout=120,
            check=False,
        )
    assert done.returncode == 0, done.stderr
    assert re.fullmatch(r"fuse\.raftfs\s+rw,nosuid,nodev\S+\nread as at boot", done.stdout), done.stdout
