"""Converts the conditions of bindings between the API's form and that of the state."""

from collections.abc import Sequence

from raftfs.models.binding_conditions import BindingCondition, as_fields
from raftfs.server.state import commands
from raftfs.server.state.commands import Grant


def binding_command(
    name: str, provider: str, conditions: Sequence[BindingCondition], grants: list[Grant]
) -> commands.SetBinding:
    claim, value, others = as_fields(conditions)
    stored = [commands.ClaimCondition(one.claim, one.text, is_prefix=one.prefix is not None) for one in others]
    return commands.SetBinding(name, provider, claim, value, grants, replace=True, conditions=stored)


def condition_model(stored: commands.ClaimCondition) -> BindingCondition:
    if stored.is_prefix:
        return BindingCondition(claim=stored.claim, prefix=stored.text)
    return BindingCondition(claim=stored.claim, value=stored.text)
