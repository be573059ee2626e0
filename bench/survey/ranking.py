"""Orders the ways by their gaps."""

from collections.abc import Mapping
from operator import attrgetter
from typing import Final, NamedTuple

from bench.survey.meter import Cost

_CPU_S_MIN: Final = 0.02  # less than this is within the noise of the idle servers
_EXACT_COMMAND_S_MIN: Final = 1.0


class RankedWay(NamedTuple):
    name: str
    gap: float
    cost: Cost


def rank(costs: Mapping[tuple[str, str], Cost]) -> list[RankedWay]:
    """Return the ways, which are keyed by their jobs and names, with the worst gap first."""
    ranked = []
    for (job, way), cost in costs.items():
        best_s = _best_cpu_s({name: other for (other_job, name), other in costs.items() if other_job == job})
        gap = max(cost.cpu_s, _CPU_S_MIN) / max(best_s, _CPU_S_MIN)
        ranked.append(RankedWay(f"{job}: `{way}`", gap, cost))
    return sorted(ranked, key=attrgetter("gap"), reverse=True)


def _best_cpu_s(costs: Mapping[str, Cost]) -> float:
    """A cheap command counts only if the job has no other way, because the start-up that is deducted varies."""
    others = [cost for way, cost in costs.items() if not way.startswith("raftfs ") or cost.cpu_s > _EXACT_COMMAND_S_MIN]
    return min(cost.cpu_s for cost in others or costs.values())
