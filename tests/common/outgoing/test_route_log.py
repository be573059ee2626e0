"""An outage of a member takes two lines of the log."""

import pytest

from raftfs import limits
from raftfs.common.outgoing.route_log import RouteLog


@pytest.fixture(autouse=True)
def _log_info(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "raftfs.common.outgoing.route_log")


def test_member_that_fails_every_other_request_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    now_s = 0.0
    routes = RouteLog(lambda: now_s)
    for second in range(200):
        now_s = float(second)
        if second < 100:
            routes.record_failure("a", "timed out")
        routes.record_success("a")
        routes.record_success("b")
    assert caplog.messages == [
        "avoiding a while another server is available: timed out",
        "no longer avoiding a: it serves requests again",
    ]


async def test_oldest_failure_is_forgotten(caplog: pytest.LogCaptureFixture) -> None:
    routes = RouteLog()
    for number in range(limits.NODES_KNOWN_MAX + 1):
        routes.record_failure(str(number), "timed out")
    caplog.clear()
    routes.record_failure("1", "timed out")
    assert not caplog.messages
    routes.record_failure("0", "timed out")
    assert len(caplog.messages) == 1
