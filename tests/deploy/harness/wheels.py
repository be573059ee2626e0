"""The wheels that the machines install: raftfs from this checkout, two derived releases, and their dependencies."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import raftfs
from raftfs.fault_injection.nemesis.machine import CannotRun
from tests.deploy.harness import base_system
from tests.support.next_release import NEXT_EDITS, SourceEdit, build_release
from tests.support.releases import PREVIOUS, extract_files, has_release
from tests.support.repository import ROOT

FIRST_VERSION: Final = raftfs.__version__
BAD_VERSION: Final = f"{FIRST_VERSION}.post1"
SECOND_VERSION: Final = f"{FIRST_VERSION}.post2"
PREVIOUS_SOURCE: Final = "previous-release"
_CONSTRAINTS: Final = f"--constraint={ROOT}/deploy/roles/raftfs/files/constraints.txt"
_BUILD_S_MAX: Final = 600.0


BAD_EDITS: Final[Sequence[SourceEdit]] = [
    ("common/disk/fsync.py", f"os.{call}(fd)", 'raise OSError(5, "planted")') for call in ("fdatasync", "fsync")
]
"""The edits for a release whose nodes exit at startup, as if their disk had failed."""


@dataclass(frozen=True)
class Wheels:
    """``first`` is this checkout. ``second`` is the next release of the upgrade tests, with a newer format and a
    feature that needs it. ``bad`` does not start. ``wheelhouse`` holds all dependencies. ``second`` and ``bad`` are
    None in a run without upgrades."""

    first: Path
    second: Path | None
    bad: Path | None
    wheelhouse: Path


def check_python() -> None:
    """Raise CannotRun unless this Python has the machines' version, because some wheels contain compiled code."""
    if sys.version_info[:2] != base_system.python_version():
        required = ".".join(map(str, base_system.python_version()))
        raise CannotRun(
            f"the machines have Python {required}, and wheels for it are made with it: make PYTHON=python{required}"
        )


def build(folder: Path, *, for_upgrades: bool = True) -> Wheels:
    """Build the wheels. Raise CannotRun if that is impossible here."""
    wheelhouse = folder / "wheelhouse"
    first = _build_wheel(ROOT, wheelhouse, _CONSTRAINTS)  # as docs/operations/first-cluster.md says
    if not for_upgrades:
        return Wheels(first=first, second=None, bad=None, wheelhouse=wheelhouse)
    return Wheels(
        first=first,
        second=_build_derived(folder / "second", SECOND_VERSION, NEXT_EDITS),
        bad=_build_derived(folder / "bad", BAD_VERSION, BAD_EDITS),
        wheelhouse=wheelhouse,
    )


def build_previous(source: Path) -> None:
    """Extract the previous release into ``source``, and build its wheelhouse in ``deploy/wheels``."""
    if not has_release(PREVIOUS):
        raise CannotRun("the history of this clone lacks the previous release: git fetch --unshallow")
    extract_files(PREVIOUS, source)
    _build_wheel(source, source / "deploy/wheels", f"--constraint={source}/deploy/roles/raftfs/files/constraints.txt")


def download_for(python: str, built: Wheels, folder: Path) -> None:
    """Create a wheelhouse for another version of Python."""
    options = [f"--python-version={python}", "--only-binary=:all:", f"--find-links={built.wheelhouse}", _CONSTRAINTS]
    _pip("download", *options, f"--dest={folder}", str(built.first))


def _build_derived(folder: Path, version: str, edits: Sequence[SourceEdit]) -> Path:
    """Build the wheel of a release that is derived from this checkout by ``edits``."""
    source = folder / "source"
    number = ("__init__.py", f'__version__ = "{FIRST_VERSION}"', f'__version__ = "{version}"')
    build_release(source, *edits, number)
    (source / "raftfs_cli").rename(source / "cli")
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, source / name)
    return _build_wheel(source, folder, "--no-deps")


def _build_wheel(source: Path, folder: Path, *options: str) -> Path:
    _pip("wheel", "--use-pep517", *options, "--wheel-dir", str(folder), str(source))
    (found,) = folder.glob("raftfs-*.whl")
    return found


def _pip(*arguments: str) -> None:
    command = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=_BUILD_S_MAX, check=False)
    if done.returncode:
        raise CannotRun(f"{' '.join(command)}: {done.stderr.strip()}")
