"""GlusterFS's geo-replication between two volumes of one brick, for the set ``sites``.

It needs its usual directories and ports, so it runs in namespaces of its own. A script that starts the other side at
once stands for ssh, which spares it all encryption.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

from bench import gluster, peers
from bench.turns import folder

_HOST: Final = "198.18.0.1"
_OWN: Final = ("/var/lib/glusterd", "/var/log/glusterfs", "/var/lib/misc", "/run")
_SSH: Final = f'#!/bin/sh\nuntil case $1 in *{_HOST}) ;; *) false;; esac; do shift; done\nshift\nexec sh -c "$*"\n'
_GLUSTER: Final = ("gluster", "--mode=script", "volume")
_SESSION: Final = (*_GLUSTER, "geo-replication", "one", f"{_HOST}::two")
_START_S_MAX, _FILES_PER_S_MIN, _BYTES_PER_S_MIN = 60, 40, 10**7


def first_copy_seconds(dir: Path, source: Path, files: int) -> float | None:
    """Return how long a new session takes for so many copies of a file; None if it cannot run here."""
    if not gluster.is_here():
        return None
    apart = ["setpriv", "--pdeathsig=KILL", "unshare", "--mount", "--net", "--pid", "--fork", "--kill-child"]
    command = [*apart, "--mount-proc", sys.executable, "-m", "bench.georep", str(dir), str(source), str(files)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        print(f"GlusterFS is not measured: {done.stderr.strip().splitlines()[-1]}")
        return None
    return float(done.stdout)


def _prepare(dir: Path) -> Path:
    """Start the volumes, and return where the first one is mounted."""
    peers.said_by("ip", "link", "set", "lo", "up")
    peers.said_by("ip", "address", "add", f"{_HOST}/32", "dev", "lo")
    for number, path in enumerate(_OWN):
        peers.said_by("mount", "--bind", folder(dir, str(number)), path)
    for path in ("/run/gluster", "/var/lib/glusterd/geo-replication"):
        os.mkdir(path)
    (dir / "ssh").write_text(_SSH)
    (dir / "ssh").chmod(0o755)
    peers.said_by("glusterd")
    for name in ("one", "two"):
        peers.wait(lambda name=name: peers.said_by(*_GLUSTER, "create", name, f"{_HOST}:{dir / name}", "force"), name)
        peers.said_by(*_GLUSTER, "start", name)
    peers.said_by("glusterfs", f"--volfile-server={_HOST}", "--volfile-id=one", folder(dir, "mount"))
    peers.said_by(*_SESSION, "create", "no-verify", "force")
    peers.said_by(*_SESSION, "config", "ssh-command", dir / "ssh")
    peers.said_by(*_SESSION, "config", "rsync-command", shutil.which("rsync"))
    peers.said_by(*_SESSION, "config", "remote-gsyncd", next(Path("/usr/lib").glob("*/glusterfs/gsyncd")))
    return dir / "mount"


def _main(dir: Path, source: Path, files: int) -> float:
    mount, size = _prepare(dir), source.stat().st_size
    for number in range(files):
        shutil.copyfile(source, mount / str(number))
    missing, begun = [dir / "two" / str(number) for number in range(files)], time.monotonic()
    peers.said_by(*_SESSION, "start")
    while missing:
        if missing[-1].exists() and missing[-1].stat().st_size == size:
            missing.pop()
        elif time.monotonic() > begun + _START_S_MAX + files / _FILES_PER_S_MIN + size / _BYTES_PER_S_MIN:
            sys.exit("its bytes do not arrive; it works with rsync 3.2 first in the PATH, and not with 3.5")
        else:
            time.sleep(0.2)
    return time.monotonic() - begun


if __name__ == "__main__":
    print(_main(Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3])))
