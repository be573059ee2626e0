"""Runs a GlusterFS volume with three replicas and default settings, for comparison with the mount."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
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
def mounted_volume(directory: Path) -> Iterator[Path]:
    """Yield the mount point. All state is in ``directory``, so an installed GlusterFS is not affected."""
    for name in ("state", "run", "mount"):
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
    log, mount_point = f"--log-file={directory / 'log'}", directory / "mount"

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
            processes.output(["glusterfs", f"--volfile-server={_HOST}", f"--volfile-id={_VOLUME}", log, mount_point])
            try:
                yield mount_point
            finally:
                processes.output(["umount", mount_point])
        finally:
            gluster("volume", "stop", _VOLUME, "force")
