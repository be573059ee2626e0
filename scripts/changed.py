"""Run the tests nearest to the changes in this work tree, and name those that remain (tests/README.md).

The changes are those since the branch left the base revision, including uncommitted and untracked files. This script
uses only the standard library, because the commands that it runs create the virtual environment.
"""

import argparse
import shlex
import subprocess
import sys
import time
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]

SUITES = ("test-cluster", "test-clients")
"""The targets of the Makefile that are left to CI."""
ALL_PARTS = "all"
EVERYTHING = f"test-cluster test-clients {ALL_PARTS}"
ITS_DIRECTORY = "tests/..."

LAST_START_S = 7 * 60
"""The tests of a directory take up to three minutes on two cores, so this gives a verdict within ten."""
TOO_BROAD = ("tests", "tests/copying", "tests/interfaces", "tests/server", "tests/system")
NEED_OTHER_PACKAGES = ("tests/system/ecosystem", "tests/system/recovery", "tests/system/s3_clients", "tests/windows")
CORE_DIRECTORIES = ("tests/server/api", "tests/client/api", "tests/server/service")
"""The path of a request from the client to the state, for changes to the code that it builds on."""
CORE_SOURCES = ("raftfs/server/chunks/", "raftfs/server/consensus/", "raftfs/server/state/", "raftfs/models/")

# What a path needs besides `make test`: suites, parts of scripts/deep.sh, and directories whose deep cases run. The
# first matching pattern wins, and `*` also matches `/`. A path that matches none needs EVERYTHING, which is right for
# what all else builds on: raftfs/common/, the limits, the dependencies and the shared test helpers.
NEEDS = {
    "raftfs/models/*": "test-cluster test-clients api",
    "raftfs/server/consensus/*": "test-cluster searches nemesis planted power",
    "raftfs/server/chunks/*": "test-cluster searches nemesis power",
    "raftfs/server/state/*": "test-cluster test-clients searches interfaces exposure recovery power",
    "raftfs/server/service/*": (
        "test-cluster test-clients searches nemesis power aging day comparison tests/server/service"
    ),
    "raftfs/server/api/*": "test-cluster test-clients api general tests/server/api tests/system/security",
    "raftfs/server/frontend/*": "test-cluster api general nemesis tests/server/frontend tests/system/faults",
    "raftfs/server/local_replica/*": "test-cluster nemesis planted tests/interfaces/s3",
    "raftfs/server/offline/*": "test-cluster tests/server/offline tests/system/corruption tests/system/operations",
    "raftfs/server/dashboard/*": "test-cluster firefox tests/server/dashboard",
    "raftfs/interfaces/s3/*": (
        "test-cluster test-clients general providers interfaces exposure tests/interfaces/s3 tests/system/security "
        "tests/system/s3_linearizability"
    ),
    "raftfs/interfaces/webdav/*": "test-cluster interfaces tests/interfaces/webdav",
    "raftfs/interfaces/mount/*": "test-cluster mounts interfaces syncs tests/interfaces/mount",
    "raftfs/interfaces/csi/*": "test-cluster kubernetes tests/interfaces/csi",
    "raftfs/client/synchronization/*": "test-cluster syncs windows tests/client tests/cli",
    "raftfs/client/*": "test-cluster test-clients interfaces syncs windows tests/client tests/system/faults",
    "raftfs/copying/backup/*": "test-cluster test-clients recovery syncs tests/copying/backup tests/system/operations",
    "raftfs/copying/replication/*": "test-cluster test-clients recovery sites exposure tests/copying/replication",
    "raftfs/copying/migration/*": "test-cluster test-clients recovery providers",
    "raftfs/copying/*": "test-cluster test-clients recovery providers sites searches",
    "raftfs/fsspec/*": "test-cluster data windows tests/fsspec",
    "raftfs/embedded/*": "test-cluster manual tests/embedded",
    "raftfs/django.py": "test-cluster windows",
    "cli/kubernetes/*": "test-cluster kubernetes tests/cli",
    "cli/*": "test-cluster test-clients manual windows tests/cli tests/system/operations",
    "deploy/roles/raftfs/files/constraints.txt": EVERYTHING,
    "deploy/helm/*": "test-cluster kubernetes",
    "deploy/containers/*": "test-cluster packages kubernetes",
    "deploy/debian/*": "test-cluster packages",
    "deploy/client/*": "test-cluster tests/system/install",
    "deploy/prometheus/*": "test-cluster day alerts",
    "deploy/*": "test-cluster machines packages",
    "docs/design/*": "test-cluster",
    "docs/*": "test-cluster test-clients manual tests/docs",
    "README.md": "test-cluster manual",
    "CHANGELOG.md": "test-cluster manual",
    "CONTRIBUTING.md": "test-cluster",
    "tests/README.md": "test-cluster",
    "bench/releases/*": "test-cluster comparison",
    "bench/*": "test-cluster",
    "tests/fault_injection/*": "test-cluster searches nemesis planted power",
    "tests/deep/*": "test-cluster",
    "tests/rotation.py": "test-cluster",
    "tests/support/stages.py": "test-cluster test-clients",
    "tests/support/*": EVERYTHING,
    "tests/deploy/*": "test-cluster machines packages",
    "scripts/runtime.sh": "test-cluster machines packages kubernetes",
    "scripts/wheels.sh": "test-cluster machines packages",
    "tests/kubernetes/*": "kubernetes",
    "tests/windows/*": "windows",
    "tests/docs/*": "test-cluster manual tests/docs",
    "tests/copying/replication/*": "test-cluster sites tests/copying/replication",
    "tests/system/aging/*": "aging",
    "tests/system/alerts/*": "alerts",
    "tests/system/ordinary_day/*": "day",
    "tests/system/client_faults/*": "test-cluster syncs",
    "tests/system/conformance/*": "api",
    "tests/system/ecosystem/*": "data",
    "tests/system/exposure/*": "test-cluster exposure",
    "tests/system/interfaces/*": "test-cluster interfaces",
    "tests/system/nemesis/*": "planted",
    "tests/system/powercut/*": "power",
    "tests/system/recovery/*": "test-clients recovery",
    "tests/system/s3_clients/*": "test-clients providers",
    "tests/*/*": f"test-cluster {ITS_DIRECTORY}",
}


