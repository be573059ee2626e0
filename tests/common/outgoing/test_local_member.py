"""The choice of the member on this machine, from what the nodes report."""

import time
from typing import Any

import pytest

from raftfs import limits
from raftfs.common.net.machine import kernel_id
from raftfs.common.outgoing.local_member import LocalMember
from raftfs.models import LeaderStatus

pytestmark = pytest.mark.skipif(kernel_id() is None, reason="needs Linux")
ADDRESS = {"is_local": True}
KERNEL = {"kernel_id": kernel_id()}
OTHER_KERNEL = {"kernel_id": "other"}


def observe(member: LocalMember, url: str, fields: dict[str, Any]) -> None:
    fields = {"node": url, "serves_downloads": True, **fields}
    member.observe(url, LeaderStatus(cluster_id="c", leader=None, term=1, members=[], **fields))


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        pytest.param({}, ADDRESS, "b", id="systemd"),
        pytest.param(OTHER_KERNEL, KERNEL, "b", id="pods"),
        pytest.param(ADDRESS | OTHER_KERNEL, KERNEL, "b", id="sidecar"),
        pytest.param(KERNEL, ADDRESS | KERNEL, "b", id="namespaces"),
        pytest.param(ADDRESS, ADDRESS | {"node": "a"}, "a", id="two URLs of one member"),
        pytest.param({}, OTHER_KERNEL, None, id="no member here"),
        pytest.param(ADDRESS, ADDRESS, None, id="all members here"),
        pytest.param(KERNEL, ADDRESS | {"serves_downloads": False}, None, id="nearest one declines"),
    ],
)
def test_choice(first: dict[str, Any], second: dict[str, Any], expected: str | None) -> None:
    member = LocalMember(["a", "b"])
    observe(member, "a", first)
    observe(member, "b", second)
    assert member.url(newest_term=1) == expected


def test_member_from_before_a_recovery_is_not_used() -> None:
    member = LocalMember([])
    observe(member, "a", ADDRESS)
    assert member.url(newest_term=2) == "a"
    assert member.url(newest_term=1 + limits.RECOVERY_TERMS) is None


def test_failure_counts_unless_another_download_has_started_meanwhile() -> None:
    member = LocalMember([])
    observe(member, "a", ADDRESS)
    member.record_success("a")
    member.record_failure("a", time.monotonic() - 60, "timed out")
    assert member.url(newest_term=1) == "a"
    member.record_failure("a", time.monotonic(), "timed out")
    assert member.url(newest_term=1) is None


def test_recovery_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "raftfs.common.outgoing.local_member")
    member = LocalMember([])
    member.record_success("a")
    member.record_failure("a", time.monotonic(), "timed out")
    member.record_success("a")
    member.record_success("a")
    assert [message.partition(",")[0] for message in caplog.messages] == ["downloads avoid a", "downloads use a"]
