"""Removes the local variables from the tracebacks of servers.

A server's frames hold undecoded requests and log entries. These contain secrets, and ``redaction`` would have to copy
them. ``traceback.clear_frames`` does not help: it skips running frames, and closes suspended coroutines.
"""

import logging
from collections.abc import Iterator
from traceback import walk_tb
from types import FrameType, FunctionType, TracebackType
from typing import Final, cast

_SERVER_PACKAGES: Final = ("raftfs", "asyncio", "aiohttp")


def drop_variables_from_logs() -> None:
    """Filter the loggers that report a server's exceptions. A logger does not inherit the filters of its parent."""
    names = [name for name in logging.root.manager.loggerDict.copy() if name.startswith("raftfs.")]
    for name in ("asyncio", "aiohttp.server", *names):
        logging.getLogger(name).addFilter(_filter_record)


def drop_variables(error: BaseException) -> None:
    """Reduce the tracebacks of an exception and its causes to files, functions and lines. The frames of a program that
    has called raftfs are unchanged, as are tracebacks that do not involve raftfs."""
    pending: list[BaseException | None] = [error]
    seen = set()
    while pending:
        current = pending.pop()
        if current is None or id(current) in seen:
            continue
        seen.add(id(current))
        if any(_package_of(frame) == "raftfs" for frame, _ in walk_tb(current.__traceback__)):
            current.with_traceback(_copy_without_variables(current.__traceback__))
        pending += (current.__cause__, current.__context__)
        if isinstance(current, BaseExceptionGroup):
            pending += current.exceptions


def _filter_record(record: logging.LogRecord) -> bool:
    if record.exc_info and (error := record.exc_info[1]) is not None:
        drop_variables(error)
        record.exc_info = (type(error), error, error.__traceback__)
    return True


def _copy_without_variables(traceback: TracebackType | None) -> TracebackType | None:
    entries = []
    is_in_server = False
    for frame, line in walk_tb(traceback):
        is_in_server = is_in_server or _package_of(frame) in _SERVER_PACKAGES
        entries.append((_empty_frame_like(frame) if is_in_server else frame, line))
    copy = None
    for frame, line in reversed(entries):
        copy = TracebackType(copy, frame, -1, line or 0)  # -1: no instruction, so the line number applies
    return copy


def _package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def _empty_frame_like(frame: FrameType) -> FrameType:
    """Frames have no constructor, but a new generator has one that refers to no caller."""

    def template() -> Iterator[None]:
        yield

    original = frame.f_code
    code = template.__code__.replace(
        co_filename=original.co_filename,
        co_firstlineno=original.co_firstlineno,
        co_name=original.co_name,
        co_qualname=original.co_qualname,
    )
    return cast(FrameType, FunctionType(code, frame.f_globals)().gi_frame)
