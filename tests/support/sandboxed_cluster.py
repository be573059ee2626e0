"""A LocalCluster whose servers run in the sandboxes of their systemd units, while the test remains root."""

import os
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command
from tests.support.host_resources import skip_unsupported
from tests.support.sandbox import give_to_service_user
from tests.support.systemd_units import CHECKOUT


def skip_unless_sandboxable() -> None:
    if sys.platform != "linux" or os.geteuid() != 0 or shutil.which("systemd-analyze") is None:
        skip_unsupported("the sandbox of the systemd units; it needs root and systemd-analyze")


def sandboxed_raftfs(unit: str, visible: Path, denied: Sequence[str] = ()) -> list[str]:
    """Return the command that runs ``raftfs`` as the unit ``raftfs-UNIT`` does, with its files in ``visible``."""
    skip_unless_sandboxable()
    launcher = ["env", f"PYTHONPATH={CHECKOUT}", sys.executable, "-P", "-m", "tests.support.sandbox"]
    return [*launcher, f"--visible={visible}", *(f"--deny={call}" for call in denied), unit, *raftfs_command()]


class SandboxedCluster(LocalCluster):
    """``visible`` contains ``dir`` and the targets of its links. ``denied``: system calls to forbid in addition."""

    def __init__(self, nodes: int, dir: Path, *, visible: Path, denied: Sequence[str] = (), **options: Any) -> None:
        skip_unless_sandboxable()
        super().__init__(nodes, dir, **options)
        self._visible = visible
        self.denied = denied

    def _spawn(self, name: str, program: Sequence[str] | None = None) -> None:
        assert program is None
        if not any(map(self.process, self.servers)):  # the files of a running server come and go
            give_to_service_user(self.dir)
        unit = "node" if name in self.nodes else name
        super()._spawn(name, sandboxed_raftfs(unit, self._visible, self.denied))
