"""Decides when a busy mount repeats a check in the background, so that no call has to wait for it after it expires."""

from typing import Final

_LATENCIES_AHEAD: Final = 8
"""For the check itself, and for the requests until the next call notices that it is due. Between ``mkdir`` and the
creation of a file in that directory, there are three requests of two round trips each."""


def is_renewal_due(age_s: float, lifetime_s: float, latency_s: float) -> bool:
    """``latency_s``: how long the check took last time. On a fast network, this adds almost no checks."""
    return age_s > lifetime_s - min(lifetime_s / 2, _LATENCIES_AHEAD * latency_s)
