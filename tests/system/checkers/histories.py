"""Generators of histories that are linearizable by construction, and of variants with planted violations."""

import math
import random
from collections.abc import Iterator, Sequence

import msgspec

from tests.fault_injection.checkers import file_model
from tests.fault_injection.checkers import history as h

_MAY_HAVE_UNKNOWN_OUTCOME = h.Write | h.Delete | h.Swap | h.Rename | h.Transaction


def generate_linearizable(
    seed: int, *, operations: int, directory: str = "/d", registers: bool = False
) -> list[h.Operation]:
    """Generate a sequential run, and widen each call's interval around its linearization point so that calls overlap.
    Some outcomes are unknown, and some of those calls never take effect."""
    rng = random.Random(seed)
    state, history = file_model.EMPTY_STATE, []
    for number in range(operations):
        call = _random_call(rng, number, directory, state, registers)
        moment = float(number)
        begin, end = moment - rng.expovariate(0.7), moment + rng.expovariate(0.7)
        if isinstance(call, _MAY_HAVE_UNKNOWN_OUTCOME) and rng.random() < 0.03:
            if rng.random() < 0.5:
                state = file_model.apply_call_to_model(state, call)[0]
            history.append(h.Operation(call, None, begin, h.NEVER, "lost"))
            continue
        state, result = file_model.apply_call_to_model(state, call)
        history.append(h.Operation(call, result, begin, end, f"c{number % 7}"))
    return history


def _random_call(
    rng: random.Random, number: int, directory: str, state: file_model.ModelState, registers: bool
) -> h.Call:
    path, other = (f"{directory}/{name}" for name in rng.choices("abc", k=2))
    value = f"v{number}"
    current = dict(state).get(path, "v-none")
    choices: list[h.Call] = [
        h.Read(path),
        h.Read(path),
        h.Write(path, value),
        h.Create(path, value),
        h.Swap(path, rng.choice([current, "v-other"]), value),
        h.Delete(path),
    ]
    if not registers:
        choices += [
            h.Names(directory),
            h.Rename(path, other, replace=rng.random() < 0.5),
            h.Transaction(((path, rng.choice([current, None])),), (h.Write(other, value), h.Delete(path))),
            h.Transaction(
                (), (h.Swap(path, rng.choice([current, "v-other"]), value), h.Rename(path, other, replace=True))
            ),
        ]
    return rng.choice(choices)


def with_tail(history: Sequence[h.Operation], *tail: tuple[h.Call, str]) -> list[h.Operation]:
    """Append sequential calls that start after all other operations have ended."""
    now = max((one.end for one in history if one.has_result), default=0.0) + 1
    return [
        *history,
        *(h.Operation(call, result, now + n, now + n + 0.5, "tail") for n, (call, result) in enumerate(tail)),
    ]


def with_stale_read(history: Sequence[h.Operation], seed: int) -> list[h.Operation] | None:
    """Make one read return a value that was certainly overwritten before the read started. Return None if no read
    qualifies. Only valid for histories without renames, in which an overwritten value cannot return."""
    found = list(_stale_read_candidates(history))
    if not found:
        return None
    number, value = random.Random(seed).choice(found)
    return [msgspec.structs.replace(one, result=value) if n == number else one for n, one in enumerate(history)]


def _stale_read_candidates(history: Sequence[h.Operation]) -> Iterator[tuple[int, str]]:
    writes = [one for one in history if isinstance(one.call, h.Write) and one.has_result]
    for number, read in enumerate(history):
        if not isinstance(read.call, h.Read) or not read.has_result:
            continue
        for old in writes:
            for new in writes:
                same = old.call.path == new.call.path == read.call.path
                if same and old.end < new.begin and new.end < read.begin:
                    yield number, old.call.value


def is_linearizable_brute_force(history: Sequence[h.Operation]) -> bool:
    """Check linearizability by trying every order, which is only feasible for a few operations."""

    def can_linearize(state: file_model.ModelState, remaining: tuple[h.Operation, ...]) -> bool:
        if not any(one.has_result for one in remaining):
            return True
        first_end = min(one.end for one in remaining)
        for number, one in enumerate(remaining):
            if one.begin > first_end:
                continue
            after, result = file_model.apply_call_to_model(state, one.call)
            if one.result in (None, result) and can_linearize(after, remaining[:number] + remaining[number + 1 :]):
                return True
        # An operation with an unknown outcome may also never take effect.
        return any(
            not one.has_result and can_linearize(state, remaining[:number] + remaining[number + 1 :])
            for number, one in enumerate(remaining)
        )

    return can_linearize(file_model.EMPTY_STATE, tuple(history))


def generate_scrambled(seed: int, *, operations: int) -> list[h.Operation]:
    """Generate a short history in which some results are replaced at random, so it may or may not be linearizable."""
    rng = random.Random(seed)
    history = generate_linearizable(seed, operations=operations, directory="/d")
    results = [one.result for one in history if one.result is not None]
    for number, one in enumerate(history):
        if one.has_result and rng.random() < 0.25:
            history[number] = msgspec.structs.replace(one, result=rng.choice(results))
        elif one.has_result and rng.random() < 0.15:
            history[number] = msgspec.structs.replace(one, result=None, end=math.inf)
    return history
