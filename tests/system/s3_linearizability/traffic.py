"""Runs and checks episodes in the background, while a test kills servers."""

import itertools
import random
import threading
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Self

from tests.fault_injection.checkers.linearizability import Undecided
from tests.support.clusters import wait_until
from tests.support.seeds import next_seed
from tests.system.s3_linearizability.checker import find_violation
from tests.system.s3_linearizability.episode import MIXES, Episode
from tests.system.s3_linearizability.model import OK, Copy, Delete, Get, List, Put


class Traffic:
    """Takes the mixes in turn, with and without versioning."""

    def __init__(self, connections: Mapping[str, Any]) -> None:
        self._connections = connections
        self._variants = list(itertools.product(MIXES.values(), (False, True)))
        self._draw = random.Random(next_seed())
        self._episodes: list[Episode] = []
        self._stop = threading.Event()
        self._pool = ThreadPoolExecutor(1)

    def __enter__(self) -> Self:
        self._runner = self._pool.submit(self._run)
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._pool.shutdown()
        print(f"{len(self._episodes)} episodes: {dict(sorted(self.outcomes().items()))}")
        self._runner.result()

    def outcomes(self) -> Counter[str]:
        """Count the checked operations by kind and outcome, such as "Put OK" or "Copy unknown"."""
        operations = (one for episode in self._episodes for one in episode.history)
        return Counter(f"{type(one.call).__name__} {(one.result or 'unknown').split()[0]}" for one in operations)

    def wait_for_episodes(self, count: int) -> None:
        goal = len(self._episodes) + count
        self.wait_until("more episodes", lambda: len(self._episodes) >= goal)

    def wait_for_every_mix(self) -> None:
        first = len(self._episodes)
        self.wait_until("every mix, and successes on every connection", lambda: self.covers_everything(first))

    def covers_everything(self, first_episode: int = 0) -> bool:
        """Whether every mix was checked, and every connection worked: a gateway that only fails is linearizable."""
        episodes = self._episodes[first_episode:]
        if {(episode.mix, episode.is_versioned) for episode in episodes} != set(self._variants):
            return False
        operations = (one for episode in episodes for one in episode.history if one.has_result)
        successes = {(one.client, type(one.call)) for one in operations if one.result.startswith(OK)}
        return successes.issuperset(itertools.product(self._connections, (Put, Copy, Delete, Get, List)))

    def wait_until(self, what: str, is_done: Callable[[], bool]) -> None:
        """Wait for a condition, but fail as soon as an episode does."""
        wait_until(what, lambda: self._runner.done() or is_done())
        if self._runner.done():
            self._runner.result()

    def verify_again(self) -> None:
        """Check that the keys of every episode are still as it left them."""
        for episode in self._episodes:
            episode.read_everything()
            self._check(episode)

    def _run(self) -> None:
        for mix, is_versioned in itertools.cycle(self._variants):
            if self._stop.is_set():
                return
            episode = Episode(self._connections, mix, self._draw.getrandbits(64), is_versioned=is_versioned)
            episode.run()
            if self._check(episode):
                self._episodes.append(episode)

    def _check(self, episode: Episode) -> bool:
        """Fail at a violation. Return False if the search gave up, so that the episode does not count as progress."""
        try:
            violation = find_violation(episode.history, is_versioned=episode.is_versioned)
        except Undecided:
            print(f"undecided: {episode.mix}")
            return False
        assert violation is None, str(violation)
        return True
