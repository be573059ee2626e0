"""Checks a history of S3 calls against the model of a bucket, with the search that the nemesis uses."""

from collections.abc import Iterable
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from tests.fault_injection.checkers.history import Operation
from tests.fault_injection.checkers.linearizability import Violation, search
from tests.system.s3_linearizability import model

_CONFIGURATIONS_MAX = 20_000  # a few seconds


class _ObservedCall(NamedTuple):
    """The search expects one result for a call, but S3 may allow several, so a step needs the observed one."""

    call: model.Call
    result: str | None

    def __str__(self) -> str:
        return str(self.call)


def find_violation(history: Iterable[Operation], *, is_versioned: bool) -> Violation | None:
    """Check a history that starts without objects. Raises Undecided if too many calls overlap."""
    observed = [replace(one, call=_ObservedCall(one.call, one.result)) for one in history]
    needs_order = any(isinstance(one.call.call, model.DeleteVersion) for one in observed)
    step = partial(_step, needs_order=needs_order)
    return search(observed, step, model.Bucket(is_versioned), configurations_max=_CONFIGURATIONS_MAX)


def _step(bucket: model.Bucket, observed: _ObservedCall, *, needs_order: bool) -> tuple[model.Bucket, str]:
    after, allowed = model.apply(bucket, observed.call)
    if after is not bucket and not needs_order:  # or each pair of concurrent writes would double the states for good
        after = after.without_order_of_old_versions()
    return after, observed.result if observed.result in allowed else "(another result)"
