"""``make test-changed`` selects the tests that the changed paths need."""

import re
import shutil
import subprocess
import sys
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from scripts.changed import ALL_PARTS, ITS_DIRECTORY, NEEDS, SUITES, nearest_directories, plan, remaining_commands, run
from tests.deep.parts import PARTS
from tests.support.repository import ROOT

EVERYTHING = ["make test-cluster", "make test-clients", "sudo make test-deep"]


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        ([], []),
        (
            ["raftfs/server/dashboard/a.js"],
            ["make test-cluster", "sudo make test-deep PARTS=firefox tests/server/dashboard"],
        ),
        (
            ["tests/interfaces/s3/gone/test_a.py"],
            ["make test-cluster", "sudo make test-deep PARTS=tests/interfaces/s3"],
        ),
        (["tests/windows/a.py", "tests/kubernetes/a.py"], ["sudo make test-deep PARTS=kubernetes windows"]),
        (["docs/design/index.md", "raftfs/new_package/a.py"], EVERYTHING),
        (["tests/conftest.py"], EVERYTHING),
    ],
)
def test_remaining_commands(paths: list[str], expected: list[str]) -> None:
    assert [" ".join(command) for command in remaining_commands(paths)] == expected


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("raftfs/limits.py", "server/api client/api server/service"),
        ("raftfs/server/state/files/tree.py", "server/state/files server/api client/api server/service"),
        ("raftfs/django.py", "django"),
        ("cli/commands/files/trash.py", "cli/commands/files cli system/operations"),
        ("deploy/helm/raftfs/values.yaml", "helm"),
        ("README.md", "docs"),
        ("tests/fsspec/gone/test_a.py", "fsspec"),
        ("tests/system/recovery/sites.py", ""),
    ],
)
def test_nearest_directories(path: str, expected: str) -> None:
    assert nearest_directories([path]) == [f"tests/{name}" for name in expected.split()]


def test_plan_runs_no_test_twice() -> None:
    assert plan(["raftfs/interfaces/mount/a.py", "raftfs/interfaces/mount/cache/a.py"]) == [
        ["make", "test"],
        ["make", "slower-tests", "PYTEST=tests/interfaces/mount/cache"],
        ["make", "slower-tests", "PYTEST=tests/interfaces/mount --ignore=tests/interfaces/mount/cache"],
    ]


def test_commands_for_which_no_time_is_left_are_named(capsys: pytest.CaptureFixture[str]) -> None:
    assert run([["true"], ["false"]], last_start_s=0)
    assert capsys.readouterr().out.endswith("NOT RUN, because the time is up:\n  false\n")


def test_table_names_only_what_exists() -> None:
    files = [path.relative_to(ROOT).as_posix() for path in ROOT.glob("[!.]*/**/*")]
    files += [path.name for path in ROOT.iterdir()]
    assert [pattern for pattern in NEEDS if not any(fnmatchcase(file, pattern) for file in files)] == []
    parts = {part.name.partition("-")[0] for part in PARTS}
    needs = {need for needs in NEEDS.values() for need in needs.split()}
    assert needs - {*SUITES, *parts, *files} == {ALL_PARTS, ITS_DIRECTORY}


def test_committed_moved_modified_and_untracked_files_count(tmp_path: Path) -> None:
    def git(*arguments: str) -> None:
        identity = ["-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *identity, *arguments], cwd=tmp_path, check=True, capture_output=True)

    def run_script(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, tmp_path / "scripts/changed.py", *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/test_a.py").touch()
    (tmp_path / "scripts").mkdir()
    shutil.copy(ROOT / "scripts/changed.py", tmp_path / "scripts")
    (tmp_path / "Makefile").write_text("test:\n\t@echo first suite\nslower-tests:\n\t@false\n")
    for name in ("old", "modified", "unchanged"):
        (tmp_path / name).write_text(name)
    git("init", "--initial-branch", "main")
    git("add", ".")
    git("commit", "--message", "base")
    git("switch", "--create", "topic")
    git("mv", "old", "new")
    git("commit", "--message", "move")
    (tmp_path / "modified").write_text("differently")
    (tmp_path / "untracked").touch()

    planned = run_script("--plan")
    assert planned.returncode == 0
    assert re.findall(r"(?m)^(\w+): ", planned.stdout) == ["modified", "new", "old", "untracked"]
    assert "first suite" not in planned.stdout
    done = run_script()
    assert "first suite" in done.stdout
    assert (done.returncode, done.stderr.splitlines()[-1]) == (1, "FAILED: make slower-tests PYTEST=tests/server/api")
    (tmp_path / "Makefile").write_text("test slower-tests:\n\t@true\n")
    done = run_script()
    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "  sudo make test-deep")  # named, but not run
    assert run_script("--plan", "--base", "missing").returncode == 1
