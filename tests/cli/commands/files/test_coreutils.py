"""Runs random ``cp``, ``mv`` and ``rm`` commands through ``raftfs``, and locally through bash and GNU coreutils.

No content may vanish from the store that coreutils keeps, and if both succeed, their trees must be equal. Each step
starts from the store's tree, because raftfs creates missing parents and stops at the first failed argument.
"""

import itertools
import os
import posixpath
import random
import shutil
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.testing import LocalCluster
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import Raftfs
from tests.support.releases import extract_release
from tests.support.stages import quick_first

type Tree = dict[str, bytes | None]
"""The content of each relative path, or None for a directory."""

_FORMAT_OF_0_7_0 = 10
STEPS = 30
FILES_MIN = 12
DIRECTORIES = ["a", "k", ".d"]
FILES = ["keep", "Old", "7up", ".rc", "k"]  # k is also a directory, so that types conflict
PATTERNS = ["*", "?", "k*", ".*", "[a-k]*", "[[:digit:]]*", "*/", "**/k*", "*/**"]
NEGATIONS = ["[^k]*", "[^k.]*", "[^a-k]*", "[!k]*", "[![:lower:]]*"]
COMMANDS = [("cp",), ("cp", "-r"), ("cp", "-r"), ("cp", "-rn"), ("mv",), ("mv",), ("mv", "-n"), ("rm",), ("rm", "-r")]


@dataclass(frozen=True)
class Step:
    """One command, and what raftfs and coreutils made of the same tree."""

    command: tuple[str, ...]
    operands: list[str]
    before: Tree
    stored: Tree
    local: Tree
    both_succeeded: bool

    @property
    def lost(self) -> set[bytes | None]:
        return set(self.local.values()) - set(self.stored.values()) - {None}

    @property
    def has_only_directories(self) -> bool:
        """Whether each source is the plain path of a directory."""
        return all(self.before.get(source, b"") is None for source in self.operands[:-1])

    @property
    def must_be_equal(self) -> bool:
        # A target with a slash is a directory for raftfs even if it is missing. The ``**`` of bash lists in another
        # order, which decides whether an entry moves before its directory.
        target = self.operands[-1]
        is_new_directory = target.endswith("/") and target.rstrip("/") not in self.before
        return self.both_succeeded and not is_new_directory and not any("**" in word for word in self.operands)


def random_directory(rng: random.Random) -> list[str]:
    return rng.choices(DIRECTORIES, k=rng.choice([0, 1, 1, 2, 2]))


def random_source(rng: random.Random, tree: Tree, command: tuple[str, ...]) -> str:
    directories = [path for path, content in tree.items() if content is None]
    favored = "pattern" if command[0] == "rm" else "directory"
    kind = rng.choice(["entry", "entry", "pattern", "pattern", "contents", "slash", *[favored] * 4])
    if kind == "pattern":
        pattern = rng.choice(rng.choice([PATTERNS, NEGATIONS]))
        return rng.choice(["", *(f"{path}/" for path in directories)]) + pattern
    if kind == "slash":
        return rng.choice(list(tree)) + "/"
    if kind == "entry" or not directories:
        return rng.choice(list(tree))
    return rng.choice(directories) + ("/." if kind == "contents" else "")


def random_target(rng: random.Random, tree: Tree, source: str) -> str:
    namesakes = [path for path in tree if path != source and posixpath.basename(path) == posixpath.basename(source)]
    if namesakes and rng.random() < 0.7:  # only a name that is taken can lose its content
        return posixpath.dirname(rng.choice(namesakes)) or "."
    directories = [".", *(path for path, content in tree.items() if content is None)]
    if rng.random() < 0.7:
        return rng.choice(directories) + rng.choice(["", "/"])
    return rng.choice([*tree, "new", "new/", "a/new"])


def replenish(rng: random.Random, tree: Tree, contents: Iterator[bytes]) -> Tree:
    """Return a tree with enough files, each with its own content, so that the loss of any one is noticed."""
    filled: Tree = {}
    for path, content in tree.items():
        filled[path] = next(contents) if content is not None and content in filled.values() else content
    while sum(content is not None for content in filled.values()) < FILES_MIN:
        names = random_directory(rng)
        parents = ["/".join(names[: depth + 1]) for depth in range(len(names))]
        path = "/".join([*names, rng.choice(FILES)])
        if path not in filled and all(filled.get(parent) is None for parent in parents):
            filled |= dict.fromkeys(parents)
            filled[path] = next(contents)
    return dict(sorted(filled.items()))


