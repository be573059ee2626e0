"""The context of everything that does not belong to the current request (docs/design/requests.md#context-variables).

asyncio copies the current context variables into each new task, timer, callback and connection. Those of a request hold
its caller, its lease and the stamps that it has received, which must never apply to another request.
"""

from contextvars import Context, ContextVar
from typing import Final

PROCESS_CONTEXT: Final[ContextVar[Context | None]] = ContextVar("process_context", default=None)
"""Set only by the simulator, which tells its processes apart by their contexts."""


def fresh_context() -> Context:
    """Return the context for a new request, or for work that requests share or that outlives one."""
    base = PROCESS_CONTEXT.get()
    return Context() if base is None else base.copy()
