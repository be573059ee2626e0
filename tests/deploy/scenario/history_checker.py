"""Checks the history that the deploy test's clients recorded for lost writes, stale reads and wrong responses."""

from collections.abc import Sequence

from tests.fault_injection.checkers.linearizability import check, find_revision_violations
from tests.fault_injection.nemesis.operations import ClientResults

_SHOWN_MAX = 5


def find_violations(notes: ClientResults, operations_min: int) -> list[str]:
    """Return the violations; empty if every guarantee held and there were enough operations to tell. The history must
    end with a read of every file, which is what reveals an acknowledged write that was lost."""
    verdict = check(notes.history)
    found: list[str] = [*notes.anomalies[:_SHOWN_MAX], *map(str, verdict.violations[:_SHOWN_MAX])]
    found += find_revision_violations(notes.history)[:_SHOWN_MAX]
    if verdict.undecided:
        found.append(f"{verdict.undecided} of {verdict.parts} parts of the history were too large to be judged")
    if notes.outcomes["ok"] < operations_min:
        found.append(f"only {notes.outcomes['ok']} operations were answered: that is too little to judge by")
    return found


def format_table(rows: Sequence[Sequence[str]]) -> str:
    """Format rows as columns: the first column is left-aligned, the others are right-aligned."""
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    lines = []
    for first, *others in rows:
        cells = [first.ljust(widths[0]), *(cell.rjust(width) for cell, width in zip(others, widths[1:], strict=True))]
        lines.append("  ".join(cells).rstrip())
    return "\n".join(lines)
