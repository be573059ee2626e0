"""A short run of the checker; ``python -m tests.system.exposure`` runs it for longer."""

from collections import Counter

import pytest

from tests.support.seeds import choose_seed
from tests.system.exposure.actions import ACTIONS
from tests.system.exposure.deployment import deploy
from tests.system.exposure.search import Scope, run_episode

pytestmark = pytest.mark.cluster

_EPISODES_MAX = 50
_ALWAYS = ("Upload:put", "CreateShare", "CreateBucket:new")
_PREREQUISITES = {
    "ChangeUser": "CreateUser ChangeUser:disable",
    "CreateUser": "ChangeUser:delete",
    "DeleteLatestVersion": "EnableVersioning",
    "Deny": "PutPolicy",
    "EraseFromStandby": "StartStandby:everything",
    "Import": "DeleteBucket:rm",
    "MoveBack": "Move",
    "RestoreBucket": "CreateBackup DeleteBucket:rm",
    "RestoreCluster": "CreateBackup",
    "RestoreFromTrash": "Delete DeleteBucket:rm",
    "RevokeToken": "CreateToken:new",
    "ShareAsToken": "CreateToken:new",
    "Undo": "Write:write",
    "UpdateStandby": "StartStandby",
    "Write": "DeleteBucket:rm",
    "WriteBackPolicy": "PutPolicy",
}


def action_of(variant: str) -> str:
    return variant.partition(":")[0]


def scope_for(missing: set[str]) -> Scope:
    needed = {name for variant in missing for name in _PREREQUISITES.get(action_of(variant), "").split()}
    return Scope(sorted({*missing, *needed, *_ALWAYS}), prefers_untried=True)


def test_one_episode_matches_the_model() -> None:
    with deploy() as deployment:
        result = run_episode(deployment, choose_seed(), Scope(sorted(ACTIONS), prefers_untried=True))
    assert result.difference is None, str(result)
    assert result.counts.total() >= 20


def test_every_action_matches_the_model() -> None:
    """Later episodes concentrate on the actions and variants that have had no effect yet."""
    first_seed = choose_seed()
    counts = Counter[str]()
    possible = set[str]()
    missing = set(ACTIONS)
    with deploy() as deployment:
        for seed in range(first_seed, first_seed + _EPISODES_MAX):
            result = run_episode(deployment, seed, scope_for(missing), goals=missing)
            assert result.difference is None, str(result)
            counts += result.counts
            possible |= result.possible
            missing = (possible - counts.keys()) | (ACTIONS.keys() - set(map(action_of, counts)))
            print(f"after seed {seed}, {counts.total()} steps have had an effect, but not {sorted(missing)}")
            if not missing:
                break
    assert missing == set()
