"""Ansible rejects a condition that is a list, a number or a string, but only in a run that reaches it. So every
condition in the playbooks must look boolean: a comparison, a test, ``not``, ``| bool``, or a combination."""

import importlib.util
import re
from collections.abc import Iterator
from typing import Any

import pytest
import yaml
from jinja2 import Environment, nodes

from tests.deploy.ansible_files import DEPLOY, PLAYBOOKS

CONDITION_KEYS = {"when", "until", "failed_when", "changed_when", "that"}
BOOLEAN_NAMES = {"ansible_check_mode"}


def _boolean_filters() -> set[str]:
    """Return ``bool`` and the playbooks' own filters that return a boolean."""
    spec = importlib.util.spec_from_file_location("deploy_filters", DEPLOY / "filter_plugins" / "raftfs.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    own = module.FilterModule().filters()
    return {"bool"} | {name for name, function in own.items() if function.__annotations__["return"] == "bool"}


BOOLEAN_FILTERS = _boolean_filters()


def is_boolean(found: nodes.Node | None) -> bool:
    match found:
        case nodes.And() | nodes.Or():
            return is_boolean(found.left) and is_boolean(found.right)
        case nodes.CondExpr():
            return is_boolean(found.expr1) and is_boolean(found.expr2)
        case nodes.Filter():
            return found.name in BOOLEAN_FILTERS
        case nodes.Name():
            return found.name in BOOLEAN_NAMES
        case nodes.Call():
            return isinstance(found.node, nodes.Getattr) and found.node.attr in ("startswith", "endswith")
        case nodes.Const():
            return isinstance(found.value, bool)
    return isinstance(found, nodes.Compare | nodes.Test | nodes.Not)


def condition_is_boolean(condition: object) -> bool:
    if not isinstance(condition, str):
        return isinstance(condition, bool)
    known = Environment()
    for name in re.findall(r"\|\s*([\w.]+)", condition):  # Jinja cannot parse unknown filters and tests
        known.filters.setdefault(name, str)
    for name in re.findall(r"\bis (?:not )?([\w.]+)", condition):
        known.tests.setdefault(name, bool)
    (output,) = known.parse("{{ " + condition + " }}").body
    assert isinstance(output, nodes.Output)
    (expression,) = output.nodes
    return is_boolean(expression)


def iter_conditions(part: Any) -> Iterator[object]:
    """Yield all conditions in a part of a playbook."""
    if isinstance(part, list):
        for each in part:
            yield from iter_conditions(each)
    if isinstance(part, dict):
        for word, value in part.items():
            if word in CONDITION_KEYS:
                yield from value if isinstance(value, list) else [value]
            else:
                yield from iter_conditions(value)


def test_every_condition_is_a_boolean() -> None:
    found = [(path, each) for path in PLAYBOOKS for each in iter_conditions(yaml.safe_load(path.read_text()))]
    assert len(found) > 100
    assert [f"{path.relative_to(DEPLOY)}: {each}" for path, each in found if not condition_is_boolean(each)] == []


@pytest.mark.parametrize(
    "condition",
    [
        "groups['raftfs_s3'] | default([]) + groups['raftfs_webdav'] | default([]) and not raftfs_insecure | bool",
        "raftfs_recover | length",
        "raftfs_has_to_start",
        "raftfs_members",
        "'' if ansible_check_mode else true",
        "yes",
    ],
)
def test_non_boolean_condition_is_detected(condition: str) -> None:
    assert not condition_is_boolean(condition)
