"""Runs a reverse proxy with the configuration from the manual."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftfs.testing.ports import is_port_free
from tests.support.clusters import wait_until
from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

MANUAL_PAGE = ROOT / "docs" / "operations" / "reverse-proxy.md"


@contextmanager
def running_proxy(command: list[str], folder: Path, port: int) -> Iterator[None]:
    program = shutil.which(command[0], path=f"{sys.prefix}/clients/traefik/bin:/usr/sbin:/usr/bin:/usr/local/bin")
    if program is None:
        skip_unsupported(f"raftfs behind {command[0]} (run scripts/packages.sh and scripts/clients.sh)")
    with (folder / "log").open("w+") as log:
        environment = {"HOME": str(folder)}
        process = subprocess.Popen([program, *command[1:]], stdout=log, stderr=log, env=environment)
        try:
            wait_until(f"{command[0]} to listen", lambda: process.poll() is not None or not is_port_free(port))
            yield
        finally:
            process.terminate()
            process.wait()
            print((folder / "log").read_text())
