"""The Debian packages for the deploy test: one of this checkout, and one with a higher version."""

import subprocess
import sys
from pathlib import Path
from typing import Final

import raftfs
from tests.deploy.harness.fleet import FleetMachine
from tests.deploy.harness.wheels import ROOT

NEXT_VERSION: Final = f"{raftfs.__version__}+next"


def build(folder: Path) -> tuple[Path, Path]:
    """Build and return the package, and a copy with a higher version, which is created in ``folder``."""
    first = Path(_run(sys.executable, str(ROOT / "scripts/debian.py")).strip())
    tree = folder / "tree"
    _run("dpkg-deb", "--raw-extract", str(first), str(tree))
    (module,) = tree.glob("usr/lib/raftfs/lib/*/site-packages/raftfs/__init__.py")
    for path, text in ((tree / "DEBIAN/control", "Version: {}\n"), (module, '__version__ = "{}"\n')):
        before = path.read_text()
        after = before.replace(text.format(raftfs.__version__), text.format(NEXT_VERSION))
        assert after != before
        path.write_text(after)
    _run("dpkg-deb", "-Znone", "--root-owner-group", "--build", str(tree), str(folder / "next.deb"))
    return first, folder / "next.deb"


def install(machine: FleetMachine, package: Path) -> str:
    """Install a package as an administrator would, and return apt's output."""
    (machine.root / "srv/raftfs.deb").write_bytes(package.read_bytes())
    return machine.run("apt-get install --yes --no-install-recommends /srv/raftfs.deb 2>&1", timeout_s=300).stdout


def _run(*command: str) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
