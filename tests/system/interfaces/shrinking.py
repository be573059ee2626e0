"""Shortens a failing sequence, by removing steps and then faults for as long as it still fails."""

from collections.abc import Callable
from dataclasses import replace

from tests.system.interfaces.steps import Step

Attempt = Callable[[list[Step]], list[Step] | None]
"""Runs a sequence. Returns the steps that ran up to the failure, or None if it did not fail in the same way."""


def shrink(steps: list[Step], attempt: Attempt) -> list[Step]:
    if any(step.fault for step in steps):  # first, because faults make every attempt slow
        steps = attempt([replace(step, fault=None) for step in steps]) or steps
    if any(step.fault for step in steps[:-1]):
        steps = attempt([*(replace(step, fault=None) for step in steps[:-1]), steps[-1]]) or steps
    length = len(steps) - 1
    while length > 1:
        steps = _remove_runs(steps, length, attempt)
        length = min(length, len(steps)) // 2
    while len(shorter := _remove_runs(steps, 1, attempt)) < len(steps):
        steps = shorter
    return steps


def _remove_runs(steps: list[Step], length: int, attempt: Attempt) -> list[Step]:
    """Try to remove each run of ``length`` steps, but not the last step."""
    start = 0
    while start < len(steps) - 1:
        stop = min(start + length, len(steps) - 1)
        if shorter := attempt(steps[:start] + steps[stop:]):
            steps = shorter
        else:
            start = stop
    return steps
