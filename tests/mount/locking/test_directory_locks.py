"""``flock`` on directories, which the kernel handles without notifying the mount."""

from __future__ import annotations

import fcntl
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.mount.conftest import Place
from tests.mount.model_checking.trace import answer


@contextmanager
def opened(folder: Path) -> Iterator[int]:
    directory = os.open(folder, os.O_RDONLY)
    try:
        yield directory
    finally:
        os.close(directory)


def test_the_flock_command_excludes_other_machines(place: Place) -> None:
    (place.here / "jobs").mkdir()
    with opened(place.here / "jobs") as mine:
        fcntl.flock(mine, fcntl.LOCK_EX | fcntl.LOCK_NB)
        (place.there / "jobs").rename(place.there / "renamed")
        assert subprocess.run(["flock", "-n", "-E", "7", place.there / "renamed", "true"], check=False).returncode == 7
        assert os.listdir(place.there / "renamed") == []
    subprocess.run(["flock", "-w", "60", place.there / "renamed", "true"], check=True)


def test_machines_that_keep_a_directory_open_take_turns(place: Place) -> None:
    with opened(place.here) as mine, opened(place.there) as other:
        for holder, waiter in ((other, mine), (mine, other)):
            fcntl.flock(holder, fcntl.LOCK_EX)
            assert answer(lambda waiter=waiter: fcntl.flock(waiter, fcntl.LOCK_EX | fcntl.LOCK_NB)) == "EAGAIN"
            fcntl.flock(holder, fcntl.LOCK_UN)


def test_one_machine_shares_a_directory_lock(place: Place) -> None:
    with opened(place.here) as one, opened(place.here) as other:
        fcntl.flock(one, fcntl.LOCK_SH | fcntl.LOCK_NB)
        fcntl.flock(other, fcntl.LOCK_SH | fcntl.LOCK_NB)
        assert answer(lambda: fcntl.flock(one, fcntl.LOCK_EX | fcntl.LOCK_NB)) == "EAGAIN"
