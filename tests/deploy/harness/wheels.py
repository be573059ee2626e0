"""What the machines install: raftfs from this checkout, derived releases, their dependencies and their Python."""

import gzip
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import raftfs
from raftfs.compatibility.version_numbers import SERVED_FORMAT_MIN
from tests.deploy.harness import base_system
from tests.fault_injection.nemesis.machine import CannotRun
from tests.support.next_release import NEXT_EDITS, NEXT_FORMAT, SourceEdit, build_release
from tests.support.releases import PREVIOUS, extract_files, has_release
from tests.support.repository import ROOT

FIRST_VERSION: Final = raftfs.__version__
BAD_VERSION: Final = f"{FIRST_VERSION}.post1"
SECOND_VERSION: Final = f"{FIRST_VERSION}.post2"
_DISTANT_VERSION: Final = f"{FIRST_VERSION}.post3"
PREVIOUS_SOURCE: Final = "previous-release"
DISTANT_RELEASE: Final = "distant-release"
PYTHON_ARCHIVE: Final = "python.tar.gz"
_BUILD_S_MAX: Final = 600.0


BAD_EDITS: Final[Sequence[SourceEdit]] = [
    ("common/disk/fsync.py", f"os.{call}(fd)", 'raise OSError(5, "planted")') for call in ("fdatasync", "fsync")
]
"""The edits for a release whose nodes exit at startup, as if their disk had failed."""


@dataclass(frozen=True)
class Wheels:
    """``first`` is this checkout. ``second`` is the next release of the upgrade tests, with a newer format and a
    feature that needs it. ``bad`` does not start. ``wheelhouse`` holds all dependencies. ``second`` and ``bad`` are
    None in a run without upgrades. Each wheel has a Python beside it; that of ``second`` counts as another one."""

    first: Path
    second: Path | None
    bad: Path | None
    wheelhouse: Path


def build(folder: Path, *, for_upgrades: bool = True) -> Wheels:
    """Build the wheels. Raise CannotRun if that is impossible here."""
    wheelhouse = folder / "wheelhouse"
    _run(str(ROOT / "scripts/wheels.sh"), str(wheelhouse))  # as `make wheels` does
    (first,) = wheelhouse.glob("raftfs-*.whl")
    if not for_upgrades:
        return Wheels(first=first, second=None, bad=None, wheelhouse=wheelhouse)
    second = _build_derived(folder / "second", SECOND_VERSION, NEXT_EDITS)
    bad = _build_derived(folder / "bad", BAD_VERSION, BAD_EDITS)
    for wheel in (second, bad):
        shutil.copy(wheelhouse / PYTHON_ARCHIVE, wheel.parent)
    with second.with_name(PYTHON_ARCHIVE).open("ab") as archive:
        archive.write(gzip.compress(b""))  # the same files, with another digest
    return Wheels(first=first, second=second, bad=bad, wheelhouse=wheelhouse)


def build_distant(folder: Path, first: Path) -> None:
    """Build a release that does not serve this one's data format, so that no rolling upgrade leads to it."""
    served = "SERVED_FORMAT_MIN: Final = {}\n"
    edit = ("compatibility/version_numbers.py", served.format(SERVED_FORMAT_MIN), served.format(NEXT_FORMAT))
    _build_derived(folder, _DISTANT_VERSION, [*NEXT_EDITS, edit])
    shutil.copy(first.with_name(PYTHON_ARCHIVE), folder)


def copy_release(wheel: Path, folder: Path) -> Path:
    """Copy a wheel and its Python into a new directory, and return the wheel's copy."""
    folder.mkdir()
    shutil.copy(wheel.with_name(PYTHON_ARCHIVE), folder)
    return Path(shutil.copy(wheel, folder))


def build_previous(source: Path) -> None:
    """Extract the previous release into ``source``, and build ``deploy/wheels`` there for Debian's Python."""
    if not has_release(PREVIOUS):
        raise CannotRun("the history of this clone lacks the previous release: git fetch --unshallow")
    python = Path("/usr/bin", (base_system.ensure_rootfs() / "usr/bin/python3").readlink())
    if not python.exists():
        raise CannotRun(f"the wheels of the previous release need the machines' Python, but {python} is missing here")
    extract_files(PREVIOUS, source)
    constraints = f"--constraint={source}/deploy/roles/raftfs/files/constraints.txt"
    _build_wheel(source, source / "deploy/wheels", constraints, python=str(python))
    command = source / "deploy/bin/raftfs"  # the playbooks need the command of their own release
    command.parent.mkdir()
    command.write_text(f'#!/bin/sh\nPYTHONPATH={source} exec {sys.executable} -P -m raftfs_cli "$@"\n')
    command.chmod(0o755)


def _build_derived(folder: Path, version: str, edits: Sequence[SourceEdit]) -> Path:
    """Build the wheel of a release that is derived from this checkout by ``edits``."""
    source = folder / "source"
    number = ("__init__.py", f'__version__ = "{FIRST_VERSION}"', f'__version__ = "{version}"')
    build_release(source, *edits, number)
    (source / "raftfs_cli").rename(source / "cli")
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, source / name)
    return _build_wheel(source, folder, "--no-deps")


def _build_wheel(source: Path, folder: Path, *options: str, python: str = sys.executable) -> Path:
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "--python", python]
    _run(*pip, "wheel", *options, "--wheel-dir", str(folder), str(source))
    (found,) = folder.glob("raftfs-*.whl")
    return found


def _run(*command: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True, timeout=_BUILD_S_MAX, check=False)
    if done.returncode:
        raise CannotRun(f"{' '.join(command)}: {done.stderr.strip()}")
