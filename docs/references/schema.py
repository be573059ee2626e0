"""The invariants that the tables of the state database declare."""

from types import ModuleType


def render_invariants(*modules: ModuleType) -> str:
    return "\n".join(f"- {statement}" for module in modules for statement in module.INVARIANTS)
