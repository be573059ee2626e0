"""A short run of the checker; ``python -m tests.system.exposure`` runs it for longer."""

from __future__ import annotations

from collections import Counter
from itertools import count

import pytest

from tests.support.seeds import choose_seed
from tests.system.exposure.actions import ACTIONS
from tests.system.exposure.deployment import deploy
from tests.system.exposure.search import Scope, run_episode

pytestmark = pytest.mark.cluster

_EPISODES_MAX = 100


def test_every_action_matches_the_model() -> None:
    first_seed = choose_seed()
    counts = Counter[str]()
    with deploy() as deployment:
        for seed in count(first_seed):
            result = run_episode(deployment, seed, Scope())
            assert result.difference is None, str(result)
            counts += result.counts
            missing = ACTIONS.keys() - {variant.partition(":")[0] for variant in counts}
            if not missing:
                break
            assert seed - first_seed < _EPISODES_MAX, f"these actions never had an effect: {missing}"
    print(f"{seed - first_seed + 1} episodes: {dict(counts)}")
