"""The seed of a randomized test."""

import os
import random
import secrets
from collections import Counter

_calls_by_test: Counter[str] = Counter()


def choose_seed() -> int:
    """Return and print ``RAFTFS_TEST_SEED``: 1 by default, so that CI is repeatable, or a random seed if it is 0."""
    seed = int(os.environ.get("RAFTFS_TEST_SEED", "1")) or secrets.randbits(32)
    print(f"RAFTFS_TEST_SEED={seed}")
    return seed


def next_seed() -> int:
    """Return another seed at each call, derived from ``choose_seed``.

    Two runs of writers with the same seed would write the same bytes to the same paths, which would hide a lost write.
    """
    test = os.environ["PYTEST_CURRENT_TEST"]
    _calls_by_test[test] += 1
    return random.Random(f"{choose_seed()} {_calls_by_test[test]}").getrandbits(32)