def needs_of(path: str) -> list[str]:
    needs = next((needs for pattern, needs in NEEDS.items() if fnmatchcase(path, pattern)), EVERYTHING)
    return [_test_directory(path) if need == ITS_DIRECTORY else need for need in needs.split()]


def _test_directory(path: str) -> str:
    """Return the nearest directory of ``path`` that has tests. The path itself may have been deleted."""
    return next(parent for parent in Path(path).parents if any((ROOT / parent).glob("**/test_*.py"))).as_posix()


def _mirror_of(path: str) -> str:
    """Return the place that corresponds to ``path`` in tests/."""
    if path.startswith("tests/"):
        return path
    if path.startswith("deploy/helm/"):
        return "tests/helm/chart"
    if path.endswith(".md"):
        return "tests/docs/page"
    # A module such as raftfs/django.py may have a directory of tests.
    return f"tests/{path.removeprefix('raftfs/').removesuffix('.py')}/module"


def nearest_directories(paths: list[str]) -> list[str]:
    """Return the directories whose tests are the most likely to notice a mistake in these paths, the nearest first."""
    candidates = [_test_directory(_mirror_of(path)) for path in paths]
    candidates.sort(key=lambda directory: -directory.count("/"))  # subdirectories are more specific, and faster
    for path in paths:
        needs = needs_of(path)
        candidates += [need for need in needs if need.startswith("tests/")]
        if ALL_PARTS in needs or path.startswith(CORE_SOURCES):
            candidates += CORE_DIRECTORIES
    directories: list[str] = []
    for candidate in candidates:
        is_covered = any(Path(candidate).is_relative_to(earlier) for earlier in directories)
        if not is_covered and candidate not in TOO_BROAD and not candidate.startswith(NEED_OTHER_PACKAGES):
            directories.append(candidate)
    return directories


def plan(paths: list[str]) -> list[list[str]]:
    """Return the commands that give the verdict. None of them needs root."""
    commands = [["make", "test"]]
    directories = nearest_directories(paths)
    for directory in directories:
        tested = [f"--ignore={other}" for other in directories if other.startswith(f"{directory}/")]
        commands.append(["make", "slower-tests", f"PYTEST={' '.join([directory, *tested])}"])
    return commands


def remaining_commands(paths: Iterable[str]) -> list[list[str]]:
    """Return the suites and the deep parts that these paths can also affect."""
    needs = {need for path in paths for need in needs_of(path)}
    commands = [["make", suite] for suite in SUITES if suite in needs]
    parts = needs.difference(SUITES)
    if "searches" in parts:  # it includes the deep cases of these directories
        parts = {part for part in parts if not part.startswith("tests")}
    if ALL_PARTS in parts:
        commands.append(["sudo", "make", "test-deep"])
    elif parts:
        commands.append(["sudo", "make", "test-deep", f"PARTS={' '.join(sorted(parts))}"])
    return commands


def changed_paths(base: str) -> list[str]:
    # Without --no-renames, git would list only the new path of a moved file.
    tracked = _git("diff", "--name-only", "--no-renames", "-z", "--merge-base", base, "--")
    untracked = _git("ls-files", "--others", "--exclude-standard", "-z")
    return sorted({*tracked.split("\0"), *untracked.split("\0")} - {""})


def _git(*arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit("changed.py: git cannot list the changes; name an existing revision with --base")
    return done.stdout


def _print_commands(heading: str, commands: list[list[str]]) -> None:
    if commands:
        print(heading, *(f"  {shlex.join(command)}" for command in commands), sep="\n", flush=True)


def run(commands: list[list[str]], last_start_s: float = LAST_START_S) -> bool:
    """Run commands until one fails or the time is up. Return False if one failed."""
    started_s = time.monotonic()
    for done, command in enumerate(commands):
        if done and time.monotonic() - started_s >= last_start_s:
            print(f"PASSED: the first {done} of {len(commands)} commands")
            _print_commands("NOT RUN, because the time is up:", commands[done:])
            return True
        if subprocess.run(command, cwd=ROOT, check=False).returncode != 0:
            print(f"FAILED: {shlex.join(command)}", file=sys.stderr)
            return False
    print("PASSED")
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description="Run the tests nearest to the changes in this work tree.")
    parser.add_argument("--base", default="main", help="the revision that the changes began at (default: main)")
    parser.add_argument("--plan", action="store_true", help="print the commands, and run nothing")
    arguments = parser.parse_args()
    paths = changed_paths(arguments.base)
    for path in paths:
        print(f"{path}: {' '.join(needs_of(path))}")
    commands = plan(paths)
    _print_commands(f"changed paths since {arguments.base}: {len(paths)}; their nearest tests:", commands)
    if not arguments.plan and not run(commands):
        return 1
    _print_commands("These remain. CI runs the suites, but only a slice of the deep tests:", remaining_commands(paths))
    return 0


if __name__ == "__main__":
    sys.exit(main())
