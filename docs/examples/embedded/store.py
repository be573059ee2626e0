"""The application's node and its client. Nothing here depends on the web framework."""

import functools
import os
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import raftfs

node = raftfs.Node("node.toml")


@functools.cache
def client() -> raftfs.Client:
    """Return this worker's client. Raises an error until the token file exists."""
    return node.client(token="@app.token")


@contextmanager
def running() -> Iterator[None]:
    """Run the node. If it fails, stop the server inside the block, and exit with status 1."""
    failed = threading.Event()

    def stop_on_failure() -> None:
        try:
            node.wait()
        except Exception:  # the node has logged it
            failed.set()
            os.kill(os.getpid(), signal.SIGTERM)

    with node:
        threading.Thread(target=stop_on_failure, daemon=True).start()
        try:
            yield
        finally:
            if failed.is_set():
                sys.exit(1)
