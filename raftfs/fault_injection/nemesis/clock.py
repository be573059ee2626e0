"""Runs a server with a wrong wall clock, by means of libfaketime (Debian's package ``faketime``).

A file contains the seconds to add, such as ``+3600``, and is read at each call for the time. CLOCK_MONOTONIC stays
right, as it does when the clock of a machine is set, and files keep their real times.
"""

from __future__ import annotations

import email.utils
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

_TOLERANCE_S: Final = 10.0
"""The difference that is tolerated, as an answer may have been on its way for some time."""

_OPTIONS: Final = (
    "FAKETIME_NO_CACHE=1",
    "FAKETIME_DONT_FAKE_MONOTONIC=1",
    # Without this, libfaketime works around a bug that current versions of glibc no longer have. Every wait of a
    # Python thread for the interpreter's lock then takes some milliseconds longer.
    "FAKETIME_FORCE_MONOTONIC_FIX=0",
    "NO_FAKE_STAT=1",
)


def before(library: Path, file: Path) -> list[str]:
    """Return the words to put before a command in its own namespace (``ip netns exec``), so that its clock follows
    ``file``.

    libfaketime leaves two files in /dev/shm when its process is killed, so the process gets a /dev/shm of its own.
    """
    own_memory = 'mount -t tmpfs -o size=1m faketime /dev/shm && exec "$@"'
    options = [f"LD_PRELOAD={library}", f"FAKETIME_TIMESTAMP_FILE={file}", *_OPTIONS]
    return ["sh", "-c", own_memory, "sh", "env", *options]


def can_be_seen(ahead_s: float) -> bool:
    """Return True if a difference of ``ahead_s`` seconds is large enough to be noticed in an answer."""
    return abs(ahead_s) > 2 * _TOLERANCE_S


def seems(headers: Mapping[str, str], ahead_s: float) -> bool:
    """Return True if the headers of an answer that has just arrived show a server whose clock is ahead by about
    ``ahead_s`` seconds."""
    told_s = email.utils.parsedate_to_datetime(headers["Date"]).timestamp()
    return abs(told_s - time.time() - ahead_s) < _TOLERANCE_S
