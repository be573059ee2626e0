"""Starts the Kubernetes of ``node`` in its own namespaces, and runs programs inside them."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.fault_injection.nemesis.machine import CannotRun
from tests.kubernetes.harness import node, programs
from tests.support.repository import ROOT

_NAMESPACES: Final = ("--net", "--mount", "--pid", "--uts", "--ipc")
_START_S_MAX: Final = 300.0


@dataclass(frozen=True)
class Sandbox:
    """A running Kubernetes. ``pid`` is its init process."""

    folder: Path
    pid: int

    def command(self, *words: str) -> list[str]:
        """Return the command that runs ``words`` inside."""
        settings = [f"{key}={value}" for key, value in programs.environment(self.folder).items()]
        return ["nsenter", f"--target={self.pid}", *_NAMESPACES, f"--wdns={ROOT}", "env", "-i", *settings, *words]

    def import_images(self, layout: Path) -> None:
        """Import the images of the OCI layout in the directory ``layout``."""
        with subprocess.Popen(["tar", "-C", layout, "-c", "."], stdout=subprocess.PIPE) as tar:
            command = self.command("ctr", "--namespace", "k8s.io", "images", "import", "-")
            subprocess.run(command, stdin=tar.stdout, stdout=subprocess.DEVNULL, check=True)


@contextmanager
def start(folder: Path) -> Iterator[Sandbox]:
    """Run a Kubernetes with its files in ``folder``. It also ends if this process is killed. May raise CannotRun."""
    folder.mkdir()
    command = ["setpriv", "--pdeathsig=KILL", "unshare", *_NAMESPACES, "--mount-proc", "--fork", "--kill-child"]
    command += [sys.executable, "-m", node.__name__, str(folder)]
    log = folder / "init.log"
    with log.open("wb") as output:
        unshare = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd=ROOT,
            env=programs.environment(folder),
            start_new_session=True,
        )
    try:
        end = time.monotonic() + _START_S_MAX
        while not (folder / node.READY).exists():
            if unshare.poll() is not None or time.monotonic() > end:
                raise CannotRun(f"Kubernetes does not start; see {folder / 'logs'}\n{log.read_text()}")
            time.sleep(0.2)
        yield Sandbox(folder, *_children(unshare))
    finally:
        # unshare waits for the init process, which is gone only when all other processes in its namespace are.
        with suppress(OSError):
            for pid in _children(unshare) or [unshare.pid]:
                os.kill(pid, signal.SIGKILL)
        unshare.wait()


def _children(process: subprocess.Popen[bytes]) -> list[int]:
    return [int(pid) for pid in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()]
