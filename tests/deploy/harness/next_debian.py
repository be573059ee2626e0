"""Packages and wheels for an upgrade from Debian 12 to 13. The machines reach no mirror, so the host fetches them."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Final

from raftfs.fault_injection.nemesis.machine import CannotRun
from tests.deploy.harness import base_system, wheels

SUITE: Final = "trixie"
PYTHON: Final = "3.13"
_ON_MACHINE: Final = Path("/var/cache/next-debian")
_DOWNLOAD_S_MAX: Final = 900.0


def download(folder: Path, built: wheels.Wheels) -> None:
    """Create ``apt`` and ``wheelhouse`` in ``folder``. Raise CannotRun if the mirrors lack something."""
    apt = folder / "apt"
    for name in ("lists/partial", "archives/partial", "empty"):
        (apt / name).mkdir(parents=True, exist_ok=True)
    (mirror,) = base_system.mirror() or ["http://deb.debian.org/debian"]
    keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
    (apt / "sources.list").write_text(f"deb [signed-by={keyring}] {mirror} {SUITE} main\n")
    shutil.copy(base_system.ensure_rootfs() / "var/lib/dpkg/status", apt / "status")
    for action in (["update", "--error-on=any"], ["dist-upgrade", "--download-only"]):
        command = [*_apt_get(apt), f"-oDir::State::status={apt}/status", *action]
        done = subprocess.run(command, capture_output=True, text=True, timeout=_DOWNLOAD_S_MAX, check=False)
        if done.returncode:
            raise CannotRun(f"no packages of Debian {SUITE}: {done.stderr}")
    wheels.download_for(PYTHON, built, folder / "wheelhouse")


def prepare_upgrade(folder: Path, root: Path) -> str:
    """Copy the downloaded packages into a machine's root, and return the command that installs them there."""
    shutil.copytree(folder / "apt", root / _ON_MACHINE.relative_to("/"))
    options = "-oDpkg::Options::=--force-confold -oDpkg::Options::=--force-unsafe-io --no-download"
    return f"DEBIAN_FRONTEND=noninteractive {' '.join(_apt_get(_ON_MACHINE))} {options} dist-upgrade"


def _apt_get(apt: Path) -> list[str]:
    places = {
        "Etc::sourcelist": "sources.list",
        "Etc::sourceparts": "empty",
        "State::lists": "lists",
        "State::extended_states": "extended_states",
        "Cache": "",
    }
    options = [f"-oDir::{name}={apt / place}" for name, place in places.items()]
    return ["apt-get", "--yes", "--no-install-recommends", "-oAcquire::Languages=none", *options]
