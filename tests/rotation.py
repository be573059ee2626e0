"""``python -m tests.rotation [SLICE]``: run one slice of the deep tests (tests/README.md).

The deep cases are divided into groups by their path, and the cases of a group are dealt to its slices like cards. Slow
cases tend to be neighbors, so this spreads them without a table of durations, and a new test needs no entry here.

This module is also the pytest plugin that selects the cases of a slice.
"""

import argparse
import os
import shlex
import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass

import pytest

from tests.support.repository import ROOT


@dataclass(frozen=True)
class Group:
    """Deep cases that can share a run of pytest."""

    paths: tuple[str, ...]
    slices: int
    """Raise this when the slices of the group exceed the time that tests/README.md allows them."""


GROUPS = (  # a case belongs to the first group that has its path
    Group(("tests/system/powercut",), slices=7),
    Group(("tests/system/nemesis",), slices=13),
    Group(("tests/copying/replication/test_nemesis.py",), slices=2),
    Group(("tests/system/interfaces",), slices=4),
    Group(("tests/deploy",), slices=7),
    Group(("tests/docs/test_documents.py",), slices=1),  # each page continues where the previous one ended
    Group(("tests/system/recovery", "tests/system/s3_clients"), slices=9),
    Group(("tests",), slices=64),
)

PROGRAMS = (  # one slice each, for the deep tests that are programs of their own
    "python -m tests.fault_injection.nemesis --nodes 3 --duration 180 --seed 1",
    "python -m tests.fault_injection.nemesis --nodes 5 --duration 60 --seed 2",  # an even seed forces state snapshots
    "python -m tests.system.conformance",
    "sphinx-build -q -W --keep-going -b html docs docs/_build/html",
    "python -m tests.deploy --only deploy --seed 1",
    "python -m tests.oldest_sqlite",
)

EXCLUDED = {
    "tests/docs/test_previous_manual.py": "a second manual takes longer than a slice",
    "tests/server/service/directory_settings/test_random_commands.py::test_no_sequence": "it takes longer than a slice",
    "tests/server/state/versioning/test_large_bucket.py": "a million versions take longer than a slice",
    "tests/system/aging/test_verdict.py": "36 simulated days take longer than a slice",
    "tests/system/ordinary_day/test_verdict.py": "it needs an idle machine",
    "tests/system/simulation/test_simulation.py::test_random_seeds_violate_no_guarantee": "its seeds are never fixed",
}
"""The deep cases that only ``make test-deep`` runs, and why."""

COLLECT_DEEP = ("-m", "deep", "-o", "norecursedirs=.* ecosystem")
"""Includes the tests of foreign clients, which pytest leaves out by default. Those of data libraries need tox."""


@dataclass(frozen=True)
class Share:
    """The cases of one slice: every ``group.slices``-th of the group, beginning with the one at ``offset``."""

    group: Group
    offset: int

    def select(self, deep_cases: Iterable[str]) -> list[str]:
        included = (case for case in deep_cases if not case.startswith(tuple(EXCLUDED)))
        of_group = sorted(case for case in included if _group_of(case) is self.group)
        return of_group[self.offset :: self.group.slices]


SHARES = [Share(group, offset) for group in GROUPS for offset in range(group.slices)]
SLICES = range(len(SHARES) + len(PROGRAMS))


def _group_of(case: str) -> Group:
    return next(group for group in GROUPS if case.startswith(group.paths))


def slice_of_commit(position: int) -> int:
    """Consecutive commits get consecutive slices. Keep the number of slices prime, so that all are also reached if CI
    sees only every second or third commit."""
    return position % len(SLICES)


def command_of(number: int) -> list[str]:
    """Return the command of a slice. Its program is one of the virtual environment."""
    if number >= len(SHARES):
        return PROGRAMS[number - len(SHARES)].split()
    options = ["-p", "tests.rotation", f"--slice={number}", *COLLECT_DEEP, "--durations=5"]
    return ["python", "-m", "pytest", *options, *SHARES[number].group.paths]


def machine_of(number: int) -> str:
    """A nemesis also checks that the cluster stays available, so no other tests may run at the same time."""
    return "idle" if any("nemesis" in word for word in command_of(number)) else "busy"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--slice", type=int, help="run only the cases of this slice")


@pytest.hookimpl(trylast=True)  # after `-m deep` has deselected all other cases
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected = set(SHARES[config.getoption("slice")].select(item.nodeid for item in items))
    config.hook.pytest_deselected(items=[item for item in items if item.nodeid not in selected])
    items[:] = [item for item in items if item.nodeid in selected]


def _git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.rotation", description="Run one slice of the deep tests.")
    parser.add_argument("slice", nargs="?", type=int, choices=SLICES, metavar="SLICE", help="default: that of HEAD")
    parser.add_argument("--list", action="store_true", help="print the commands of all slices, and run nothing")
    parser.add_argument("--machine", choices=("busy", "idle"), help="run the slice only if it is for such a machine")
    arguments = parser.parse_args()
    if arguments.list:
        for number in SLICES:
            print(f"{number:3}", shlex.join(command_of(number)))
        return 0
    number = arguments.slice
    if number is None:
        if _git("rev-parse", "--is-shallow-repository") == "true":
            parser.error("a shallow clone lacks the position of its commit: run git fetch --unshallow, or name a slice")
        number = slice_of_commit(int(_git("rev-list", "--count", "HEAD")))
    if arguments.machine not in (None, machine_of(number)):
        print(f"slice {number} does not run in this step, but while the machine is {machine_of(number)}")
        return 0
    return _run_slice(number)


def _run_slice(number: int) -> int:
    environment = os.environ | {"RAFTFS_TEST_SEED": "1", "RAFTFS_TEST_ALL": "1"}
    environment.pop("MAKEFLAGS", None)  # some tests run make
    program, *options = command_of(number)
    print(f"slice {number}: {shlex.join([program, *options])}", flush=True)
    path = os.path.join(os.path.dirname(sys.executable), program)
    if subprocess.run([path, *options], cwd=ROOT, env=environment, check=False).returncode != 0:
        print(f"slice {number} FAILED. To repeat it on any commit: make test-slice SLICE={number}")
        return 1
    print(f"slice {number} passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
