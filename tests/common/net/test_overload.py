"""Adaptive timeouts, which grow with recently observed delays."""

from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.limits import LATE_S_MIN, LATE_WAITS_MAX


def test_small_delays_do_not_change_the_timeout() -> None:
    timeout = AdaptiveTimeout(lambda: 0.0)
    timeout.record_delay(LATE_S_MIN * 0.9)
    assert timeout.load_adjusted_timeout_s(0.3) == 0.3


def test_timeout_grows_with_the_longest_delay_up_to_a_limit_and_decays() -> None:
    now = [0.0]
    timeout = AdaptiveTimeout(lambda: now[0])
    timeout.record_delay(0.4)
    timeout.record_delay(0.1)
    grown_s = timeout.load_adjusted_timeout_s(1.0)
    assert grown_s > 1.4
    now[0] = 3.0
    assert 1.0 < timeout.load_adjusted_timeout_s(1.0) < grown_s
    now[0] = 60.0
    assert timeout.load_adjusted_timeout_s(1.0) == 1.0
    timeout.record_delay(3600.0)
    assert timeout.load_adjusted_timeout_s(1.0) == LATE_WAITS_MAX
