"""The seed of a randomized test."""

from __future__ import annotations

import os
import secrets


def choose_seed() -> int:
    """Return and print ``RAFTFS_TEST_SEED``: 1 by default, so that CI is repeatable, or a random seed if it is 0."""
    seed = int(os.environ.get("RAFTFS_TEST_SEED", "1")) or secrets.randbits(32)
    print(f"RAFTFS_TEST_SEED={seed}")
    return seed
