"""Metric counters as plain numbers. prometheus_client's counters take a lock for each update, and need a directory of
files to add up several processes."""

from collections.abc import Iterable
from typing import Protocol

from raftfs.common.workers import Worker
from raftfs.common.workers.counters import ROW_LENGTH


class Row(Protocol):
    """ROW_LENGTH counters."""

    def __getitem__(self, position: int, /) -> float: ...

    def __setitem__(self, position: int, value: float, /) -> None: ...


class CounterTable:
    """Rows of counters, each identified by a name and label values without tabs. Those of a ``worker`` are in shared
    memory."""

    def __init__(self, worker: Worker | None) -> None:
        self._worker = worker
        self._rows: dict[str, Row] = {}
        self._recorded: dict[tuple[str, ...], float] = {}

    def row(self, name: str, *labels: str) -> Row:
        """Return this process's row, for updating in place."""
        key = "\t".join((name, *labels))
        if key not in self._rows:
            if self._worker is None:
                self._rows[key] = [0.0] * ROW_LENGTH
            else:
                self._rows[key] = self._worker.group.counters[self._worker.number].row(key)
        return self._rows[key]

    def record_process_total(self, total: float, name: str, *labels: str) -> None:
        """Add to a row's first counter how much ``total``, which starts at 0 in each process, has grown."""
        self.row(name, *labels)[0] += total - self._recorded.get((name, *labels), 0.0)
        self._recorded[name, *labels] = total

    def totals(self, name: str) -> dict[tuple[str, ...], list[float]]:
        """Return the rows with this name by their labels, added up over all workers."""
        totals: dict[tuple[str, ...], list[float]] = {}
        for key, row in self._all_rows():
            row_name, *labels = key.split("\t")
            if row_name == name:
                total = totals.setdefault(tuple(labels), [0.0] * ROW_LENGTH)
                for position in range(ROW_LENGTH):
                    total[position] += row[position]
        return totals

    def _all_rows(self) -> Iterable[tuple[str, Row]]:
        if self._worker is None:
            return list(self._rows.items())
        return [item for counters in self._worker.group.counters for item in counters.items()]
