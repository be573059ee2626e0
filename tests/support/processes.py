"""Child processes that do not outlive their test."""

import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from tests.support.clusters import wait_until


@contextmanager
def background_process(command: Sequence[str], **options: Any) -> Iterator[subprocess.Popen[Any]]:
    """Run a command, and terminate it when the block ends. After a failed assertion, ``with Popen(...)`` would wait for
    a server forever."""
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


def wait_until_listening(address: str, server: subprocess.Popen[Any]) -> None:
    """Wait until a server that was started as a process accepts connections at ``HOST:PORT``."""
    host, _, port = address.rpartition(":")

    def is_listening() -> bool:
        assert server.poll() is None, f"{server.args!r} ended with {server.returncode}"
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    wait_until(f"a server at {address}", is_listening)
