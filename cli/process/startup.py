"""The start of the ``raftfs`` command's process.

Nothing here may change how a library behaves, such as by editing the environment or hiding a module during an import:
all code that uses the library would have to know about it.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

_is_cli_process = False
_has_frozen_imports = False


def mark_cli_process() -> None:
    global _is_cli_process
    _is_cli_process = True


def is_cli_process() -> bool:
    """Return False if another program runs the command in its own process, whose settings are not ours to change."""
    return _is_cli_process


@contextmanager
def gc_paused() -> Iterator[None]:
    """Pause garbage collection during imports, which create many long-lived objects and no garbage. Only the first
    use in the command's process has an effect: a later one would also exempt the garbage of the work in between."""
    global _has_frozen_imports
    if not _is_cli_process or _has_frozen_imports:
        yield
        return
    _has_frozen_imports = True
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
