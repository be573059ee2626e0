"""The expected history of a path, derived from the model's copy of every revision."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import NamedTuple

from raftfs.server.state.commands import Code, Forget
from tests.server.state.reference_model.entries import Expected, ModelEntry, ModelRejection, Names, check_quota, split
lazy from tests.server.state.reference_model.namespace import Model


class HistoryItem(NamedTuple):
    """A version of a file, or its removal if ``node`` is None. ``revision`` identifies it; it was visible from
    ``since`` to ``until`` (exclusive)."""

    revision: int
    node: ModelEntry | None
    since: int
    until: int


def path_history(
    history: Sequence[dict[Names, ModelEntry]], visible: Collection[int], names: Names
) -> list[HistoryItem]:
    """Return a path's versions and removals, newest first. ``visible``: the revisions that reads can see."""
    found: list[HistoryItem] = []
    since, before = 0, history[0].get(names)
    for revision in range(1, len(history) + 1):
        now = history[revision].get(names) if revision < len(history) else None
        if revision < len(history) and _is_same_version(before, now):
            continue
        if before is not None and not before.is_directory:
            found.append(HistoryItem(before.revision, before, since, revision))
        elif before is None and since and (file := history[since - 1][names]) and not file.is_directory:
            found.append(HistoryItem(since, None, since, revision))
        since, before = revision, now
    return [one for one in reversed(found) if any(one.since <= revision < one.until for revision in visible)]


def _is_same_version(one: ModelEntry | None, other: ModelEntry | None) -> bool:
    if one is None or other is None:
        return one is other
    if one.is_directory or other.is_directory:
        return one.is_directory and other.is_directory
    return (one.identity, one.revision) == (other.identity, other.revision)


def forget(model: Model, command: Forget) -> Expected:
    """Model ``Forget``. For items that may have been pruned, the machine's result (``model.actual``) decides."""
    names = split(command.path)
    if not names:
        raise ModelRejection(Code.IS_A_DIRECTORY)
    present, items, before = model.tree.get(names), model.history_of(names), model.revision
    model.check_match(present, command.if_match)
    if command.if_absent and present is not None:
        raise ModelRejection(Code.PRECONDITION_FAILED)
    requested = {one.revision: one for one in items if one.revision in command.revisions}
    result = Expected(Code.OK, before)
    if _affects_current(model, names, present, items, requested):
        result = _restore_previous(
            model, command.path, present, [one for one in items if one.revision not in requested]
        )
    reported = {done.revision for done in model.actual.operations}
    done = [one for _, one in sorted(requested.items()) if one.revision in reported or not model.may_be_pruned(one)]
    for revision, one in requested.items():
        model.forgotten[names, revision] = before
        if one.node is not None and was_removed_as(model, names, one.node):
            model.ended.add(one.node.identity)
    return replace(result, done=tuple(Expected(Code.OK, 0, node=one.node or _removal_entry(one)) for one in done))


def was_removed_as(model: Model, names: Names, last: ModelEntry) -> bool:
    """Return True if the file had this version and this path when it was removed."""
    for tree in reversed(model.history):
        for path, node in tree.items():
            if node.identity == last.identity:
                return tree is not model.history[-1] and (path, node.revision) == (names, last.revision)
    return False


def _removal_entry(removal: HistoryItem) -> ModelEntry:
    return ModelEntry(0, removal.revision, 0, 0, ())


def _affects_current(
    model: Model,
    names: Names,
    present: ModelEntry | None,
    items: Sequence[HistoryItem],
    requested: dict[int, HistoryItem],
) -> bool:
    try:
        model.check_parent(names, parents=True)
    except ModelRejection:
        return False
    if present is not None and present.is_directory:
        return False
    for one in items:
        if one.revision in requested:
            unheard = _restored_revision(model) is None and model.actual_code is not Code.QUOTA_EXCEEDED
            may_be_unknown = one.node is None and model.may_be_pruned(one) and unheard
            return (present is None) == (one.node is None) and not may_be_unknown
        if not model.may_be_pruned(one):
            return False
    return False


def _restored_revision(model: Model) -> int | None:
    """Return the revision of the version that the machine has restored, if any."""
    actual = model.actual
    return actual.stat.revision if actual.stat is not None and actual.code in (Code.CREATED, Code.REPLACED) else None


def _may_precede_pruned_deletion(model: Model, names: Names, version: HistoryItem) -> bool:
    """Return True if the version's file left the path in the pruned history, which no longer shows how."""
    later = (tree.get(names) for tree in model.history[version.until : model.oldest + 1])
    return any(node is None or node.identity != version.node.identity for node in later)


def _restore_previous(
    model: Model, path: str, present: ModelEntry | None, remaining: Sequence[HistoryItem]
) -> Expected:
    """Replace the current entry with the newest remaining item of its history."""
    names, restored, following = split(path), _restored_revision(model), None
    for one in remaining:
        if model.actual_code is Code.QUOTA_EXCEEDED and one.node is not None:
            check_quota(model.tree, model.quotas, names, (1, one.node.size))
        is_nothing_restored = model.actual_code is Code.OK and restored is None
        if is_nothing_restored and (one.node is None or _may_precede_pruned_deletion(model, names, one)):
            break
        if one.revision == restored or not model.may_be_pruned(one):
            following = one
            break
    if following is not None and following.node is not None:
        check_quota(model.tree, model.quotas, names, (1, following.node.size))
        model.forgotten[names, following.revision] = model.revision  # it is listed only once, as the current version
        model.reinstated[names, following.revision] = model.revision + 1, model.allowed_starts(names, following)
        model.drop(names)
        model.add_parents(names, model.revision + 1)
        model.tree[names] = replace(following.node, identity=model.new_identity())
        return Expected(Code.REPLACED if present else Code.CREATED, model.commit(), path, model.tree[names])
    if present is None:
        return Expected(Code.OK, model.revision)
    model.drop(names)
    revision = model.commit()
    model.forgotten[names, revision] = revision
    return Expected(Code.OK, revision, path, present)
