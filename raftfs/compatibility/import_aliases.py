"""Import aliases: the module names of earlier releases that programs may use resolve to the current modules."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import Final

ALIASES: Final = {
    "addresses": "net.addresses",
    "api": "server.api",
    "buffers": "net.buffers",
    "certificates": "net.certificates",
    "chunks": "server.chunks",
    "client.bothways": "client.synchronization.two_way",
    "client.sync": "client.blocking.client",  # pickled clients contain this name
    "client.two_way_sync": "client.synchronization.two_way",
    "consensus": "server.consensus",
    "decoding": "net.decoding",
    "disk.fileattributes": "disk.file_attributes",
    "fields": "net.headers",
    "fileattributes": "disk.file_attributes",
    "fileparts": "net.file_parts",
    "frames": "net.frames",
    "frontend": "server.frontend",
    "fsync": "disk.fsync",
    "http.links": "outgoing.multiplexing",
    "http.rates": "http.rate_limits",
    "listener": "net.listener",
    "net.fileparts": "net.file_parts",
    "outgoing.links": "outgoing.multiplexing",
    "procfs": "client.procfs",
    "rates": "http.rate_limits",
    "server.datadir": "server.data_directory",
    "service": "server.service",
    "service.check": "server.offline.check",
    "service.datadir": "server.data_directory",
    "service.fsck": "server.offline.fsck",
    "service.node": "server.node",
    "service.recovery": "server.offline.recovery",
    "service.survey": "server.offline.survey",
    "settings": "config",
    "sockets": "net.sockets",
    "space": "disk.space",
    "state": "server.state",
    "testing.fakes": "fault_injection.in_memory.fakes",
    "testing.invariants": "fault_injection.checkers.invariants",
    "testing.linearizability": "fault_injection.checkers.linearizability",
    "testing.nemesis": "fault_injection.nemesis",
    "testing.nemesis.doors": "fault_injection.nemesis.operations",
    "testing.powercut": "fault_injection.powercut",
    "testing.simulate": "fault_injection.simulate",
    "tls": "net.tls",
    "tokens": "net.tokens",
    "transactions": "models.transactions",
    "webdav.callers": "client.caller_authenticator",
}
"""Maps former module names to current ones, relative to ``raftfs``. A package's alias also covers its modules."""


def resolve_alias(name: str) -> str | None:
    """Return the name of the module that an alias stands for, or None if ``name`` is not an alias."""
    package, *parts = name.split(".")
    for length in range(len(parts), 0, -1) if package == "raftfs" else ():
        target = ALIASES.get(".".join(parts[:length]))
        if target is not None:
            return ".".join([package, target, *parts[length:]])
    return None


class AliasFinder(MetaPathFinder, Loader):
    """Imports the current module for an alias, so that both names refer to the same module object."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        return None if resolve_alias(fullname) is None else ModuleSpec(fullname, self)

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(str(resolve_alias(module.__name__)))

    def get_code(self, fullname: str) -> CodeType:
        """Return the code that ``python -m ALIAS`` runs."""
        source = f"import runpy; runpy.run_module({resolve_alias(fullname)!r}, run_name='__main__', alter_sys=True)"
        return compile(source, fullname, "exec")
