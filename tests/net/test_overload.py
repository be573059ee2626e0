"""Adaptive timeouts, which grow with recently observed delays."""

from __future__ import annotations

from raftfs.limits import LATE_S_MIN, LATE_WAITS_MAX
from raftfs.net.overload import Lateness


def test_a_calm_machine_waits_as_long_as_it_is_told_to() -> None:
    lateness = Lateness(lambda: 0.0)
    lateness.note(LATE_S_MIN * 0.9)
    assert lateness.allow(0.3) == 0.3


def test_waits_grow_with_the_longest_delay_up_to_a_bound_and_shrink_again() -> None:
    now = [0.0]
    lateness = Lateness(lambda: now[0])
    lateness.note(0.4)
    lateness.note(0.1)
    grown_s = lateness.allow(1.0)
    assert grown_s > 1.4
    now[0] = 3.0
    assert 1.0 < lateness.allow(1.0) < grown_s
    now[0] = 60.0
    assert lateness.allow(1.0) == 1.0
    lateness.note(3600.0)
    assert lateness.allow(1.0) == LATE_WAITS_MAX
