"""Checks that a history is linearizable: its operations can be ordered so that each takes effect at one instant between
its start and its end, and each result follows from the preceding operations.

The search is just-in-time linearization (Lowe, "Testing for linearizability", 2017, after Wing and Gong, 1993). It
processes all start and end events in time order and tracks every possible *configuration*: a state, and the set of
pending operations that have already taken effect in it. An operation must have taken effect when it ends; only then
does the search try orderings of the pending operations. Merging equal configurations makes the search fast.

Three rules keep the set of configurations small without changing the verdict:

- A pending operation takes effect immediately if it changes nothing and would return its recorded result. A result must
  therefore show whether anything changed, which rules out transactions that write a file and delete it again.
- An operation with an unknown outcome never has to take effect. Of two configurations with the same state, the one that
  used a superset of the other's unknown operations is dropped.
- Of several unknown operations with equal calls, the earliest is used first. Unknown writes count as equal if their
  values appear in no result.
"""

from collections import deque
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from tests.fault_injection.checkers import file_model
from tests.fault_injection.checkers.history import Operation

CONFIGURATIONS_MAX: Final = 300_000
"""The search gives up on a partition of a history after examining this many configurations."""

_DISPLAYED_ITEMS_MAX: Final = 12

type Step[S] = Callable[[S, Any], tuple[S, str]]


class Undecided(Exception):
    """The search gave up because too many operations are concurrent."""


@dataclass(frozen=True)
class Violation:
    """A linearizability violation: no ordering explains the result of ``operation``. ``states`` are the possible states
    when the operation ended, and ``pending`` are the other operations that were in progress."""

    operation: Operation
    states: list[str]
    pending: list[Operation]
    partition: list[Operation]

    def __str__(self) -> str:
        lines = ["no order explains this answer:", f"  {self.operation}", "possible states before it:"]
        lines += [f"  {state}" for state in self.states[:_DISPLAYED_ITEMS_MAX]]
        lines += ["under way, or of unknown outcome, then:"]
        lines += [f"  {one}" for one in self.pending[-_DISPLAYED_ITEMS_MAX:]]
        before = [one for one in self.partition if one.has_result and one.end <= self.operation.end]
        lines += ["the last to end before it:"]
        lines += [f"  {one}" for one in sorted(before, key=lambda one: one.end)[-_DISPLAYED_ITEMS_MAX:]]
        return "\n".join(lines)


@dataclass
class Verdict:
    """The result of checking a history. ``undecided`` counts the partitions on which the search gave up."""

    violations: list[Violation] = field(default_factory=list)
    parts: int = 0
    undecided: int = 0

    @property
    def linearizable(self) -> bool:
        """True if a valid ordering was found for every partition; False if any partition is undecided."""
        return not self.violations and not self.undecided


def check(history: Sequence[Operation], *, configurations_max: int = CONFIGURATIONS_MAX) -> Verdict:
    """Check a history that starts with an empty store. Each partition is checked up to its first violation."""
    verdict = Verdict()
    for part in file_model.partition_by_path(history):
        verdict.parts += 1
        try:
            merged = file_model.merge_unobserved_values(part)
            violation = search(
                merged, file_model.apply_call_to_model, file_model.EMPTY_STATE, configurations_max=configurations_max
            )
        except Undecided:
            verdict.undecided += 1
            continue
        if violation is not None:
            verdict.violations.append(violation)
    return verdict


def find_revision_violations(history: Sequence[Operation]) -> list[str]:
    """Check the revisions in all responses, across files, and return a description of each violation.

    A response must not have a lower revision than any response that arrived before its request started. A change must
    have a strictly higher revision, and no two changes may share a revision.
    """
    violations: list[str] = []
    with_revision = [one for one in history if one.has_result and one.revision is not None]
    ends = sorted(with_revision, key=lambda one: one.end)
    highest: Operation | None = None
    done = 0
    for one in sorted(with_revision, key=lambda one: one.begin):
        while ends[done].end < one.begin:
            highest = max(highest or ends[done], ends[done], key=_operation_revision)
            done += 1
        if highest is not None and _operation_revision(one) < _operation_revision(highest) + one.is_acknowledged_change:
            violations.append(f"the revision does not grow from\n  {highest}\nto the later\n  {one}")
    changes: dict[int, Operation] = {}
    for one in with_revision:
        if one.is_acknowledged_change and (other := changes.setdefault(_operation_revision(one), one)) is not one:
            violations.append(f"two changes with one revision:\n  {other}\n  {one}")
    return violations


def _operation_revision(operation: Operation) -> int:
    assert operation.revision is not None
    return operation.revision


