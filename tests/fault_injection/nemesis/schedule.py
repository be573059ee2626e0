"""The fault schedule of a run. It is generated from a seed in advance, so that it can be inspected and repeated."""

import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Literal

FaultKind = Literal[
    "kill",
    "kill-all",
    "freeze",
    "freeze-majority",
    "split",
    "cut-off-leader",
    "cut-off-node",
    "one-way",
    "bridge",
    "break-connections",
    "loss",
    "slow-link",
    "delay",
    "full-disk",
    "full-disks",
    "fill-store",
    "slow-disk",
    "slow-disks",
    "clock",
    "clocks",
    "rolling-restart",
    "kill-frontend",
    "kill-worker",
    "freeze-worker",
    "transfer",
    "replace",
    "grow-and-shrink",
    "place",
]

FAULT_KINDS: Final[tuple[FaultKind, ...]] = FaultKind.__args__  # type: ignore[attr-defined]
FULL_DISK_KINDS: Final[frozenset[FaultKind]] = frozenset(("full-disk", "full-disks", "fill-store"))
SLOW_DISK_KINDS: Final[frozenset[FaultKind]] = frozenset(("slow-disk", "slow-disks"))
DEFAULT_KINDS: Final = tuple(kind for kind in FAULT_KINDS if kind not in SLOW_DISK_KINDS)
"""The disks of one run can either shrink or slow down."""

_FIRST_FAULT_AT_S: Final = 3.0
_GAP_RANGE_S: Final = (0.5, 2.5)
_OVERLAP_CHANCE: Final = 0.25

_DURATION_RANGES_S: Final[dict[FaultKind, tuple[float, float]]] = {
    "kill": (0.2, 4.0),
    "kill-all": (0.2, 2.0),
    "freeze": (1.0, 6.0),
    "freeze-majority": (1.0, 3.0),
    "split": (2.0, 7.0),
    "cut-off-leader": (3.0, 7.0),
    "cut-off-node": (2.0, 6.0),
    "one-way": (2.0, 7.0),
    "bridge": (2.0, 6.0),
    "break-connections": (0.5, 3.0),
    "loss": (2.0, 5.0),
    "slow-link": (3.0, 8.0),
    "delay": (3.0, 7.0),
    "full-disk": (2.0, 6.0),
    "full-disks": (2.0, 4.0),
    "fill-store": (2.0, 2.0),  # as long as it takes
    "slow-disk": (3.0, 9.0),
    "slow-disks": (3.0, 9.0),
    "clock": (1.0, 4.0),
    "clocks": (1.0, 4.0),
    "rolling-restart": (1.0, 1.0),  # as long as the restarts take
    "kill-frontend": (0.2, 3.0),
    "kill-worker": (0.5, 0.5),  # as long as its replacement takes
    "freeze-worker": (1.0, 4.0),
    "transfer": (0.5, 0.5),  # as long as it takes
    "replace": (1.0, 4.0),  # how long the member is rejected; replacing it takes longer
    "grow-and-shrink": (1.0, 5.0),  # how long the new member votes
    "place": (0.5, 0.5),  # as long as it takes
}

CLOCK_STEPS_S: Final = (-86_400, -3_600, -30, -2, 2, 30, 3_600, 86_400)


@dataclass(frozen=True)
class Fault:
    """A scheduled fault that starts ``at_s`` seconds into the run. ``node`` is a node's name, or "leader" for the
    leader at that time. ``seed`` determines all other choices."""

    at_s: float
    kind: FaultKind
    node: str
    duration_s: float
    seed: int

    def __str__(self) -> str:
        return f"{self.at_s:6.1f} s  {self.kind} {self.node} for {self.duration_s:.1f} s"


def generate_schedule(
    seed: int, nodes: Sequence[str], duration_s: float, kinds: Sequence[FaultKind] = DEFAULT_KINDS
) -> list[Fault]:
    """Return the faults of a run. Each kind occurs once, in random order, before any kind is repeated."""
    rng = random.Random(f"schedule/{seed}")
    faults: list[Fault] = []
    bag: list[FaultKind] = []
    at_s = _FIRST_FAULT_AT_S
    while at_s < duration_s:
        if not bag:
            bag = rng.sample(list(kinds), len(kinds))
        kind = bag.pop()
        lasts_s = min(round(rng.uniform(*_DURATION_RANGES_S[kind]), 1), duration_s - at_s)
        node = "leader" if rng.random() < 0.5 else rng.choice(list(nodes))
        faults.append(Fault(round(at_s, 1), kind, node, lasts_s, rng.randrange(2**32)))
        wait_s = lasts_s / 2 if rng.random() < _OVERLAP_CHANCE else lasts_s + rng.uniform(*_GAP_RANGE_S)
        at_s += max(0.5, wait_s)
    return faults
