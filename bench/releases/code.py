"""A private copy of one side's code, and the check that a process really runs it."""

import ast
import os
import re
import shutil
import signal
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench import processes
from bench.run import verify

ROOT: Final = Path(__file__).resolve().parents[2]

_REPORT_SIGNAL: Final = signal.SIGWINCH  # raftfs does not use it, and it does not kill a process without a handler
_REPORTER: Final = f"""
import os, signal, sys

def report(*_):
    modules = [module for name, module in list(sys.modules.items()) if name.split(".")[0] in ("raftfs", "raftfs_cli")]
    path = os.path.join(os.path.dirname(__file__), "reports", str(os.getpid()))
    with open(path + ".new", "w") as file:
        file.write("\\n".join(filter(None, (getattr(module, "__file__", None) for module in modules))))
    os.rename(path + ".new", path)

signal.signal({_REPORT_SIGNAL.value}, report)
"""


@dataclass(frozen=True)
class Code:
    """``folder`` contains the packages, and a ``sitecustomize`` module that reports what a process has imported."""

    name: str
    folder: Path

    @property
    def environment(self) -> dict[str, str]:
        # With a random hash seed, one side's processes could be faster in every round.
        return {"PYTHONPATH": f"{self.folder}:{ROOT}", "PYTHONHASHSEED": "0"}

    def verify_process(self, pid: int) -> None:
        """Raise VerificationError unless a Python process has imported raftfs, and all of it from this copy."""
        status = Path(f"/proc/{pid}/status").read_text()
        handled_signals = int(status.partition("SigCgt:")[2].split()[0], 16)
        verify(bool(handled_signals >> (_REPORT_SIGNAL - 1) & 1), f"process {pid} does not run {self.name}")
        report = self.folder / "reports" / str(pid)
        report.unlink(missing_ok=True)
        os.kill(pid, _REPORT_SIGNAL)
        processes.wait_for(report.exists, f"the list of the modules of process {pid}", interval_s=0.01)
        files = report.read_text().splitlines()
        verify(bool(files), f"process {pid} has not imported raftfs")
        for file in files:
            verify(Path(file).is_relative_to(self.folder), f"process {pid} runs {file} instead of {self.name}")


def copy_tree(folder: Path) -> Code:
    """Copy the working tree, so that edits during the run do not change what is measured."""
    for package in ("raftfs", "cli"):
        shutil.copytree(ROOT / package, folder / package, ignore=shutil.ignore_patterns("__pycache__"))
    return _complete("this tree", folder)


def extract(revision: str, folder: Path) -> Code:
    """``revision`` is the number of a release, or anything that git resolves to a commit."""
    commit = resolve(revision)
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", commit, "raftfs", "cli"])
    subprocess.run(["tar", "--extract", "--no-same-owner", "--directory", folder], input=archive, check=True)
    name = commit[:8]
    if commit in released_commits():
        name = f"{_version(commit)} ({name})"
    return _complete(name, folder)


def resolve(revision: str) -> str:
    if not re.fullmatch(r"\d+\.\d+\.\d+", revision):
        return _git("rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}").strip()
    for commit in reversed(released_commits()):
        if _version(commit) == revision:
            return commit
    raise ValueError(f"there is no release {revision}")


def released_commits() -> list[str]:
    """Return the releases, oldest first. Their module imports pytest, which the benchmark's environment lacks."""
    source = (ROOT / "tests/support/releases.py").read_text()
    table = re.search(r"^RELEASES = (\{.*?\})", source, re.MULTILINE | re.DOTALL)
    assert table is not None
    return [commit for _, commit in sorted(ast.literal_eval(table[1]).items())]


def _version(commit: str) -> str | None:
    found = re.search(r'^__version__ = "(.*)"', _git("show", f"{commit}:raftfs/__init__.py"), re.MULTILINE)
    return found[1] if found else None


def _git(*arguments: str) -> str:
    return subprocess.check_output(["git", "-C", ROOT, *arguments], text=True)


def _complete(name: str, folder: Path) -> Code:
    (folder / "cli").rename(folder / "raftfs_cli")
    (folder / "reports").mkdir()
    (folder / "sitecustomize.py").write_text(_REPORTER)
    return Code(name, folder)
