"""Runs a GlusterFS volume with three replicas and default settings, for comparison with the mount."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from bench import namespace, processes

_HOST: Final = "127.0.0.2"  # GlusterFS rejects bricks on 127.0.0.1
_VOLUME: Final = "bench"


def is_available() -> bool:
    try:
        processes.find("glusterd")
    except FileNotFoundError:
        return False
    return namespace.started_by_root()


@contextmanager
def running_volume(directory: Path) -> Iterator[None]:
    """Run the volume. All state is in ``directory``, so an installed GlusterFS is not affected."""
    for name in ("state", "run"):
        (directory / name).mkdir()
    settings = {
        "working-directory": directory / "state",
        "run-directory": directory / "run",
        "glusterd-sockfile": directory / "socket",
        "transport-type": "socket",
        "transport.socket.listen-port": 24007,
        "transport.socket.bind-address": _HOST,
        "ping-timeout": 0,
        "max-port": 60999,
    }
    options = "".join(f"option {name} {value}\n" for name, value in settings.items())
    (directory / "volfile").write_text(f"volume management\ntype mgmt/glusterd\n{options}end-volume\n")
    log = f"--log-file={directory / 'log'}"

    def gluster(*arguments: object) -> str:
        return processes.output(
            ["gluster", f"--glusterd-sock={directory / 'socket'}", "--mode=script", log, *arguments]
        )

    daemon = ["glusterd", "--no-daemon", "-f", directory / "volfile", "-p", directory / "pid", log]
    with processes.running([daemon], directory):
        processes.wait_for(lambda: gluster("peer", "status"), "GlusterFS")
        bricks = [f"{_HOST}:{directory}/brick{number}" for number in range(3)]
        gluster("volume", "create", _VOLUME, "replica", 3, *bricks, "force")
        gluster("volume", "start", _VOLUME)
        try:
            yield
        finally:
            # Bricks detach from the daemon, which cannot stop them if Ctrl-C has already ended it.
            for pid_file in (directory / "run").rglob("*.pid"):
                with suppress(ProcessLookupError, ValueError):
                    os.kill(int(pid_file.read_text()), signal.SIGKILL)


@contextmanager
def mounted(mount_point: Path) -> Iterator[None]:
    log = f"--log-file={mount_point.parent / 'glusterfs.log'}"
    processes.output(["glusterfs", f"--volfile-server={_HOST}", f"--volfile-id={_VOLUME}", log, mount_point])
    try:
        os.listdir(mount_point)  # waits until the client has connected to the bricks
        yield
    finally:
        processes.output(["umount", mount_point])
