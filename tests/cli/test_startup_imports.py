"""The modules that each kind of process imports, which determine its start-up time."""

import subprocess
import sys
from pathlib import Path

import pytest
import tomli_w

from raftfs.testing.ports import free_ports
from tests.cli.conftest import Raftfs
from tests.support.clusters import SMALL_RESERVE_BYTES

SLOW_IMPORTS = {
    "aiohttp", "asyncio", "blake3", "cryptography", "dataclasses", "google_crc32c", "inspect", "msgspec", "multidict",
    "prometheus_client", "pydantic", "pysyncobj", "raftfs.server.api", "raftfs.copying.backup", "raftfs.server.chunks",
    "psutil",
    "raftfs.client.doctor", "raftfs.config", "raftfs.server.consensus", "raftfs.server.frontend", "raftfs.common.http",
    "raftfs.models", "raftfs.server.service", "raftfs.server.state", "raftfs.testing", "rich", "ssl", "tomli_w",
    "typer", "uvloop", "wcmatch", "yarl",
}  # fmt: skip
"""Dependencies, raftfs packages and slow standard modules. Each test lists the ones that its process needs."""

CLIENT_IMPORTS = {
    "aiohttp",
    "asyncio",
    "dataclasses",
    "inspect",
    "msgspec",
    "multidict",
    "pydantic",
    "raftfs.models",
    "ssl",
    "yarl",
}


def slow_imports_of(code: str, *arguments: str) -> set[str]:
    """Run a program and return the ``SLOW_IMPORTS`` that it has imported when it exits."""
    report = "import atexit, sys; atexit.register(lambda: print('loaded', *sys.modules, file=sys.stderr))"
    done = subprocess.run(
        [sys.executable, "-c", f"{report}; {code}", *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
    )
    last = done.stderr.splitlines()[-1].split()
    assert last[0] == "loaded"
    return SLOW_IMPORTS & set(last)


def test_cat_and_ls_import_no_slow_modules(raftfs: Raftfs, home: Path) -> None:
    (home / "a").write_text("a")
    assert raftfs("put", "a", "/loaded/a").code == 0
    assert slow_imports_of("from raftfs_cli.main import main; main()", "cat", "/loaded/a") == set()
    assert slow_imports_of("from raftfs_cli.main import main; main()", "ls", "/loaded") == set()


def test_importing_the_package_imports_no_slow_modules() -> None:
    assert slow_imports_of("import raftfs, raftfs.client") == set()


@pytest.mark.parametrize("module", ["raftfs.server.state", "raftfs.testing"])
def test_module_does_not_import_pydantic(module: str) -> None:
    assert "pydantic" not in slow_imports_of(f"import {module}")


def test_client_imports_only_its_own_dependencies() -> None:
    assert slow_imports_of("import raftfs; raftfs.connect(); raftfs.AsyncClient()") == CLIENT_IMPORTS


def test_client_command_imports_only_the_client_and_typer(home: Path) -> None:
    assert slow_imports_of("from raftfs_cli.main import main; main()", "stat", "/") == CLIENT_IMPORTS | {"typer"}


def slow_imports_of_server(tmp_path: Path, kind: str, config: dict[str, object]) -> set[str]:
    file = tmp_path / "raftfs.toml"
    file.write_text(tomli_w.dumps(config))
    words = (kind, "run", "--config", str(file), "--exit-with-stdin")
    return slow_imports_of("from raftfs_cli.main import main; main()", *words)


def test_node_starts_without_unneeded_imports(tmp_path: Path) -> None:
    http, peer = free_ports(2)
    member = {"id": "n1", "peer": f"127.0.0.1:{peer}", "url": f"http://127.0.0.1:{http}"}
    config = {"id": "n1", "cluster_id": "c", "data_dir": str(tmp_path / "data"), "members": [member]}
    config["reserve_bytes"] = SMALL_RESERVE_BYTES
    assert SLOW_IMPORTS - slow_imports_of_server(tmp_path, "node", config) == {
        "psutil",
        "raftfs.copying.backup",
        "raftfs.client.doctor",
        "raftfs.testing",
        "rich",
        "tomli_w",
        "typer",
        "wcmatch",
    }


def test_frontend_imports_only_what_it_needs(tmp_path: Path) -> None:
    config = {"listen": f"127.0.0.1:{free_ports(1)[0]}", "nodes": ["http://127.0.0.1:1"]}
    assert slow_imports_of_server(tmp_path, "frontend", config) == {
        *CLIENT_IMPORTS,
        "prometheus_client",
        "raftfs.config",
        "raftfs.common.http",
        "raftfs.server.frontend",
        "uvloop",
    }
