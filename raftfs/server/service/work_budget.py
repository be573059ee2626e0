"""Limits the work of a read on the event loop.

The unit is a step of SQLite's virtual machine, so rows count even if a query only passes over them. A row of a listing
takes about 15 steps.
"""

import sqlite3
from collections.abc import Callable
from functools import partial
from itertools import repeat
from typing import Final

_STEPS_PER_CHECK: Final = 50


class OverBudget(Exception):
    """A read was interrupted, because it needs more work than it was allowed. Its transaction is still usable."""


def run_within_budget[T](db: sqlite3.Connection, steps_max: int, read: Callable[[], T]) -> T:
    """Return the result of ``read``, which queries ``db`` in a transaction that is already open. Raises OverBudget."""
    verdicts = repeat(False, steps_max // _STEPS_PER_CHECK)
    db.set_progress_handler(partial(next, verdicts, True), _STEPS_PER_CHECK)
    try:
        return read()
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode == sqlite3.SQLITE_INTERRUPT:
            raise OverBudget from None
        raise
    finally:
        db.set_progress_handler(None, 0)
