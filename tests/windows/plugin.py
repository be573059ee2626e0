"""The pytest plugin of a run under Wine: starts clusters on Linux, and skips the tests that ``selection`` lists."""

import socket
import sys
from contextlib import ExitStack
from pathlib import Path
from types import ModuleType

import pytest

from tests.windows.remote_cluster import RemoteCluster
from tests.windows.selection import SKIPPED

HOST = "127.0.0.1"


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]


def replace_module(name: str, **names: object) -> None:
    sys.modules[name] = ModuleType(name)
    vars(sys.modules[name]).update(names)


# These two need signals and Unix sockets.
replace_module("raftfs.testing.cluster", LocalCluster=RemoteCluster, ClusterError=RuntimeError)
replace_module("raftfs.testing.ports", HOST=HOST, free_ports=free_ports)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import a file that is skipped as a whole, because it may need modules that Windows lacks."""
    name = collection_path.relative_to(config.rootpath).as_posix().removeprefix("tests/")
    return any(name in names for names in SKIPPED.values()) or None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        name = item.nodeid.removeprefix("tests/")
        for reason, names in SKIPPED.items():
            if name in names or name.partition("[")[0] in names:
                item.add_marker(pytest.mark.skip(reason=reason))