def read_store(fs: Client, top: str, known: dict[int, bytes]) -> Tree:
    """``known`` caches the content of each revision."""
    tree: Tree = {}
    for entry in fs.list(top, recursive=True):
        if entry.type == "file" and entry.revision not in known:
            known[entry.revision] = fs.read(entry.path)
        tree[entry.path.removeprefix(f"{top}/")] = known[entry.revision] if entry.type == "file" else None
    return tree


def run_coreutils(line: str, tree: Tree, folder: Path) -> tuple[int, Tree]:
    folder.mkdir()
    for path, content in tree.items():
        if content is None:
            (folder / path).mkdir()
        else:
            (folder / path).write_bytes(content)
    # GLOBIGNORE keeps . and .. out of the matches of .* in every version of bash.
    command = ["bash", "-O", "dotglob", "-O", "globstar", "-c", f"GLOBIGNORE='.:..:*/.:*/..'; {line}"]
    environment = {"PATH": os.environ["PATH"], "LC_ALL": "C"}
    done = subprocess.run(
        command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False
    )
    after = {str(path.relative_to(folder)): None if path.is_dir() else path.read_bytes() for path in folder.rglob("*")}
    shutil.rmtree(folder)
    return done.returncode, after


def run_sequence(seed: int, fs: Client, run: Callable[..., int], tmp_path: Path) -> Iterator[Step]:
    """``run`` runs the command with these words, and returns its exit code."""
    rng = random.Random(seed)
    top = f"/coreutils/{seed}"
    contents = (b"%d" % number for number in itertools.count())
    known: dict[int, bytes] = {}
    stored: Tree = {}
    for _ in range(STEPS):
        before = replenish(rng, stored, contents)
        with fs.transaction() as tx:
            tx.mkdir(top, parents=True, exist_ok=True)
            for path, content in before.items():
                if content is not None and content != stored.get(path):
                    tx.write(f"{top}/{path}", content, parents=True)
        command = rng.choice(COMMANDS)
        operands = [random_source(rng, before, command) for _ in range(rng.choice([1, 1, 1, 2]))]
        if command[0] != "rm":
            operands.append(random_target(rng, before, operands[0]))
        code = run(*command, *(top if word in (".", "./") else f"{top}/{word}" for word in operands))
        assert code in (exit_codes.OK, exit_codes.USAGE, exit_codes.NOT_FOUND, exit_codes.CONFLICT), (command, operands)
        stored = read_store(fs, top, known)
        local_code, local = run_coreutils(" ".join([*command, *operands]), before, tmp_path / "tree")
        yield Step(command, operands, before, stored, local, both_succeeded=code == local_code == 0)


@pytest.mark.parametrize("seed", quick_first(3, range(40)))
def test_no_content_vanishes_that_coreutils_keeps(
    seed: int, cluster: LocalCluster, raftfs: Raftfs, tmp_path: Path
) -> None:
    changes = 0
    with cluster.client() as fs:
        for step in run_sequence(seed, fs, lambda *words: raftfs(*words).code, tmp_path):
            assert not step.lost, step
            if step.must_be_equal:
                assert step.stored == step.local, step
                changes += step.stored != step.before
    assert changes >= 3, "a command that rejects everything loses nothing either"


@pytest.mark.deep
@pytest.mark.timeout(1200)
def test_comparison_finds_the_faults_of_0_7_0(tmp_path: Path) -> None:
    release = extract_release(_FORMAT_OF_0_7_0, tmp_path / "release")
    unseen = {"cp replaces a directory", "mv replaces a directory", "rm inverts a set"}
    environment = dict(os.environ)
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # or each command would compile the release again
    old = LocalCluster(nodes=1, dir=tmp_path / "cluster")

    def run(*words: str) -> int:
        command = [*release.program, "--endpoint", old.url, *words]
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, check=False).returncode

    try:
        for name in old.servers:
            old.start(name, wait=False, program=release.program)
        old.wait_ready()
        with old.client() as fs:
            for step in itertools.chain.from_iterable(run_sequence(seed, fs, run, tmp_path) for seed in range(10)):
                if step.lost and step.command[0] == "rm" and all("[^" in word for word in step.operands):
                    unseen.discard("rm inverts a set")
                elif step.lost and step.has_only_directories:
                    unseen.discard(f"{step.command[0]} replaces a directory")
                if not unseen:
                    break
    finally:
        old.down()
    assert not unseen
