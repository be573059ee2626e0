"""Runs one fuzz target on its corpus and on seeded mutations of it, and saves a failing input to a file."""

from __future__ import annotations

import hashlib
import random
import tempfile
from pathlib import Path

from tests.system.fuzz.http_targets import WEB
from tests.system.fuzz.mutate import inputs
from tests.system.fuzz.seeds import corpus
from tests.system.fuzz.targets import TARGETS, Target


class Finding(AssertionError):
    """An input that violated an oracle. It is saved at ``path``: fix the bug, and add the file to the corpus."""

    def __init__(self, target: str, seed: int, data: bytes, error: BaseException) -> None:
        self.path = Path(tempfile.gettempdir()) / f"found-{target}-{hashlib.sha256(data).hexdigest()[:12]}.bin"
        self.path.write_bytes(data)
        super().__init__(
            f"{target}, seed {seed}: {type(error).__name__}: {error}\n{data[:300]!r}\nwritten to {self.path}"
        )


def http_names() -> list[str]:
    return list(WEB)


def fuzz_one(name: str, number: int, seed: int, target: Target | None = None) -> int:
    """Return the number of inputs tried. Raises Finding."""
    dice = random.Random(seed)
    seeds = corpus({"frontend": "answers", "client": "answers"}.get(name, name))
    tried = 0
    with (target or TARGETS.get(name) or WEB[name])() as check:
        for data in inputs(seeds, number, dice):
            try:
                check(data)
            except Exception as error:
                raise Finding(name, seed, data, error) from error
            tried += 1
    return tried
