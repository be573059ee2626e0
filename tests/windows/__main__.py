"""Runs the client's tests on Python for Windows, under Wine: ``python -m tests.windows [PYTEST ARGUMENT...]``.

Servers do not run on Windows, so this process starts them on Linux whenever a test asks for a ``LocalCluster``.
Install Wine and Python first, as ``scripts/deep.sh windows`` does.
"""

import os
import secrets
import subprocess
import sys
import threading
from contextlib import suppress
from multiprocessing.connection import Connection, Listener
from pathlib import Path, PureWindowsPath
from typing import Any

from raftfs.testing import LocalCluster
from tests.support.repository import ROOT
from tests.windows.remote_cluster import KEY_VARIABLE, PORT_VARIABLE
from tests.windows.selection import TEST_PATHS

WINE = str(ROOT / "scripts" / "wine.sh")


def serve_cluster(connection: Connection) -> None:
    """Run one cluster for a ``RemoteCluster``, until that closes its connection."""
    with connection, LocalCluster(**connection.recv()) as cluster, suppress(EOFError, ConnectionError):
        connection.send(None)
        while True:
            name, arguments, options = connection.recv()
            try:
                found = getattr(cluster, name)
                result = found(*arguments, **options) if callable(found) else found
            except Exception as error:
                result = RuntimeError(f"LocalCluster.{name}: {error!r}")
            connection.send(as_seen_from_wine(result))


def as_seen_from_wine(value: Any) -> Any:
    return PureWindowsPath(f"Z:{value}") if isinstance(value, Path) else value


def accept_clusters(listener: Listener, servers: list[threading.Thread]) -> None:
    while True:
        server = threading.Thread(target=serve_cluster, args=(listener.accept(),))
        server.start()
        servers.append(server)


def main(arguments: list[str]) -> int:
    key = secrets.token_hex()
    servers: list[threading.Thread] = []
    os.environ.setdefault("RAFTFS_WORKERS", "1")
    if not any(argument.startswith("tests/") for argument in arguments):
        arguments = [*arguments, *TEST_PATHS]
    with Listener(("127.0.0.1", 0), authkey=key.encode()) as listener:
        threading.Thread(target=accept_clusters, args=(listener, servers), daemon=True).start()
        tests = subprocess.Popen(
            [WINE, "-m", "pytest", "-p", "tests.windows.plugin", "-p", "no:cacheprovider", *arguments],
            cwd=ROOT,
            env=os.environ | {PORT_VARIABLE: str(listener.address[1]), KEY_VARIABLE: key},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        assert tests.stdout is not None
        while output := os.read(tests.stdout.fileno(), 4096):
            sys.stdout.buffer.write(output)
            sys.stdout.buffer.flush()
        code = tests.wait()
    for server in servers:
        server.join()
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
