"""The sequential specification of a file store, for the linearizability checker.

A state is a frozenset of (path, value) pairs, one for each existing file. All directories exist.
"""

from collections.abc import Iterable, Sequence

import msgspec

from tests.fault_injection.checkers import history as h

ModelState = frozenset[tuple[str, str]]

EMPTY_STATE: ModelState = frozenset()
_UNOBSERVED_VALUE = "(unseen)"


def apply_call_to_model(state: ModelState, call: h.Call) -> tuple[ModelState, str]:
    """Return the state after a call, and the call's result (one of the constants in ``history``)."""
    match call:
        case h.Read(path):
            return state, _file_value_at_path(state, path) or h.MISSING
        case h.Names(path):
            return state, h.format_listing(item for item in state if parent_directory(item[0]) == path)
        case h.Write(path, value):
            before = _file_value_at_path(state, path)
            return _state_with_file_value(state, path, before, value), h.CREATED if before is None else h.REPLACED
        case h.Create(path, value):
            if _file_value_at_path(state, path) is not None:
                return state, h.EXISTS
            return _state_with_file_value(state, path, None, value), h.CREATED
        case h.Swap(path, expected, value):
            before = _file_value_at_path(state, path)
            if before != expected:
                return state, h.MISMATCH
            return _state_with_file_value(state, path, before, value), h.REPLACED
        case h.Delete(path):
            before = _file_value_at_path(state, path)
            return (state, h.MISSING) if before is None else (state - {(path, before)}, h.DELETED)
        case h.Rename():
            return _apply_rename(state, call)
        case h.Transaction():
            return _apply_transaction(state, call)


def _file_value_at_path(state: ModelState, path: str) -> str | None:
    for item in state:
        if item[0] == path:
            return item[1]
    return None


def _state_with_file_value(state: ModelState, path: str, before: str | None, value: str) -> ModelState:
    return (state if before is None else state - {(path, before)}) | {(path, value)}


def _apply_rename(state: ModelState, call: h.Rename) -> tuple[ModelState, str]:
    moved, replaced = _file_value_at_path(state, call.source), _file_value_at_path(state, call.target)
    if moved is None:
        return state, h.MISSING
    if call.source == call.target:
        return state, h.MOVED
    if replaced is not None and not call.replace:
        return state, h.EXISTS
    return _state_with_file_value(state, call.target, replaced, moved) - {(call.source, moved)}, h.MOVED


def _apply_transaction(state: ModelState, call: h.Transaction) -> tuple[ModelState, str]:
    after = state
    if any(_file_value_at_path(state, path) != value for path, value in call.when):
        return state, h.MISMATCH
    for change in call.then:
        after, result = apply_call_to_model(after, change)
        if result.startswith("-"):
            return state, h.MISMATCH
    return after, h.DONE


def parent_directory(path: str) -> str:
    return path.rpartition("/")[0] or "/"


def merge_unobserved_values(history: Sequence[h.Operation]) -> list[h.Operation]:
    """Return a copy of the history in which all unobserved writes have the same value, which speeds up the check. A
    write is unobserved if its outcome is unknown and its value appears in no result and no other call."""
    seen = {word.rpartition("=")[2] for one in history if one.result is not None for word in one.result.split(" ")}
    for one in history:
        seen.update(_values_in_conditions(one.call))
    return [
        msgspec.structs.replace(one, call=msgspec.structs.replace(one.call, value=_UNOBSERVED_VALUE))
        if isinstance(one.call, h.Write | h.Create | h.Swap) and not one.has_result and one.call.value not in seen
        else one
        for one in history
    ]


def _values_in_conditions(call: h.Call) -> Iterable[str]:
    match call:
        case h.Swap(_, expected):
            yield expected
        case h.Transaction(when, then):
            yield from (value for _, value in when if value is not None)
            for change in then:
                yield from _values_in_conditions(change)


def partition_by_path(history: Sequence[h.Operation]) -> list[list[h.Operation]]:
    """Split a history into partitions that share no path. The history is linearizable if every partition is.

    A rename or transaction connects all of its paths, and a listing connects all paths directly below its directory.
    """
    groups = _UnionFind()
    listed = {one.call.path for one in history if isinstance(one.call, h.Names)}
    for one in history:
        touched = list(_accessed_keys(one.call))
        for path in touched:
            groups.join(touched[0], path)
            if parent_directory(path[1]) in listed and path[0] == "file":
                groups.join(path, ("list", parent_directory(path[1])))
    parts: dict[tuple[str, str], list[h.Operation]] = {}
    for one in history:
        first = next(iter(_accessed_keys(one.call)), ("nothing", ""))
        parts.setdefault(groups.root(first), []).append(one)
    return list(parts.values())


def _accessed_keys(call: h.Call) -> Iterable[tuple[str, str]]:
    """Yield a key for each file and each directory listing that a call reads or changes."""
    match call:
        case h.Names(path):
            yield ("list", path)
        case h.Rename(source, target):
            yield from (("file", source), ("file", target))
        case h.Transaction(when, then):
            yield from (("file", path) for path, _ in when)
            for change in then:
                yield from _accessed_keys(change)
        case h.Read(path) | h.Write(path) | h.Create(path) | h.Swap(path) | h.Delete(path):
            yield ("file", path)


class _UnionFind:
    def __init__(self) -> None:
        self._parents: dict[tuple[str, str], tuple[str, str]] = {}

    def root(self, item: tuple[str, str]) -> tuple[str, str]:
        above = self._parents.setdefault(item, item)
        while above != item:
            self._parents[item] = self._parents[above]
            item, above = above, self._parents[above]
        return item

    def join(self, a: tuple[str, str], b: tuple[str, str]) -> None:
        self._parents[self.root(a)] = self.root(b)
