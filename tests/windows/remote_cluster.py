"""``LocalCluster`` for tests that run on Windows. The real one runs on Linux, in the process of ``__main__``."""

import os
import threading
from functools import partial
from multiprocessing import connection
from pathlib import Path, PurePath
from typing import Any, Self

from raftfs import Client

PORT_VARIABLE = "RAFTFS_TEST_CLUSTER_PORT"
KEY_VARIABLE = "RAFTFS_TEST_CLUSTER_KEY"

_PROPERTIES = ("url", "nodes", "servers", "node_urls", "dir", "ca", "token", "environment")


class RemoteCluster:
    def __init__(self, nodes: int | None = None, dir: Path | None = None, **options: Any) -> None:
        """``dir`` is ignored: the servers use a temporary directory on Linux."""
        self._options = {"nodes": nodes, **options}
        self._lock = threading.Lock()

    def __enter__(self) -> Self:
        address = ("127.0.0.1", int(os.environ[PORT_VARIABLE]))
        self._connection = connection.Client(address, authkey=os.environ[KEY_VARIABLE].encode())
        self._connection.send(self._options)
        self._connection.recv()
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.close()

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return self._call(name) if name in _PROPERTIES else partial(self._call, name)

    def _call(self, name: str, *arguments: Any, **options: Any) -> Any:
        with self._lock:
            self._connection.send((name, arguments, options))
            result = self._connection.recv()
        if isinstance(result, Exception):
            raise result
        return Path(result) if isinstance(result, PurePath) else result

    def client(self, *endpoints: str, **options: Any) -> Client:
        if self.ca is not None:
            options.setdefault("ca", self.ca)
        if self.token is not None:
            options.setdefault("token", f"@{self.token}")
        return Client(list(endpoints) or [self.url], **options)
