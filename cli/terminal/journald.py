"""Priorities for the lines that systemd's journal reads from standard error, so that ``journalctl -p`` finds them."""

import logging
import os
import sys
from typing import Final, TextIO

_PRIORITIES: Final = {logging.CRITICAL: 2, logging.ERROR: 3, logging.WARNING: 4, logging.INFO: 6}  # those of syslog
_DEBUG_PRIORITY: Final = 7


def add_priority(text: str, level: int = logging.ERROR) -> str:
    """Return text for standard error. If that is the journal, each line gets a prefix, which journald removes."""
    if not _is_stderr_the_journal():
        return text
    priority = next((number for lowest, number in _PRIORITIES.items() if level >= lowest), _DEBUG_PRIORITY)
    return "\n".join(f"<{priority}>{line}" for line in text.split("\n"))


def _is_stderr_the_journal() -> bool:
    """The variable alone does not tell, because a process with redirected output inherits it too."""
    journal = os.environ.get("JOURNAL_STREAM")
    if journal is None:
        return False
    try:
        stream = os.fstat(sys.stderr.fileno())
    except OSError, ValueError:  # it is closed, or not a file
        return False
    return journal == f"{stream.st_dev}:{stream.st_ino}"


class StderrHandler(logging.StreamHandler[TextIO]):
    def format(self, record: logging.LogRecord) -> str:
        return add_priority(super().format(record), record.levelno)
