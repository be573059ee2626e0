"""Commands that write to a nearly full disk, which is a tmpfs in a mount namespace of their own."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from raftfs import Client

UNSHARE = ["unshare", "--user", "--map-root-user", "--mount"]
Shell = Callable[[str], list[str]]


@pytest.fixture
def shell(server_url: str, tmp_path: Path) -> Shell:
    """Runs a script next to ``disk``, which holds 2 MiB, and returns the words of its output."""
    if subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("no mounts can be made here")
    environment = os.environ | {"RAFTFS_ENDPOINTS": server_url}
    environment["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"

    def run(script: str) -> list[str]:
        command = [*UNSHARE, "sh", "-ec", f"mkdir disk; mount -t tmpfs -o size=2m none disk; {script}"]
        return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True).split()

    return run


def test_get_fails_and_keeps_a_bind_mounted_file(blocking: Client, folder: str, shell: Shell) -> None:
    blocking.write(f"{folder}/f", bytes(2_200_000), parents=True)
    script = f"echo old > disk/f; touch f; mount --bind disk/f f; raftfs get {folder}/f f || echo failed; cat f; ls -A"
    assert shell(script) == ["failed", "old", "disk", "f"]


def test_short_write_to_unbuffered_output_fails(blocking: Client, folder: str, shell: Shell) -> None:
    for number in range(30):
        blocking.write(f"{folder}/{number:0200}", b"", parents=True)
    fill = "head -c 2044k /dev/zero > disk/other"
    assert shell(f"{fill}; PYTHONUNBUFFERED=1 raftfs ls {folder} > disk/list || echo failed") == ["failed"]


def test_leftover_of_a_killed_get_does_not_block_the_next(blocking: Client, folder: str, shell: Shell) -> None:
    blocking.write(f"{folder}/f", bytes(1_500_000), parents=True)
    script = f"head -c 1M /dev/zero > disk/.f.0123456789ab.part; raftfs get -q {folder}/f disk; ls -A disk"
    assert shell(script) == ["f"]


def test_sync_keeps_a_directory_whose_replacement_does_not_fit(blocking: Client, folder: str, shell: Shell) -> None:
    blocking.write(f"{folder}/a", bytes(2_200_000), parents=True)
    script = (
        f"mkdir disk/a; echo old > disk/a/f; raftfs sync --delete raftfs:{folder} disk || echo failed; cat disk/a/f"
    )
    assert shell(script) == ["failed", "old"]
