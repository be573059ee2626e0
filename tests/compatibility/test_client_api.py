"""The clients keep the methods of release 0.3.0, and type checkers and editors see what they should."""

import ast
import inspect
import json
import operator
import os
import pickle
import re
import shutil
import subprocess
import sys
from pathlib import Path

import jedi
import pytest

import raftfs
from docs.references.clients import TASKS, methods_of, namespaces, new_names
from tests.support.released_clients import released_methods, subclass_source
from tests.support.repository import ROOT

HERE = Path(__file__).parent
FILE_METHODS = {name for names in TASKS.values() for name in names}
VISIBLE_NAMES = FILE_METHODS | {path.partition(".")[0] for path in namespaces()} | {"options"}
NOT_GENERATED = {"export_pages", "from_options", "lease", "list", "open", "open_reader", "send_files", "transaction"}
"""Their recorded signatures alone make no valid override. ``programs/earlier_names.py`` overrides the common ones."""


@pytest.mark.parametrize("client", [raftfs.Client, raftfs.AsyncClient])
def test_released_methods_keep_their_parameters(client: type) -> None:
    released = released_methods(client.__name__)
    assert len(released) >= 136
    for old in released:
        method = getattr(client("http://127.0.0.1:1"), old.name)
        assert method.__name__ == old.name
        assert inspect.iscoroutinefunction(method) == isinstance(old, ast.AsyncFunctionDef), old.name
        parameters = inspect.signature(method).parameters
        positional = [one.arg for one in old.args.args[1:]]
        assert list(parameters)[: len(positional)] == positional, old.name
        defaults = dict(zip(reversed(positional), reversed(old.args.defaults), strict=False))
        defaults |= {one.arg: default for one, default in zip(old.args.kwonlyargs, old.args.kw_defaults, strict=True)}
        for name, default in defaults.items():
            if name not in parameters:  # it is one of the ``**options``
                assert old.name in FILE_METHODS, (old.name, name)
                assert "**" in str(inspect.signature(method)), (old.name, name)
            elif default is not None and ast.literal_eval(default) is not ...:
                assert parameters[name].default == ast.literal_eval(default), (old.name, name)


@pytest.mark.parametrize("client", [raftfs.Client, raftfs.AsyncClient])
def test_each_new_name_is_the_method_with_the_earlier_name(client: type) -> None:
    fs = client("http://127.0.0.1:1")
    for earlier, new in new_names().items():
        assert getattr(fs, earlier) == operator.attrgetter(new)(fs)
        assert pickle.loads(pickle.dumps(getattr(client, earlier))) is getattr(client, earlier)


def test_each_renamed_method_was_released() -> None:
    assert set(new_names()) <= {method.name for method in released_methods("Client")}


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
        assert complete(f"fs.{path}") == dict(methods_of(namespaces()[path])).keys()


def run_mypy(directory: Path) -> dict[tuple[str, int], str]:
    command = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", "--output=json", "."]
    environment = os.environ | {"MYPYPATH": str(ROOT)}
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    found = [json.loads(line) for line in done.stdout.splitlines() if line]
    return {(one["file"], one["line"]): one["message"] for one in found if one["severity"] == "error"}


def run_pyright(directory: Path) -> dict[tuple[str, int], str]:
    config = {"extraPaths": [str(ROOT)], "reportMissingModuleSource": False}  # a warning that an alias has only a stub
    (directory / "pyrightconfig.json").write_text(json.dumps(config), encoding="utf-8")
    command = [sys.executable, "-m", "pyright", "--outputjson", "--pythonpath", sys.executable]
    environment = os.environ | {"PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}  # otherwise it asks PyPI for a newer version
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    found = json.loads(done.stdout)["generalDiagnostics"]
    return {(Path(one["file"]).name, one["range"]["start"]["line"] + 1): one["message"] for one in found}


@pytest.mark.cluster
@pytest.mark.parametrize("checker", [run_mypy, run_pyright])
def test_type_checkers_accept_both_names_and_reject_mistakes(checker, tmp_path: Path) -> None:
    shutil.copytree(HERE / "programs", tmp_path, dirs_exist_ok=True)
    (tmp_path / "subclasses.py").write_text(subclass_source(lambda name: name not in NOT_GENERATED), encoding="utf-8")
    expected = {
        (program.name, number)
        for program in tmp_path.glob("*.py")
        for number, line in enumerate(program.read_text(encoding="utf-8").splitlines(), 1)
        if re.search("# rejected$", line)
    }
    errors = checker(tmp_path)
    assert {place: message for place, message in errors.items() if place not in expected} == {}
    assert errors.keys() == expected


def test_transaction_pickled_by_0_3_0_can_be_used() -> None:
    old = raftfs.Transaction()
    fields = ("result", "conditions", "operations", "marker", "authors", "revision_floor", "bodies")
    old.__dict__ = {name: getattr(old, name) for name in fields}
    loaded = pickle.loads(pickle.dumps(old))
    loaded.mkdir("/a")
    assert len(loaded.operations) == 1