def search[S: Hashable](
    history: Sequence[Operation], step: Step[S], initial: S, *, configurations_max: int = CONFIGURATIONS_MAX
) -> Violation | None:
    """Check a history against the model ``step``. Return None if it is linearizable. May raise ``Undecided``."""
    run = _LinearizationSearch(history, step, initial, configurations_max)
    for is_end, operation in _sorted_start_and_end_events(history):
        if not is_end:
            run.start_operation(operation)
        elif not run.try_end_operation(operation):
            return run.build_violation(operation)
    return None


def _sorted_start_and_end_events(history: Sequence[Operation]) -> list[tuple[bool, Operation]]:
    """Return all start and end events in time order. Operations that meet at one instant count as concurrent."""
    ends = [(one.end, True, number) for number, one in enumerate(history) if one.has_result]
    begins = [(one.begin, False, number) for number, one in enumerate(history)]
    return [(is_end, history[number]) for _, is_end, number in sorted([*begins, *ends])]


class _LinearizationSearch[S: Hashable]:
    """The search state: all possible configurations at one moment.

    A configuration is a model state and two bit masks of the pending operations that have taken effect: one for
    operations with a known result, and one for operations with an unknown outcome.
    """

    def __init__(self, history: Sequence[Operation], step: Step[S], initial: S, configurations_max: int) -> None:
        self._history, self._step = history, step
        self._steps_left = configurations_max
        self._pending: dict[int, Operation] = {}
        self._bit_by_operation: dict[int, int] = {}
        self._free_bits: list[int] = []
        self._configurations = _ConfigurationSet[S]()
        self._configurations.add(initial, 0, 0)

    def start_operation(self, operation: Operation) -> None:
        bit = self._free_bits.pop() if self._free_bits else 1 << len(self._pending)
        self._pending[bit] = operation
        self._bit_by_operation[id(operation)] = bit

    def try_end_operation(self, operation: Operation) -> bool:
        """Keep the configurations in which ``operation`` has taken effect. Return False if there are none."""
        bit = self._bit_by_operation[id(operation)]
        ended, seen = _ConfigurationSet[S](), _ConfigurationSet[S]()
        work = deque(self._apply_read_only_operations(*one) for one in self._configurations)
        while work:
            state, known, unknown = work.popleft()  # fewest unknown operations first: these subsume others
            if known & bit:
                ended.add(state, known & ~bit, unknown)
                continue
            if not seen.add(state, known, unknown):
                continue
            self._steps_left -= 1
            if self._steps_left < 0:
                raise Undecided
            work.extend(self._successor_configurations(state, known, unknown))
        if not ended:
            return False
        self._configurations = ended
        del self._pending[bit], self._bit_by_operation[id(operation)]
        self._free_bits.append(bit)
        return True

    def _successor_configurations(self, state: S, known: int, unknown: int) -> list[tuple[S, int, int]]:
        """Return all configurations that result from applying one more state-changing operation."""
        found = []
        tried = set()
        for bit, operation in self._pending.items():
            if (known | unknown) & bit or (operation.result is None and operation.call in tried):
                continue
            if operation.result is None:
                tried.add(operation.call)
            after, result = self._step(state, operation.call)
            if after == state:
                continue
            if operation.result is None:
                found.append(self._apply_read_only_operations(after, known, unknown | bit))
            elif result == operation.result:
                found.append(self._apply_read_only_operations(after, known | bit, unknown))
        return found

    def _apply_read_only_operations(self, state: S, known: int, unknown: int) -> tuple[S, int, int]:
        """Apply every pending operation that changes nothing and would return its recorded result."""
        for bit, operation in self._pending.items():
            if operation.result is not None and not known & bit:
                after, result = self._step(state, operation.call)
                if after == state and result == operation.result:
                    known |= bit
        return state, known, unknown

    def build_violation(self, operation: Operation) -> Violation:
        states = sorted({_format_model_state(state) for state, _, _ in self._configurations})
        others = [one for one in self._pending.values() if one is not operation]
        return Violation(operation, states, others, list(self._history))


def _format_model_state(state: object) -> str:
    if isinstance(state, frozenset):
        return " ".join(f"{path}={value}" for path, value in sorted(state)) or "no file"
    return str(state)


class _ConfigurationSet[S: Hashable]:
    """A set of search configurations that drops any that only adds unknown-outcome operations to another one."""

    def __init__(self) -> None:
        self._minimal_masks: dict[tuple[S, int], list[int]] = {}

    def add(self, state: S, known: int, unknown: int) -> bool:
        """Add a configuration. Return False if an existing configuration subsumes it."""
        masks = self._minimal_masks.setdefault((state, known), [])
        if any(used & unknown == used for used in masks):
            return False
        masks[:] = [used for used in masks if unknown & used != unknown]
        masks.append(unknown)
        return True

    def __iter__(self) -> Any:
        return ((state, known, unknown) for (state, known), sets in self._minimal_masks.items() for unknown in sets)

    def __bool__(self) -> bool:
        return bool(self._minimal_masks)
