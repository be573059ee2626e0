"""The expected effects of lifecycle rules, derived from the model's copy of every revision. A directory has at most one
rule here, with a prefix and ages that are not whole days."""

from typing import NamedTuple

from raftfs.limits import HISTORY_AGE_S_DEFAULT
from raftfs.server.state.commands import Code, Expire, Remove, SetLifecycle
from raftfs.server.state.lifecycle_records import LifecycleRule
from tests.server.state.reference_model.entries import Expected, ModelEntry, ModelRejection, Names, split
from tests.server.state.reference_model.history import was_removed_as
lazy from tests.server.state.reference_model.namespace import Model


class ModelLifecycle(NamedTuple):
    version: int
    since: int
    rule: LifecycleRule


def _arrival(model: Model, names: Names) -> int:
    """Return the first revision since which the path has had its present entry."""
    revision, identity = model.revision, model.tree[names].identity
    while revision and (before := model.history[revision - 1].get(names)) and before.identity == identity:
        revision -= 1
    return revision


def in_effect(model: Model, names: Names) -> ModelLifecycle | None:
    found = model.lifecycles.get(names)
    return found if found and names in model.tree and _arrival(model, names) <= found.since else None


def set_lifecycle(model: Model, command: SetLifecycle) -> Expected:
    names, (rule,) = split(command.path), command.rules
    if names not in model.tree or not model.tree[names].is_directory:
        raise ModelRejection(Code.NOT_A_DIRECTORY if names in model.tree else Code.NOT_FOUND)
    present = in_effect(model, names)
    if present is None or present.rule != rule:
        if (rule.noncurrent_s or 0) > model.settings.get("history_age_s", HISTORY_AGE_S_DEFAULT):
            raise ModelRejection(Code.INVALID)
        version = 1 + max((one.version for one in model.lifecycles.values()), default=0)
        model.lifecycles[names] = ModelLifecycle(version, model.revision if present is None else present.since, rule)
    return Expected(Code.OK, model.revision)


def expire(model: Model, command: Expire) -> Expected:
    """Model an ``Expire`` that has either files or one history."""
    top = split(command.path)
    lifecycle = in_effect(model, top)
    if lifecycle is None or lifecycle.version != command.version:
        raise ModelRejection(Code.PRECONDITION_FAILED)

    def is_selected(names: Names) -> bool:
        key = "/".join(names[len(top) :])
        return names[: len(top)] == top and bool(key) and key.startswith(lifecycle.rule.prefix)

    if command.histories:
        names = split(command.histories[0])
        return _delete_versions(model, names, lifecycle.rule.noncurrent_s if is_selected(names) else None)
    due = [
        one.path
        for one in command.files
        if is_selected(split(one.path)) and _has_expired(model, split(one.path), one.revision, lifecycle)
    ]
    done = tuple(model.remove(Remove(path)) for path in due)
    for parent in sorted({path.rpartition("/")[0] for path in due}, reverse=True):
        while is_disposable(model, split(parent or "/")):
            model.remove(Remove(parent))
            parent = parent.rpartition("/")[0]
    return Expected(Code.OK, model.revision, done=done)


def _has_expired(model: Model, names: Names, revision: int, lifecycle: ModelLifecycle) -> bool:
    node: ModelEntry | None = model.tree.get(names)
    if node is None or node.is_directory or node.revision != revision or lifecycle.rule.expire_s is None:
        return False
    start_ms = max(node.modified_ms, model.times[_arrival(model, names)])
    return start_ms + lifecycle.rule.expire_s * 1000 <= model.now_ms


def is_disposable(model: Model, names: Names) -> bool:
    node = model.tree.get(names) if len(names) > 1 else None
    if node is None or node.metadata or in_effect(model, names) or any(path[:-1] == names for path in model.tree):
        return False
    return model.quotas.get(node.identity, (None, None)) == (None, None)


def _delete_versions(model: Model, names: Names, age_s: int | None) -> Expected:
    """Assert that every version which the machine reports as deleted was due, and that nothing needs it any more."""
    items, done = model.history_of(names), []
    for reported in model.actual.operations:
        one = next(one for one in items if one.node is not None and one.revision == reported.revision)
        assert one.node is not None
        assert age_s is not None
        assert one.until <= model.revision, "it is current"
        assert model.times[one.until] + age_s * 1000 <= model.now_ms
        assert not any(one.since <= revision < one.until for revision, _ in model.snapshots.values())
        model.forgotten[names, one.revision] = one.until - 1
        model.expired_until = max(model.expired_until, one.until)
        if was_removed_as(model, names, one.node):
            model.ended.add(one.node.identity)
        done.append(Expected(Code.OK, 0, node=one.node))
    if done and model.actual.revision > model.revision:  # for the names in a deleted directory
        model.commit()
    return Expected(Code.OK, model.revision, done=tuple(done))
