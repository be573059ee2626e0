"""Exclude patterns select the same files as in rsync."""

import os
import random
import subprocess
from pathlib import Path

import pytest

from raftfs.client.local.filters import ExcludeRules
from raftfs.errors import InvalidRequest
from tests.support.stages import quick_first

NAMES = ["a", "b", "ab", "a.txt", "b.tmp", "[x]", "c d", "x\\y", "-", "größe"]
PARTS = [
    "*", "**", "?", "a", "b", "a*", "*.t??", "[ab]", "[!a]", "[^a-b]*", r"\[x\]", "[x]", "[]a]*", "c d", "x\\y",
    r"x\\y", "ab", "a.txt", "größe",
]  # fmt: skip
ENDS = ["", "", "", "/", "/***", "/**"]


def make_tree(top: Path, rng: random.Random) -> dict[str, bool]:
    """Create random files and directories, and return a map from each path to whether it is a directory."""
    top.mkdir(parents=True)
    for _ in range(15):
        path = top.joinpath(*(rng.choice(NAMES) for _ in range(rng.randint(1, 3))))
        if not path.exists() and not any(above.is_file() for above in path.parents):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch() if rng.random() < 0.5 else path.mkdir()
    return {path.relative_to(top).as_posix(): path.is_dir() for path in top.rglob("*")}


def make_patterns(rng: random.Random) -> list[str]:
    return [
        rng.choice(["", "", "+ ", "- "])
        + rng.choice(["", "", "/"])
        + "/".join(rng.choice(PARTS) for _ in range(rng.randint(1, 3)))
        + rng.choice(ENDS)
        for _ in range(rng.randint(1, 4))
    ]


@pytest.mark.parametrize("seed", quick_first(5, range(20)))
def test_random_patterns_exclude_the_same_files_as_rsync(seed: int, tmp_path: Path) -> None:
    rng = random.Random(seed)
    for number in range(3):
        source, target = tmp_path / f"{number}", tmp_path / f"{number}-copy"
        tree, patterns = make_tree(source, rng), make_patterns(rng)
        options = [f"--exclude={pattern}" for pattern in patterns]
        subprocess.run(
            ["rsync", "-r", *options, f"{source}/", f"{target}/"], check=True, env={"PATH": os.environ["PATH"]}
        )
        copied = {path.relative_to(target).as_posix() for path in target.rglob("*")}
        assert set(tree) - ExcludeRules(patterns).find_excluded(tree) == copied, patterns


CLASSES = ["alnum", "alpha", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "xdigit"]


@pytest.mark.parametrize(
    "pattern", [*(f"x[[:{name}:]]" for name in CLASSES), "x[![:digit:]]", "x[_[:upper:][:digit:]a-c]", "x[:digit:]"]
)
def test_character_class_excludes_the_same_files_as_rsync(pattern: str, tmp_path: Path) -> None:
    tree = {f"x{chr(code)}": False for code in range(1, 128) if chr(code) != "/"}
    (tmp_path / "source").mkdir()
    for name in tree:
        (tmp_path / "source" / name).touch()
    subprocess.run(["rsync", "-r", f"--exclude={pattern}", "source/", "copy/"], check=True, cwd=tmp_path)
    excluded = tree.keys() - os.listdir(tmp_path / "copy")
    assert excluded
    assert ExcludeRules([pattern]).find_excluded(tree) == excluded


@pytest.mark.parametrize(
    "pattern", ["", "/", "+ ", "- /", "[b-a]", "[[:digits:]]", "./a", "+ ../a", "a/./b", "a//b", "a/..", "."]
)
def test_pattern_that_cannot_match_anything_is_rejected(pattern: str) -> None:
    with pytest.raises(InvalidRequest, match="pattern"):
        ExcludeRules([pattern])


def test_single_string_instead_of_a_pattern_list_raises_type_error() -> None:
    with pytest.raises(TypeError, match=r"such as \['\*\.tmp'\]"):
        ExcludeRules("*.tmp")
