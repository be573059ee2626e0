"""The programs that ``scripts/clients.sh --kubernetes`` installs, and the environment to run them in."""

import os
import shutil
import sys
from pathlib import Path
from typing import Final

from tests.fault_injection.nemesis.machine import CannotRun

_INSTALLED: Final = Path(sys.prefix, "clients")
CNI_PLUGINS: Final = _INSTALLED / "containerd/usr/lib/cni"
_FOLDERS: Final = (
    "helm/bin",
    "restic/bin",
    "kubernetes/bin",
    "containerd/usr/bin",
    "containerd/usr/sbin",
    "containerd/bin",
)
_PATH: Final = os.pathsep.join(
    [*(str(_INSTALLED / name) for name in _FOLDERS), f"{sys.prefix}/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"]
)


def find(program: str) -> Path:
    """Raise CannotRun if ``program`` is not installed."""
    if found := shutil.which(program, path=_PATH):
        return Path(found)
    raise CannotRun(f"{program} is missing: run scripts/packages.sh and scripts/clients.sh --kubernetes")


def environment(folder: Path) -> dict[str, str]:
    """Return the environment for the Kubernetes in ``folder``. It inherits nothing, so that neither a proxy nor the
    user's own Kubernetes is used."""
    return {"PATH": _PATH, "HOME": str(folder), "KUBECONFIG": str(folder / "kubeconfig"), "LANG": "C.UTF-8"}
