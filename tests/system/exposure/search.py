"""Runs random episodes, and compares the cluster with the model after each step."""

import random
import shlex
from collections import Counter
from collections.abc import Callable, Iterator, Sequence, Set
from dataclasses import dataclass, field

from tests.system.exposure import anonymous, displays, readers
from tests.system.exposure.actions import ACTIONS
from tests.system.exposure.actions.acls import PUBLIC, CreateBucket, Upload
from tests.system.exposure.actions.base import Action, NoEffect
from tests.system.exposure.actions.credentials import CreateToken, CreateUser
from tests.system.exposure.deployment import Deployment
from tests.system.exposure.differences import Difference
from tests.system.exposure.episode import Episode

COMPARISONS: dict[str, Callable[[Episode], None]] = {
    "access": anonymous.compare_access,
    "archives": anonymous.compare_archives,
    "tokens": readers.compare_tokens,
    "past": readers.compare_past,
    "settings": anonymous.compare_settings,
    "acls": displays.compare_acls,
    "policies": displays.compare_policies,
    "find": displays.compare_find,
    "stat": displays.compare_stat,
    "bucket-show": displays.compare_bucket_show,
}
STEPS_PER_EPISODE = 40
_SHARE_OF_ACTIONS = 0.6
"""Each episode leaves some actions out, so that the others meet more often."""
type _Candidates = dict[type[Action], list[Action]]


@dataclass(frozen=True)
class Scope:
    """``actions`` are names, or variants such as ``Move:bucket``. The default is all of them.

    ``prefers_untried``: try each possible variant before any is repeated, which covers them in fewer steps.
    """

    actions: Sequence[str] = ()
    comparisons: Sequence[str] = tuple(COMPARISONS)
    prefers_untried: bool = False


@dataclass
class Result:
    """The seed and the scope of an episode determine its steps, whichever episodes have run before."""

    seed: int
    scope: Scope
    steps: list[Action] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    """The steps that had an effect, by variant."""
    possible: set[str] = field(default_factory=set)
    """The variants that could have been chosen."""
    difference: Difference | None = None

    def __str__(self) -> str:
        lines = [f"{number:3} {step}" for number, step in enumerate(self.steps, 1)]
        command = ["python", "-m", "tests.system.exposure", "--seed", str(self.seed)]
        if self.scope.prefers_untried:
            command.append("--prefer-untried")
        if self.scope.actions:
            command += ["--only", *self.scope.actions]
        return "\n".join([shlex.join(command), *lines, str(self.difference or "no difference")])


def _first_steps(episode: Episode) -> Iterator[Action]:
    left, right = episode.names
    yield CreateBucket(left, None, "new")
    yield Upload(f"{left}/x", None)
    yield Upload(f"{left}/d/x", PUBLIC)
    yield CreateBucket(right, None, "new")
    yield Upload(f"{right}/e/x", None)
    yield CreateToken(episode.token_names[0], left, "new")
    yield CreateUser(right)


def _without_variants(possible: _Candidates, variants: set[str]) -> _Candidates:
    left = {action: [one for one in steps if one.variant not in variants] for action, steps in possible.items()}
    return {action: steps for action, steps in left.items() if steps}


def _random_steps(episode: Episode, result: Result) -> Iterator[Action]:
    """Choose an action by its weight, then one of its variants, and then its arguments."""
    chance = random.Random(result.seed)
    selected = result.scope.actions or [name for name in ACTIONS if chance.random() < _SHARE_OF_ACTIONS]
    actions = [action for name, action in ACTIONS.items() if any(one.partition(":")[0] == name for one in selected)]
    tried = set[str]()
    for _ in range(STEPS_PER_EPISODE):
        possible: _Candidates = {}
        for action in actions:
            steps = [one for one in action.candidates(episode) if {action.__name__, one.variant} & set(selected)]
            if steps:
                possible[action] = steps
                result.possible.update(step.variant for step in steps)
        if not possible:
            return
        if result.scope.prefers_untried:
            possible = _without_variants(possible, tried) or possible
        (action,) = chance.choices(list(possible), [one.weight for one in possible])
        variant = chance.choice(sorted({step.variant for step in possible[action]}))
        tried.add(variant)
        yield chance.choice([step for step in possible[action] if step.variant == variant])


def run_episode(deployment: Deployment, seed: int, scope: Scope, goals: Set[str] = frozenset()) -> Result:
    """Stop at the first difference, after which the model no longer describes the cluster. Also stop once all variants
    in ``goals`` have had an effect, if there are any."""
    episode = Episode(deployment, seed)
    result = Result(seed, scope)
    try:
        for step in _first_steps(episode):
            result.steps.append(step)
            step.apply(episode)
            episode.finish_step()
        for step in _random_steps(episode, result):
            result.steps.append(step)
            try:
                step.apply(episode)
                result.counts[step.variant] += 1
            except NoEffect:
                pass
            episode.finish_step()
            for name in scope.comparisons:
                COMPARISONS[name](episode)
            if goals and goals <= result.counts.keys():
                break
    except Difference as difference:
        result.difference = difference
    except Exception as error:
        error.add_note(str(result))
        raise
    episode.clean_up()
    return result
