"""Searches the local variables of raftfs for secrets, whenever a function returns, waits or sees an exception."""

import atexit
import inspect
import re
import sys
import threading
from collections.abc import Mapping
from pathlib import Path
from types import FrameType

MARKER = "hunter2"
"""Part of every secret that a test chooses."""
SECRET = re.compile(rf"raftfs_[\w-]{{43}}|{MARKER}|AGE-SECRET-KEY-1\w|raftfs_link=\w|Basic [\w+/]{{12}}")
_PACKAGES = ("raftfs.", "raftfs_cli.")
_DEPTH_MAX = 4
_STORAGE = (
    "raftfs.common.disk.cached_reads",
    "raftfs.server.consensus.",
    "raftfs.server.state.storage.",
    "raftfs.server.state_applier",
)
"""Not traced: log entries and database pages contain S3 secrets, and redacting them would copy all data."""


def shows_secret(value: object, depth: int = 0) -> bool:
    """Like Sentry, look into containers whatever their ``repr`` is."""
    try:
        if depth == 0 and SECRET.search(repr(value)):
            return True
        if depth == _DEPTH_MAX or hasattr(type(value), "__sentry_repr__"):
            return False
        if isinstance(value, Mapping):
            return any(SECRET.search(str(key)) or shows_secret(item, depth + 1) for key, item in value.items())
        if isinstance(value, tuple | list | set):
            return any(shows_secret(item, depth + 1) for item in value)
        return depth > 0 and SECRET.search(repr(value)) is not None
    except Exception:  # the object is not initialized yet, or another thread is changing it
        return False


def install(report: Path) -> None:
    """Trace this process. From when ``report`` exists, append a line to it for each variable with a secret."""
    seen: set[str] = set()
    is_started = False

    def on_call(frame: FrameType, event: str, argument: object) -> object:
        nonlocal is_started
        module = str(frame.f_globals.get("__name__"))
        is_function = frame.f_code.co_flags & inspect.CO_OPTIMIZED
        if not is_function or not module.startswith(_PACKAGES) or module.startswith(_STORAGE):
            return None
        is_started = is_started or report.exists()
        frame.f_trace_lines = False
        return on_event if is_started else None

    def on_event(frame: FrameType, event: str, argument: object) -> object:
        for name, value in list(frame.f_locals.items()):
            if shows_secret(value):
                line = f"{frame.f_globals['__name__']} {frame.f_code.co_qualname} {name}\n"
                if line not in seen:
                    seen.add(line)
                    with report.open("a", encoding="utf-8") as file:
                        file.write(line)
        return on_event

    threading.settrace(on_call)
    sys.settrace(on_call)
    atexit.register(sys.settrace, None)
