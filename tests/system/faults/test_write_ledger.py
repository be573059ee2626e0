"""Tests of the write ledger itself: it accepts valid outcomes and detects planted violations."""

import pytest

from tests.support.clusters import run_cluster
from tests.support.http_requests import put, send, sha256
from tests.support.write_ledger import Outcome, WriteAttempt, WriteLedger, fetcher


def _ledger(*attempts: tuple[str, Outcome]) -> WriteLedger:
    ledger = WriteLedger()
    for text, outcome in attempts:
        ledger.record("/f", WriteAttempt(sha256(text.encode()), len(text), outcome, "planted"))
    return ledger


@pytest.mark.parametrize(
    ("attempts", "found"),
    [
        ([("a", "acknowledged")], "a"),
        ([("a", "acknowledged"), ("b", "acknowledged")], "b"),
        ([("a", "acknowledged"), ("b", "unknown")], "a"),
        ([("a", "acknowledged"), ("b", "unknown")], "b"),
        ([("a", "unknown"), ("b", "acknowledged")], "a"),  # the first may take effect after the second
        ([("a", "acknowledged"), ("b", "refused")], "a"),
        ([("a", "unknown")], None),
        ([("a", "refused")], None),
    ],
)
def test_ledger_accepts_valid_outcomes(attempts: list[tuple[str, Outcome]], found: str | None) -> None:
    assert _ledger(*attempts).check(lambda path: found and sha256(found.encode())) == []


@pytest.mark.parametrize(
    ("attempts", "found", "complaint"),
    [
        ([("a", "acknowledged")], None, "lost"),
        ([("a", "acknowledged"), ("b", "unknown")], None, "lost"),
        ([("a", "acknowledged"), ("b", "acknowledged")], "a", "older"),
        ([("a", "acknowledged"), ("b", "refused")], "b", "refused"),
        ([("a", "refused")], "a", "refused"),
        ([("whole", "acknowledged")], "who", "nobody wrote"),
        ([("whole", "unknown")], "who", "nobody wrote"),
    ],
)
def test_ledger_detects_planted_violations(
    attempts: list[tuple[str, Outcome]], found: str | None, complaint: str
) -> None:
    complaints = _ledger(*attempts).check(lambda path: found and sha256(found.encode()))
    assert len(complaints) == 1
    assert complaint in complaints[0]


def test_ledger_detects_a_lost_and_an_altered_file_in_a_real_cluster() -> None:
    with run_cluster() as cluster:
        ledger = WriteLedger()
        for name in ("kept", "removed", "replaced"):
            assert ledger.write(cluster.url, f"/{name}", name.encode() * 20_000) == "acknowledged"
        assert ledger.check(fetcher(cluster.url)) == []
        assert send(cluster.url, "DELETE", "/v1/files/removed").status == 204
        assert put(cluster.url, "/replaced", b"something else").status == 200
        for url in cluster.node_urls.values():
            complaints = ledger.check(fetcher(url))
            assert len(complaints) == 2
            assert "/removed: lost" in complaints[0]
            assert "/replaced: bytes that nobody wrote" in complaints[1]
