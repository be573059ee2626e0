"""The modules that each kind of process imports, which determine its start-up time."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import tomli_w

from raftfs.testing.ports import free_ports
from tests.cli.conftest import Raftfs

HEAVY = {
    "aiohttp", "asyncio", "blake3", "cryptography", "dataclasses", "google_crc32c", "inspect", "msgspec", "multidict",
    "prometheus_client", "pydantic", "pysyncobj", "raftfs.server.api", "raftfs.backup", "raftfs.server.chunks",
    "raftfs.client.doctor", "raftfs.config", "raftfs.server.consensus", "raftfs.server.frontend", "raftfs.http",
    "raftfs.models", "raftfs.server.service", "raftfs.server.state", "raftfs.testing", "rich", "ssl", "tomli_w",
    "typer", "uvloop", "yarl",
}  # fmt: skip
"""Dependencies, raftfs packages and slow standard modules. Each test lists the ones that its process needs."""

LIBRARY = {
    "aiohttp", "asyncio", "dataclasses", "inspect", "multidict", "pydantic", "raftfs.models", "ssl", "yarl",
}  # fmt: skip


def loaded(code: str, *arguments: str) -> set[str]:
    """Run a program and return the ``SLOW_IMPORTS`` that it has imported when it exits."""
    report = "import atexit, sys; atexit.register(lambda: print('loaded', *sys.modules, file=sys.stderr))"
    done = subprocess.run(
        [sys.executable, "-c", f"{report}; {code}", *arguments],
        stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True,
    )  # fmt: skip
    last = done.stderr.splitlines()[-1].split()
    assert last[0] == "loaded"
    return HEAVY & set(last)


def test_cat_and_ls(raftfs: Raftfs, home: Path) -> None:
    (home / "a").write_text("a")
    assert raftfs("put", "a", "/loaded/a").code == 0
    assert loaded("from raftfs_cli.main import main; main()", "cat", "/loaded/a") == set()
    assert loaded("from raftfs_cli.main import main; main()", "ls", "/loaded") == set()


def test_the_package() -> None:
    assert loaded("import raftfs, raftfs.client") == set()


def test_a_client() -> None:
    assert loaded("import raftfs; raftfs.connect(); raftfs.AsyncClient()") == LIBRARY


def test_a_command(home: Path) -> None:
    assert loaded("from raftfs_cli.main import main; main()", "stat", "/") == LIBRARY | {"typer"}


def loaded_by_server(tmp_path: Path, kind: str, config: dict[str, object]) -> set[str]:
    file = tmp_path / "raftfs.toml"
    file.write_text(tomli_w.dumps(config))
    words = (kind, "run", "--config", str(file), "--exit-with-stdin")
    return loaded("from raftfs_cli.main import main; main()", *words)


def test_a_node(tmp_path: Path) -> None:
    http, peer = free_ports(2)
    member = {"id": "n1", "peer": f"127.0.0.1:{peer}", "url": f"http://127.0.0.1:{http}"}
    config = {"id": "n1", "cluster_id": "c", "data_dir": str(tmp_path / "data"), "members": [member]}
    assert HEAVY - loaded_by_server(tmp_path, "node", config) == {
        "cryptography", "pydantic", "raftfs.backup", "raftfs.client.doctor", "raftfs.config", "raftfs.models",
        "raftfs.testing", "rich", "tomli_w", "typer",
    }  # fmt: skip


def test_a_frontend(tmp_path: Path) -> None:
    config = {"listen": f"127.0.0.1:{free_ports(1)[0]}", "nodes": ["http://127.0.0.1:1"]}
    by_asyncio = {"dataclasses"} if sys.version_info >= (3, 14) else set()
    assert loaded_by_server(tmp_path, "frontend", config) - by_asyncio == {
        "aiohttp", "asyncio", "inspect", "msgspec", "multidict", "prometheus_client", "raftfs.server.frontend",
        "raftfs.http", "ssl", "uvloop", "yarl",
    }  # fmt: skip
