"""A private network namespace for the benchmark.

No server is reachable from outside or can report usage, and the peers can use fixed ports.
"""

import os
import shutil
import subprocess
import sys
from typing import Final

_ADDRESS: Final = "192.0.2.1"
_OUTER_UID: Final = "RAFTFS_BENCH_OUTER_UID"


def enter() -> None:
    """Restart this program in a new namespace, unless it already runs in one."""
    if _OUTER_UID not in os.environ:
        unprivileged = ["--map-root-user", "--mount"] if os.geteuid() else []
        command = ["unshare", "--net", *unprivileged, sys.executable, *sys.orig_argv[1:]]
        os.execvpe(command[0], command, os.environ | {_OUTER_UID: str(os.geteuid())})
    ip = shutil.which("ip", path=f"{os.environ['PATH']}:/usr/sbin:/sbin") or sys.exit("ip (iproute2) is not installed")
    subprocess.run([ip, "link", "set", "lo", "up"], check=True)
    subprocess.run([ip, "address", "add", f"{_ADDRESS}/32", "dev", "lo"], check=True)


def second_address() -> str:
    """Return a second address of the loopback interface. MinIO servers do not always form a cluster on 127.0.0.1."""
    if _OUTER_UID not in os.environ:
        raise RuntimeError(f"outside the benchmark's namespace, {_ADDRESS} is another machine: call enter() first")
    return _ADDRESS


def started_by_root() -> bool:
    return os.environ.get(_OUTER_UID, str(os.geteuid())) == "0"
