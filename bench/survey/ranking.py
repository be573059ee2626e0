"""Orders the ways by their gaps."""

from collections.abc import Mapping
from operator import attrgetter
from typing import Final, NamedTuple

from bench.survey.meter import Cost

_CPU_S_MIN: Final = 0.02  # less than this is within the noise of the idle servers


class RankedWay(NamedTuple):
    name: str
    gap: float
    cost: Cost


def rank(costs: Mapping[tuple[str, str], Cost]) -> list[RankedWay]:
    """Return the ways, which are keyed by their jobs and names, with the worst gap first."""
    ranked = []
    for (job, way), cost in costs.items():
        best_s = min(other.cpu_s for (other_job, _), other in costs.items() if other_job == job)
        gap = max(cost.cpu_s, _CPU_S_MIN) / max(best_s, _CPU_S_MIN)
        ranked.append(RankedWay(f"{job}: `{way}`", gap, cost))
    return sorted(ranked, key=attrgetter("gap"), reverse=True)
