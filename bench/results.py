"""The results of a benchmark set, and the JSON file that stores them."""

import statistics
from pathlib import Path
from typing import Final

import msgspec

RAFTFS: Final = "raftfs"


class Machine(msgspec.Struct):
    date: str
    cpu: str
    cores: int
    memory_gib: int
    linux: str
    python: str
    fsync_ms: float
    load_average: float
    write_mb_per_s: float | None = None


class Sample(msgspec.Struct, omit_defaults=True):
    """One measurement. ``cpu_ms`` is the CPU time of all servers for one request, or for one run of a program.
    The ``busiest`` fields are the shares of single processes in it, and ``leader_loop_ms`` is that of the leader's
    event loop."""

    value: float
    p99_ms: float | None = None
    cpu_ms: float | None = None
    busiest_process_ms: float | None = None
    busiest_node_ms: float | None = None
    leader_loop_ms: float | None = None


class Row(msgspec.Struct, omit_defaults=True):
    """One workload. ``samples`` maps each column, usually a system, to one sample per round. ``ratio``: of the second
    column to the first, in a set that compares two sizes."""

    unit: str
    samples: dict[str, list[Sample]] = {}
    ratio: float | None = None

    def median(self, column: str, field: str = "value") -> float | None:
        values = [getattr(sample, field) for sample in self.samples.get(column, [])]
        return statistics.median(values) if values and None not in values else None

    def speedups(self, peers: list[str]) -> tuple[float, float, float] | None:
        """Return how many times faster raftfs is than the best peer: by the medians, and in its worst and best round.

        Return None if either side was not measured or has a zero, and for counts, which have no unit.
        """
        peers = [peer for peer in peers if peer in self.samples]
        if not peers or RAFTFS not in self.samples:
            return None
        if not self.unit or not all(one.value for name in (RAFTFS, *peers) for one in self.samples[name]):
            return None
        exponent = 1 if self.unit.endswith("/s") else -1  # for a duration, lower is better
        medians = {name: statistics.median(one.value for one in self.samples[name]) for name in (RAFTFS, *peers)}
        best = max(peers, key=lambda peer: medians[peer] ** exponent)
        pairs = zip(self.samples[RAFTFS], self.samples[best], strict=True)
        by_round = [(ours.value / theirs.value) ** exponent for ours, theirs in pairs]
        return (medians[RAFTFS] / medians[best]) ** exponent, min(by_round), max(by_round)


class Result(msgspec.Struct):
    """One set. ``peers`` are the columns that raftfs is compared with; ``versions`` are those of other programs.
    ``failures`` make the benchmark fail after it has reported the results."""

    name: str
    command: str
    machine: Machine
    rounds: int = 0
    peers: list[str] = []
    versions: dict[str, str] = {}
    retries: dict[str, int] = {}
    rows: dict[str, Row] = {}
    note: str = ""
    failures: list[str] = []

    @property
    def columns(self) -> list[str]:
        return list(dict.fromkeys(column for row in self.rows.values() for column in row.samples))


def save(result: Result, directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    (directory / f"{result.name}.json").write_bytes(msgspec.json.format(msgspec.json.encode(result), indent=1) + b"\n")


def load(directory: Path, name: str) -> Result | None:
    """Return the saved results of a set, or None if there are none."""
    path = directory / f"{name}.json"
    return msgspec.json.decode(path.read_bytes(), type=Result) if path.exists() else None
