"""Runs a server with a skewed wall clock, using libfaketime (Debian package ``faketime``).

The offset in seconds, such as ``+3600``, is read from a file on every time query. CLOCK_MONOTONIC is unaffected, as
when a real machine's clock is stepped, and files keep their real timestamps.
"""

import email.utils
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

_TOLERANCE_S: Final = 10.0
"""The tolerated error of a measured offset, because a response may have been in transit for a while."""

_FAKETIME_VARIABLES: Final = (
    "FAKETIME_NO_CACHE=1",
    "FAKETIME_DONT_FAKE_MONOTONIC=1",
    # Without this, libfaketime works around a bug that current glibc no longer has, which adds milliseconds to every
    # wait for the GIL.
    "FAKETIME_FORCE_MONOTONIC_FIX=0",
    "NO_FAKE_STAT=1",
)


def faketime_command_prefix(library: Path, file: Path) -> list[str]:
    """Return the command prefix that offsets a process's wall clock by the seconds in ``file``.

    The command needs its own mount namespace (``ip netns exec`` provides one). It gets a private /dev/shm, because
    libfaketime leaves two files there when the process is killed.
    """
    mount_shm = 'mount -t tmpfs -o size=1m faketime /dev/shm && exec "$@"'
    options = [f"LD_PRELOAD={library}", f"FAKETIME_TIMESTAMP_FILE={file}", *_FAKETIME_VARIABLES]
    return ["sh", "-c", mount_shm, "sh", "env", *options]


def is_clock_offset_detectable(ahead_s: float) -> bool:
    return abs(ahead_s) > 2 * _TOLERANCE_S


def date_header_matches_offset(headers: Mapping[str, str], ahead_s: float) -> bool:
    """Return True if the Date header of a fresh response is about ``ahead_s`` seconds ahead of the local clock."""
    server_time_s = email.utils.parsedate_to_datetime(headers["Date"]).timestamp()
    return abs(server_time_s - time.time() - ahead_s) < _TOLERANCE_S
