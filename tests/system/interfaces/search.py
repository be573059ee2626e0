"""Runs episodes until one fails, and shrinks that one."""

import json
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from tests.system.interfaces.deployment import Deployment, deploy
from tests.system.interfaces.episode import Episode
from tests.system.interfaces.generation import Generator, Mix
from tests.system.interfaces.outcomes import Difference
from tests.system.interfaces.shortage import ShortageEpisode
from tests.system.interfaces.shrinking import shrink
from tests.system.interfaces.steps import Step

LOCAL_READS = "local reads seen"
CACHE_USES = "disk cache uses seen"
"""Keys of ``Report.counts``, which prove that a run has exercised these paths."""

SHRINK_S = 300.0
_EPISODES_PER_DEPLOYMENT = 30  # the history keeps every version, so a new cluster bounds the disk space


@dataclass(frozen=True)
class Failure:
    difference: Difference
    steps: list[Step]

    def __str__(self) -> str:
        lines = [*map(str, self.steps), str(self.difference)]
        if self.difference.__cause__ is not None:
            lines.append("".join(traceback.format_exception(self.difference.__cause__)))
        return "\n".join(lines)

    def save(self, file: Path) -> None:
        steps = [step.to_json() for step in self.steps]
        file.write_text(json.dumps({"kind": self.difference.kind, "steps": steps}, indent=1))


@dataclass
class Report:
    episodes: int = 0
    steps: int = 0
    counts: Counter[str] = field(default_factory=Counter)
    failure: Failure | None = None

    def including(self, episode: Episode) -> Report:
        return Report(self.episodes + 1, self.steps + len(episode.steps), self.counts + episode.counts)


def search(
    seed: int, mix: Mix, is_done: Callable[[Report], bool], shrink_s: float = SHRINK_S, *, nearly_full: bool = False
) -> Report:
    generator = Generator(seed, mix)
    report = Report()

    def steps_until_done(deployment: Deployment, episode: Episode) -> Iterator[Step]:
        for step in generator.steps(episode):
            yield step
            if LOCAL_READS not in report.counts + episode.counts and deployment.has_local_reads():
                episode.counts[LOCAL_READS] = 1
            if deployment.cache is not None and deployment.cache.uses:
                episode.counts[CACHE_USES] += deployment.cache.uses
                deployment.cache.uses = 0
            if is_done(report.including(episode)):
                return

    while True:
        with deploy(nearly_full=nearly_full) as deployment:
            for _ in range(_EPISODES_PER_DEPLOYMENT):
                episode = _create_episode(deployment)
                difference = episode.run(steps_until_done(deployment, episode))
                report = report.including(episode)
                if difference is not None:
                    print(f"episode {report.episodes}, step {len(episode.steps)}: {difference}", flush=True)
                    report.failure = _shrink(deployment, Failure(difference, episode.steps), shrink_s)
                    return report
                if is_done(report):
                    return report
        print(f"{report.episodes} episodes, {report.steps} steps", flush=True)


def replay(file: Path, *, nearly_full: bool = False) -> Failure | None:
    steps = [Step.from_json(step) for step in json.loads(file.read_text())["steps"]]
    with deploy(nearly_full=nearly_full) as deployment:
        return _run(deployment, steps)


def _create_episode(deployment: Deployment) -> Episode:
    return ShortageEpisode(deployment) if deployment.is_nearly_full else Episode(deployment)


def _run(deployment: Deployment, steps: list[Step]) -> Failure | None:
    episode = _create_episode(deployment)
    difference = episode.run(steps)
    return None if difference is None else Failure(difference, episode.steps)


def _shrink(deployment: Deployment, failure: Failure, shrink_s: float) -> Failure:
    deadline = time.monotonic() + shrink_s
    shortest = failure

    def attempt(steps: list[Step]) -> list[Step] | None:
        nonlocal shortest
        if time.monotonic() >= deadline:
            return None
        found = _run(deployment, steps)
        if found is None or found.difference.kind != failure.difference.kind:
            return None
        shortest = found
        return found.steps

    shrink(failure.steps, attempt)
    return shortest
