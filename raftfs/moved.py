"""Former places of modules: programs that import them by these names go on working."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

_PLACES: Final = {
    "addresses": "net.addresses",
    "api": "server.api",
    "buffers": "net.buffers",
    "certificates": "net.certificates",
    "chunks": "server.chunks",
    "client.bothways": "client.two_way_sync",
    "consensus": "server.consensus",
    "decoding": "net.decoding",
    "fields": "net.headers",
    "fileattributes": "disk.fileattributes",
    "fileparts": "net.fileparts",
    "frames": "net.frames",
    "frontend": "server.frontend",
    "fsync": "disk.fsync",
    "http.links": "outgoing.links",
    "listener": "net.listener",
    "procfs": "client.procfs",
    "rates": "http.rates",
    "service": "server.service",
    "service.check": "server.offline.check",
    "service.datadir": "server.datadir",
    "service.fsck": "server.offline.fsck",
    "service.node": "server.node",
    "service.recovery": "server.offline.recovery",
    "service.survey": "server.offline.survey",
    "sockets": "net.sockets",
    "space": "disk.space",
    "state": "server.state",
    "testing.nemesis.doors": "testing.nemesis.operations",
    "tls": "net.tls",
    "tokens": "net.tokens",
}
"""Former names to today's, below ``raftfs``. What is below a package has moved with it, unless it stands here."""


def place_of(name: str) -> str | None:
    """Today's name of the module that had this one, or None if it has not moved."""
    package, *parts = name.split(".")
    for number in range(len(parts), 0, -1) if package == "raftfs" else ():
        place = _PLACES.get(".".join(parts[:number]))
        if place is not None:
            return ".".join([package, place, *parts[number:]])
    return None


class MovedModules(MetaPathFinder, Loader):
    """Imports a module from its new place: both names lead to the same one."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        return None if place_of(fullname) is None else ModuleSpec(fullname, self)

    def exec_module(self, module: ModuleType) -> None:
        place = place_of(module.__name__)
        assert place is not None, "or find_spec had said so"
        sys.modules[module.__name__] = import_module(place)
