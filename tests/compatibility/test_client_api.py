"""Type checkers and editors see the methods of the clients."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import jedi
import pytest

import raftfs
from docs.references.clients import TASKS, namespaces
from raftfs.client.api.namespace import coroutine_methods
from tests.support.repository import ROOT

HERE = Path(__file__).parent
FILE_METHODS = {name for names in TASKS.values() for name in names}
VISIBLE_NAMES = FILE_METHODS | {path.partition(".")[0] for path in namespaces()} | {"options"}


@pytest.mark.parametrize("client", [raftfs.Client, raftfs.AsyncClient])
def test_dir_and_jedi_offer_only_file_methods_and_namespaces(client: type, tmp_path: Path) -> None:
    jedi.settings.cache_directory = str(tmp_path)
    fs = client("http://127.0.0.1:1")

    def complete(expression: str) -> set[str]:
        source = f"import raftfs\nfs = raftfs.{client.__name__}()\n{expression}."
        script = jedi.Script(source, project=jedi.Project(ROOT), environment=jedi.InterpreterEnvironment())
        return {one.name for one in script.complete() if not one.name.startswith("_")}

    assert {name for name in dir(fs) if not name.startswith("_")} == VISIBLE_NAMES
    assert complete("fs") == VISIBLE_NAMES
    for path in ("history", "snapshots", "admin.tokens"):
        assert complete(f"fs.{path}") == coroutine_methods(namespaces()[path]).keys()


def run_mypy(directory: Path) -> dict[tuple[str, int], str]:
    command = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", "--output=json", "."]
    environment = os.environ | {"MYPYPATH": str(ROOT)}
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    found = [json.loads(line) for line in done.stdout.splitlines() if line]
    return {(one["file"], one["line"]): one["message"] for one in found if one["severity"] == "error"}


def run_pyright(directory: Path) -> dict[tuple[str, int], str]:
    config = {"extraPaths": [str(ROOT)]}
    (directory / "pyrightconfig.json").write_text(json.dumps(config), encoding="utf-8")
    command = [sys.executable, "-m", "pyright", "--outputjson", "--pythonpath", sys.executable]
    environment = os.environ | {"PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}  # otherwise it asks PyPI for a newer version
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    found = json.loads(done.stdout)["generalDiagnostics"]
    return {(Path(one["file"]).name, one["range"]["start"]["line"] + 1): one["message"] for one in found}


@pytest.mark.cluster
@pytest.mark.parametrize("checker", [run_mypy, run_pyright])
def test_type_checkers_accept_correct_programs_and_reject_mistakes(checker, tmp_path: Path) -> None:
    shutil.copytree(HERE / "programs", tmp_path, dirs_exist_ok=True)
    expected = {
        (program.name, number)
        for program in tmp_path.glob("*.py")
        for number, line in enumerate(program.read_text(encoding="utf-8").splitlines(), 1)
        if re.search("# rejected$", line)
    }
    errors = checker(tmp_path)
    assert {place: message for place, message in errors.items() if place not in expected} == {}
    assert errors.keys() == expected
