"""The faults that can strike a command."""

import random
from dataclasses import dataclass
from enum import Enum


class FaultKind(Enum):
    KILL = "SIGKILL"
    INTERRUPT = "SIGINT"
    POWER_CUT = "power cut"
    LATE_POWER_CUT = "power cut after the command"
    FULL_DISK = "full disk"
    QUOTA = "quota"  # set before the command starts


@dataclass(frozen=True)
class Fault:
    kind: FaultKind
    operation: int | None  # it strikes before the command's n-th operation on a file; None if not during the command
    delay_s: float  # or this much later
    free_bytes: int  # what a full disk or a quota leaves
    seed: int  # decides what survives a power cut

    @classmethod
    def choose(cls, kind: FaultKind, rng: random.Random, operations: int) -> Fault:
        has_point = kind not in (FaultKind.LATE_POWER_CUT, FaultKind.QUOTA)
        return cls(
            kind,
            operation=rng.randint(1, operations) if has_point else None,
            delay_s=rng.choice([0, 0, rng.randint(1, 30) / 1000]),
            free_bytes=rng.choice([0, rng.randrange(50_000), rng.randrange(500_000)]),
            seed=rng.getrandbits(32),
        )
