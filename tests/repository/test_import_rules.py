"""Each import contract in pyproject.toml rejects the imports that it should forbid, and accepts the allowed ones.

The contracts run over a skeleton of the package with planted imports; ``make test`` runs them over the work tree.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.repository import ROOT

FORBIDDEN = [
    ("raftfs/http/x.py", "import raftfs.client", "layers"),
    ("raftfs/paths.py", "from raftfs import server", "layers"),
    ("raftfs/disk/x.py", "import raftfs.http", "layers"),
    ("raftfs/s3/x.py", "import raftfs.webdav", "layers"),
    ("raftfs/server/x.py", "import raftfs.client", "layers"),
    ("raftfs/server/service/x.py", "import raftfs.server.api", "server"),
    ("raftfs/server/chunks/x.py", "from raftfs.server.state import y", "server"),
    ("raftfs/server/consensus/x.py", "import raftfs.server.chunks", "server"),
    ("raftfs/server/api/x.py", "import raftfs.server.node", "server"),
    ("raftfs/server/consensus/x.py", "from raftfs.http import Request", "no-http"),
    ("raftfs/server/service/x.py", "import pysyncobj", "engine"),
    ("cli/x.py", "from pysyncobj import SyncObj", "engine"),
    ("raftfs/server/state/x.py", "import time", "state-is-pure"),
    ("raftfs/server/state/x.py", "from random import randrange", "state-is-pure"),
    ("raftfs/server/state/x.py", "import asyncio", "state-is-pure"),
    ("raftfs/server/state/x.py", "from raftfs.models import Entry", "state-is-pure"),
    ("raftfs/http/x.py", "import raftfs.outgoing", "layers"),
    ("raftfs/client/x.py", "from raftfs.server.state import commands", "client"),
    ("raftfs/outgoing/x.py", "import raftfs.server.frontend", "client"),
    ("raftfs/client/x.py", "from raftfs.server.service import Files", "client"),
    ("raftfs/backup/x.py", "from raftfs.server.state import Reader", "client"),
    ("raftfs/s3/x.py", "from raftfs.server.service import Files", "client"),
    ("raftfs/webdav/x.py", "from raftfs.server.service import Files", "client"),
    ("raftfs/server/frontend/x.py", "import raftfs.server.state", "frontend"),
    ("raftfs/server/frontend/x.py", "import raftfs.server.data_directory", "frontend"),
    ("cli/x.py", "from raftfs.server.service import Files", "command-line"),
    ("cli/x.py", "import raftfs.server.state", "command-line"),
    ("cli/x.py", "import raftfs.server.consensus", "command-line"),
    ("raftfs/testing/x.py", "import raftfs_cli", "no-command-line"),
]

ALLOWED = [
    ("raftfs/server/api/x.py", "import raftfs.server.service, raftfs.server.frontend, raftfs.server.state"),
    ("raftfs/server/node.py", "import raftfs.server.api, raftfs.server.frontend"),
    ("raftfs/server/state/x.py", "import raftfs.paths, raftfs.errors, sqlite3"),
    ("raftfs/client/x.py", "import raftfs.models, raftfs.outgoing, asyncio, time"),
    ("raftfs/server/frontend/x.py", "import raftfs.outgoing"),
    ("raftfs/backup/x.py", "import raftfs.client, raftfs.disk.fsync, sqlite3"),
    ("cli/x.py", "from raftfs.server.node import Node"),
    ("cli/x.py", "from raftfs.server.offline.recovery import survivor"),
    ("cli/x.py", "from raftfs.server.data_directory import lock"),
]


@pytest.fixture
def skeleton(tmp_path: Path) -> Path:
    (tmp_path / "pyproject.toml").write_text((ROOT / "pyproject.toml").read_text())
    for name in ("cli/__init__.py", *(found.relative_to(ROOT) for found in (ROOT / "raftfs").rglob("*.py"))):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "raftfs/models/__init__.py").write_text("import pydantic\n")
    (tmp_path / "raftfs/server/consensus/core/engine.py").write_text("import pysyncobj\n")
    (tmp_path / "raftfs/fsspec/x.py").write_text("import fsspec\n")
    (tmp_path / "raftfs_cli").symlink_to("cli")
    return tmp_path


def lint_imports(folder: Path, *arguments: str) -> tuple[int, str]:
    command = [str(Path(sys.executable).parent / "lint-imports"), "--no-cache", *arguments]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, done.stdout + done.stderr


def plant_imports(folder: Path, imports: list[tuple[str, str]]) -> list[str]:
    """Write each import into its file, using a new file for each ``x.py``. Return the names of the modules."""
    modules = []
    for number, (name, line) in enumerate(imports):
        path = Path(name.replace("x.py", f"x{number}.py"))
        (folder / path).write_text(line + "\n")
        modules.append(".".join(path.with_suffix("").parts).replace("cli.", "raftfs_cli."))
    return modules


@pytest.mark.parametrize("contract", sorted({contract for _, _, contract in FORBIDDEN}))
def test_forbidden_imports_break_their_contract(skeleton: Path, contract: str) -> None:
    modules = plant_imports(skeleton, [(name, line) for name, line, broken in FORBIDDEN if broken == contract])
    code, output = lint_imports(skeleton, "--contract", contract)
    assert code == 1, output
    assert "0 kept, 1 broken" in output
    assert not [module for module in modules if f"{module} -> " not in output], output


def test_allowed_imports_break_no_contract(skeleton: Path) -> None:
    plant_imports(skeleton, ALLOWED)
    code, output = lint_imports(skeleton)
    assert code == 0, output
