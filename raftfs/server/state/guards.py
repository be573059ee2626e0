"""Guards: the checks and the bookkeeping that one feature adds around the handlers of other features' commands."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Protocol, TypeAlias

from raftfs.server.state.commands import Result
from raftfs.server.state.context import CommandContext

Handler: TypeAlias = Callable[[CommandContext, Any], Result]
"""Applies a command. It raises Rejected only before its first write."""

Check: TypeAlias = Callable[[Handler, CommandContext, Any], Result]
"""Applies a command by calling the given handler. Since that writes, a check may reject only before the call."""


class Guard(Protocol):
    def checks(self) -> Mapping[type, Check]:
        """Return the check for each type of command that concerns this guard."""


def apply_guards(handlers: Mapping[type, Handler], guards: Sequence[Guard]) -> dict[type, Handler]:
    """Return handlers that pass each command through ``guards``, from the first to the last."""
    guarded = dict(handlers)
    for guard in reversed(guards):
        for kind, check in guard.checks().items():
            guarded[kind] = partial(check, guarded[kind])
    return guarded
