"""``flock`` on directories, which the kernel handles without notifying the mount."""

import fcntl
import os
import subprocess

from tests.interfaces.mount.conftest import SharedDirectory
from tests.interfaces.mount.model_checking.trace import result_or_errno
from tests.interfaces.mount.system_calls import open_directory


def test_the_flock_command_excludes_other_machines(place: SharedDirectory) -> None:
    (place.here / "jobs").mkdir()
    with open_directory(place.here / "jobs") as mine:
        fcntl.flock(mine, fcntl.LOCK_EX | fcntl.LOCK_NB)
        (place.there / "jobs").rename(place.there / "renamed")
        assert subprocess.run(["flock", "-n", "-E", "7", place.there / "renamed", "true"], check=False).returncode == 7
        assert os.listdir(place.there / "renamed") == []
    subprocess.run(["flock", "-w", "60", place.there / "renamed", "true"], check=True)


def test_directory_lock_passes_between_machines_that_keep_it_open(place: SharedDirectory) -> None:
    with open_directory(place.here) as mine, open_directory(place.there) as other:
        for holder, waiter in ((other, mine), (mine, other)):
            fcntl.flock(holder, fcntl.LOCK_EX)
            assert result_or_errno(lambda waiter=waiter: fcntl.flock(waiter, fcntl.LOCK_EX | fcntl.LOCK_NB)) == "EAGAIN"
            fcntl.flock(holder, fcntl.LOCK_UN)


def test_shared_directory_locks_coexist_on_one_machine(place: SharedDirectory) -> None:
    with open_directory(place.here) as one, open_directory(place.here) as other:
        fcntl.flock(one, fcntl.LOCK_SH | fcntl.LOCK_NB)
        fcntl.flock(other, fcntl.LOCK_SH | fcntl.LOCK_NB)
        assert result_or_errno(lambda: fcntl.flock(one, fcntl.LOCK_EX | fcntl.LOCK_NB)) == "EAGAIN"
