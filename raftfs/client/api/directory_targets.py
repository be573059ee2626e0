"""Sends renames and copies whose target ends with a slash; see ``raftfs.models.directory_targets``."""

from collections.abc import Awaitable, Callable
from typing import Final

from raftfs import errors

_ATTEMPTS_MAX: Final = 10  # each further one needs another client to change a source


async def repeat_if_source_changed[T](send: Callable[[], Awaitable[T]], *, own_conditions: int = 0) -> T:
    """Send a request again if a source was removed or replaced just after the lookup of its type. The conditions on
    those types follow the request's ``own_conditions``."""
    for _ in range(_ATTEMPTS_MAX - 1):
        try:
            return await send()
        except errors.PreconditionFailed as error:
            condition = errors.failed_condition(error)
            if error.outcome != "not_applied" or condition is None or condition < own_conditions:
                raise
    return await send()
