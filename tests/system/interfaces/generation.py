"""Draws random steps that are possible in the model's state."""

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, fields
from typing import Any

from raftfs import limits
from tests.system.interfaces.adapters.s3 import PART_BYTES_MIN
from tests.system.interfaces.deployment import IMPATIENT_S
from tests.system.interfaces.episode import Episode
from tests.system.interfaces.faults import FAULT_KINDS, Fault
from tests.system.interfaces.model import DIRECTORIES, PATHS, Model
from tests.system.interfaces.operations import OPERATIONS
from tests.system.interfaces.operations.base import Operation
from tests.system.interfaces.steps import Step


def _around(*thresholds: int) -> tuple[int, ...]:
    return tuple(threshold + distance for threshold in thresholds for distance in (-1, 0, 1))


TINY_SIZES = (0, 1, 20, 100, 5000)
SMALL_SIZES = _around(limits.PACKED_BYTES_MIN, limits.INLINE_BYTES_MAX, 64 * 1024)  # the last: S3's fast path
MEDIUM_SIZES = _around(limits.PATCH_BYTES_MAX, limits.CLIENT_PLAIN_BYTES_MAX, limits.CHUNK_BYTES, PART_BYTES_MIN)
LARGE_SIZES = (*_around(limits.CLIENT_COMPARED_BYTES_MIN), limits.CLIENT_COMPARED_BYTES_MIN + limits.CHUNK_BYTES + 7)

_RANGE_LENGTHS = (None, 1, 300, 70_000, 2**21, 2**32, 2**63 - 2**26, 2**64, 10**30, -1, -300, -(2**63))
_ATTEMPTS = 30
_EPISODE_STEPS = 60
_LARGE_EPISODE_STEPS = 20
_LARGE_EPISODE_PERIOD = 6


@dataclass(frozen=True)
class Mix:
    """The operations, file sizes and faults from which steps are drawn."""

    only: Sequence[str] = ()
    """Operations, as ``Rename`` or ``Rename:webdav``. Empty means all."""
    sizes: Sequence[int] = ()
    """Empty means sizes around every threshold."""
    faults: Sequence[str] = FAULT_KINDS
    fault_rate: float = 0.03
    faulted: Sequence[str] = ()
    """The operations that faults strike. Empty means all."""

    def variants(self) -> list[tuple[str, str]]:
        """Return the pairs of an operation's name and an interface."""
        pairs = [(name, via) for name, operation in OPERATIONS.items() for via in operation.interfaces]
        return [(name, via) for name, via in pairs if not self.only or {name, f"{name}:{via}"} & set(self.only)]


class Generator:
    """Deals operations and faults like cards from a shuffled deck, so that even a short run has all of them."""

    def __init__(self, seed: int, mix: Mix) -> None:
        self._random = random.Random(seed)
        self._mix = mix
        self._deck: list[tuple[str, str]] = []
        self._fault_deck: list[str] = []
        self._episodes = 0

    def steps(self, episode: Episode) -> Iterator[Step]:
        """Yield the steps of an episode. Each must have run before the next is drawn."""
        self._episodes += 1
        # Large files are slow, so they are concentrated in a few episodes, where they meet each other.
        is_large = not self._mix.sizes and self._episodes % _LARGE_EPISODE_PERIOD == 2
        length = _LARGE_EPISODE_STEPS if is_large else _EPISODE_STEPS
        for number in range(1, length + 1):
            operation = self._deal(episode.model, is_large)
            yield Step(number, operation, self._draw_fault(operation))

    def _deal(self, model: Model, is_large: bool) -> Operation:
        """Take the first card that is possible. The others stay on top until they are."""
        for _ in range(2):
            for card in dict.fromkeys(self._deck):
                if operation := self._draw_arguments(*card, model, is_large):
                    self._deck.remove(card)
                    return operation
            cards = [card for card in self._mix.variants() for _ in range(OPERATIONS[card[0]].weight)]
            self._random.shuffle(cards)
            self._deck = [*dict.fromkeys(self._deck), *cards]
        raise ValueError("none of the selected operations is possible; add Write")

    def _draw_arguments(self, name: str, via: str, model: Model, is_large: bool) -> Operation | None:
        names = [field.name for field in fields(OPERATIONS[name]) if field.name != "via"]
        for _ in range(_ATTEMPTS):
            arguments = {argument: self._draw_argument(argument, model, is_large) for argument in names}
            operation = OPERATIONS[name](via=via, **arguments)
            if operation.is_possible(model):
                return operation
        return None

    def _draw_argument(self, name: str, model: Model, is_large: bool) -> Any:
        choice = self._random.choice
        match name:
            case "path" | "target":
                return choice(PATHS)
            case "directory":
                return choice(DIRECTORIES)
            case "size":
                return choice(self._mix.sizes or self._draw_size_class(is_large))
            case "seed":
                return self._random.randrange(10**6)
            case "position":
                return choice((0, 5, limits.CHUNK_BYTES - 1, limits.CHUNK_BYTES, self._random.randrange(10**8)))
            case "step":
                return choice(choice((model.checkpoints, model.checkpoints[:4]))).step
            case "range_length":
                return choice(_RANGE_LENGTHS)
            case "page_size":
                return choice((1, 3, 1000))
            case "flag":
                return choice((False, True))
        raise ValueError(f"no random values are defined for the field {name}")

    def _draw_size_class(self, is_large: bool) -> Sequence[int]:
        weights = (2, 1, 1, 4) if is_large else (4, 5, 2, 0)
        return self._random.choices((TINY_SIZES, SMALL_SIZES, MEDIUM_SIZES, LARGE_SIZES), weights)[0]

    def _draw_fault(self, operation: Operation) -> Fault | None:
        if not operation.allows_faults or not self._mix.faults or self._random.random() >= self._mix.fault_rate:
            return None
        if self._mix.faulted and type(operation).__name__ not in self._mix.faulted:
            return None
        if not self._fault_deck:
            self._fault_deck = self._random.sample(self._mix.faults, len(self._mix.faults))
        delay_s = self._random.choice((0, 0, 0.002, 0.005, 0.02, 0.1))
        # The outage ends during the first, second or third request that a gateway or a client makes.
        duration_s = IMPATIENT_S * self._random.choice((0.5, 1.5, 2.5))
        return Fault(self._fault_deck.pop(), delay_s, duration_s)
