"""Advice that several checks give."""

from typing import Final

MTU_ADVICE: Final = (
    'check that the MTU is not too large for the path, such as a VPN; see "Network problems" in the manual'
)
"""For every symptom of a path that drops full-sized packets. Connections and heartbeats still work on it."""
