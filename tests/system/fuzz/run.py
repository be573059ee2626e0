"""Runs one fuzz target on its corpus and on seeded mutations of it, and saves a failing input to a file."""

import hashlib
import random
import tempfile
from pathlib import Path

from tests.system.fuzz.http_targets import HTTP_TARGETS
from tests.system.fuzz.mutate import generate_inputs
from tests.system.fuzz.seeds import load_corpus
from tests.system.fuzz.targets import TARGETS, Target


class Finding(AssertionError):
    """An input that violated an oracle. It is saved at ``path``: fix the bug, and add the file to the corpus."""

    def __init__(self, target: str, seed: int, data: bytes, error: BaseException) -> None:
        self.path = Path(tempfile.gettempdir()) / f"found-{target}-{hashlib.sha256(data).hexdigest()[:12]}.bin"
        self.path.write_bytes(data)
        super().__init__(
            f"{target}, seed {seed}: {type(error).__name__}: {error}\n{data[:300]!r}\nwritten to {self.path}"
        )


def http_target_names() -> list[str]:
    return list(HTTP_TARGETS)


def fuzz_target(name: str, count: int, seed: int, target: Target | None = None) -> int:
    """Return the number of inputs tried. Raises Finding."""
    rng = random.Random(seed)
    seeds = load_corpus({"frontend": "answers", "client": "answers"}.get(name, name))
    tried = 0
    with (target or TARGETS.get(name) or HTTP_TARGETS[name])() as check:
        for data in generate_inputs(seeds, count, rng):
            try:
                check(data)
            except Exception as error:
                raise Finding(name, seed, data, error) from error
            tried += 1
    return tried
