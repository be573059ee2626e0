"""Directory trees of random files, for the programs that copy them."""

import hashlib
import os
import random
from collections.abc import Sequence
from pathlib import Path

from bench.workloads import KIB, MIB


def small_sizes(files: int) -> list[int]:
    draw = random.Random(1)
    return [draw.randint(100, 4 * KIB) for _ in range(files)]


def mixed_sizes(files: int) -> list[int]:
    """Return the same sizes in every run: one file in 250 has 16 MiB, one in ten up to 1 MiB, the rest up to 32 KiB."""
    draw = random.Random(1)
    large = [16 * MIB] * (files // 250)
    medium = [draw.randint(32 * KIB, MIB) for _ in range(files // 10)]
    sizes = large + medium + [draw.randint(100, 32 * KIB) for _ in range(files - len(large) - len(medium))]
    return draw.sample(sizes, files)


def create(root: Path, sizes: Sequence[int]) -> Path:
    for number, size in enumerate(sizes):
        directory = root / str(number // 50)
        directory.mkdir(parents=True, exist_ok=True)
        (directory / str(number)).write_bytes(os.urandom(size))
    return root


def create_nested(root: Path, files: int) -> Path:
    """Create a tree like one of source code: two levels of directories, five files in each, a median size of 8 KiB."""
    draw = random.Random(1)
    for number in range(files):
        directory = root / f"package{number // 50}" / f"module{number // 5}"
        directory.mkdir(parents=True, exist_ok=True)
        size = min(int(draw.lognormvariate(9, 1.4)), 500_000)
        (directory / f"file{number}.dat").write_bytes(os.urandom(size))
    return root


def digests(root: Path) -> dict[Path, bytes]:
    files = (path for path in root.rglob("*") if path.is_file())
    return {path.relative_to(root): hashlib.sha256(path.read_bytes()).digest() for path in files}
