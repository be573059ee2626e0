"""Each import contract in .importlinter rejects the imports that it should forbid, and accepts the allowed ones.

The contracts run over a skeleton of the package with planted imports; ``make test`` runs them over the work tree.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.repository import ROOT, import_contracts

CHECKED = ("cli", "raftfs", "tests/fault_injection")

FORBIDDEN = [
    ("raftfs/common/http/x.py", "import raftfs.client", "layers"),
    ("raftfs/common/paths.py", "from raftfs import server", "layers"),
    ("raftfs/common/disk/x.py", "import raftfs.common.http", "common"),
    ("raftfs/interfaces/s3/x.py", "import raftfs.interfaces.webdav", "interfaces"),
    ("raftfs/copying/portable/x.py", "import raftfs.copying.backup", "copying"),
    ("raftfs/server/x.py", "import raftfs.client", "layers"),
    ("raftfs/server/service/x.py", "import raftfs.server.api", "server"),
    ("raftfs/server/chunks/x.py", "from raftfs.server.state import y", "server"),
    ("raftfs/server/consensus/x.py", "import raftfs.server.chunks", "server"),
    ("raftfs/server/api/x.py", "import raftfs.server.node", "server"),
    ("raftfs/server/consensus/x.py", "from raftfs.common.http import Request", "no-http"),
    ("raftfs/server/service/x.py", "import pysyncobj", "engine"),
    ("raftfs/server/service/x.py", "import raftfs.server.upgrade.old_rules", "old-formats"),
    ("cli/x.py", "from pysyncobj import SyncObj", "engine"),
    ("raftfs/server/state/x.py", "import time", "state-is-pure"),
    ("raftfs/server/state/x.py", "from random import randrange", "state-is-pure"),
    ("raftfs/server/state/x.py", "import asyncio", "state-is-pure"),
    ("raftfs/server/state/x.py", "from raftfs.models import Entry", "state-is-pure"),
    ("raftfs/common/http/x.py", "import raftfs.common.outgoing", "common"),
    ("raftfs/client/x.py", "from raftfs.server.state import commands", "no-server"),
    ("raftfs/common/outgoing/x.py", "import raftfs.server.frontend", "no-server"),
    ("raftfs/client/x.py", "from raftfs.server.service import Files", "no-server"),
    ("raftfs/copying/backup/x.py", "from raftfs.server.state import Reader", "no-server"),
    ("raftfs/interfaces/s3/x.py", "from raftfs.server.service import Files", "no-server"),
    ("raftfs/interfaces/webdav/x.py", "from raftfs.server.service import Files", "no-server"),
    ("raftfs/server/frontend/x.py", "import raftfs.server.state", "frontend"),
    ("raftfs/server/frontend/x.py", "import raftfs.server.data_directory", "frontend"),
    ("cli/x.py", "from raftfs.server.service import Files", "command-line"),
    ("cli/x.py", "import raftfs.server.state", "command-line"),
    ("cli/x.py", "import raftfs.server.consensus", "command-line"),
    ("raftfs/testing/x.py", "import raftfs_cli", "no-command-line"),
    ("raftfs/client/x.py", "import fsspec", "fsspec"),
    ("raftfs/client/x.py", "import django", "django"),
    ("raftfs/client/x.py", "import grpclib", "grpclib"),
    ("raftfs/testing/x.py", "import tests.fault_injection.nemesis", "no-tests"),
    ("cli/x.py", "import tests.fault_injection.simulation", "no-tests"),
    ("cli/commands/files/x.py", "import raftfs.server.node", "client-package"),
    ("cli/terminal/x.py", "import raftfs.testing.ports", "client-package"),
    ("raftfs/server/api/protocol/x.py", "import raftfs.server.api.files", "server.api"),
    ("raftfs/server/service/chunk_replication/x.py", "import raftfs.server.service.files", "server.service"),
    ("raftfs/server/state/storage/x.py", "import raftfs.server.state.files", "server.state"),
    ("raftfs/server/state/applying/x.py", "import raftfs.server.state.upkeep.wal", "no-upkeep"),
    ("raftfs/server/state/applying/x.py", "import raftfs.server.state.storage.repacking", "no-upkeep"),
    ("raftfs/server/consensus/core/x.py", "import raftfs.server.consensus.transport", "server.consensus"),
    ("raftfs/client/http/x.py", "import raftfs.client.api", "client"),
    ("raftfs/client/synchronization/deletion_limit.py", "from . import two_way", "client.synchronization"),
    ("raftfs/interfaces/mount/kernel/x.py", "import raftfs.interfaces.mount.cache", "mount"),
    ("raftfs/interfaces/s3/protocol/x.py", "import raftfs.interfaces.s3.operations", "s3"),
    ("tests/fault_injection/checkers/x.py", "import tests.fault_injection.nemesis", "fault_injection"),
    ("tests/fault_injection/simulation/environment/x.py", "from .. import faults", "fault_injection.simulation"),
    ("cli/terminal/x.py", "import raftfs_cli.commands", "cli"),
    ("cli/commands/files/x.py", "import raftfs_cli.commands.admin", "cli.commands"),
]

ALLOWED = [
    ("raftfs/server/api/files/x.py", "import raftfs.server.service, raftfs.server.frontend, raftfs.server.state"),
    ("raftfs/server/node.py", "import raftfs.server.api, raftfs.server.frontend"),
    ("raftfs/server/state/files/x.py", "import raftfs.common.paths, raftfs.errors, sqlite3"),
    ("raftfs/client/api/x.py", "import raftfs.models, raftfs.common.outgoing, asyncio, time"),
    ("raftfs/server/frontend/x.py", "import raftfs.common.outgoing"),
    ("raftfs/copying/backup/x.py", "import raftfs.client, raftfs.common.disk.fsync, sqlite3"),
    ("cli/commands/admin/x.py", "from raftfs.server.node import Node"),
    ("cli/commands/admin/x.py", "from raftfs.server.offline.recovery import survivor"),
    ("cli/commands/admin/x.py", "from raftfs.server.data_directory import lock"),
]


@pytest.fixture
def skeleton(tmp_path: Path) -> Path:
    (tmp_path / ".importlinter").write_text((ROOT / ".importlinter").read_text())
    for name in (found.relative_to(ROOT) for top in CHECKED for found in (ROOT / top).rglob("*.py")):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "tests/__init__.py").touch()
    (tmp_path / "raftfs/models/__init__.py").write_text("import pydantic\n")
    (tmp_path / "raftfs/server/consensus/core/engine.py").write_text("import pysyncobj\n")
    (tmp_path / "raftfs/fsspec/x.py").write_text("import fsspec\n")
    (tmp_path / "raftfs/__init__.py").write_text("lazy import raftfs.client\n")
    (tmp_path / "raftfs/django.py").write_text("import django\n")
    (tmp_path / "raftfs/interfaces/csi/x.py").write_text("import grpclib\n")
    (tmp_path / "raftfs_cli").symlink_to("cli")
    return tmp_path


def lint_imports(folder: Path) -> tuple[int, str]:
    command = [str(Path(sys.executable).parent / "lint-imports"), "--no-cache"]
    env = {**os.environ, "COLUMNS": "500"}  # no wrapped lines
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, done.stdout + done.stderr


def plant_imports(folder: Path, imports: list[tuple[str, str]]) -> list[str]:
    """Write each import into its file, using a new file for each ``x.py``. Return the names of the modules."""
    modules = []
    for number, (name, line) in enumerate(imports):
        path = Path(name.replace("x.py", f"x{number}.py"))
        (folder / path).write_text(line + "\n")
        modules.append(".".join(path.with_suffix("").parts).replace("cli.", "raftfs_cli."))
    return modules


def test_forbidden_imports_break_their_contract(skeleton: Path) -> None:
    contracts = import_contracts()
    names = {key: contract["name"] for key, contract in contracts.items()}
    assert set(names) == {contract for _, _, contract in FORBIDDEN}
    modules = plant_imports(skeleton, [(name, line) for name, line, _ in FORBIDDEN])
    code, output = lint_imports(skeleton)
    assert code == 1, output
    _, *sections = re.split(r"\n(.+)\n-{3,}\n", output)  # the name of each broken contract is an underlined heading
    reports = dict(zip(sections[::2], sections[1::2], strict=True))
    for module, (_, line, contract) in zip(modules, FORBIDDEN, strict=True):
        assert f"{module} -> " in reports.get(names[contract], ""), f"{contract} accepts {line!r} in {module}"


def test_module_without_a_layer_breaks_each_layers_contract(skeleton: Path) -> None:
    contracts = import_contracts()
    packages = [package for contract in contracts.values() for package in contract.get("containers", "").split()]
    for package in packages:
        (skeleton / package.replace(".", "/") / "unlisted.py").touch()
    code, output = lint_imports(skeleton)
    assert code == 1, output
    assert [package for package in packages if f"- {package}.unlisted\n" not in output] == []


def test_allowed_imports_break_no_contract(skeleton: Path) -> None:
    plant_imports(skeleton, ALLOWED)
    code, output = lint_imports(skeleton)
    assert code == 0, output
