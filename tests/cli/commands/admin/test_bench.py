"""``raftfs cluster bench`` against a real cluster."""

import json

import pytest

from raftfs_cli.commands.admin.bench import _unique_content
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import Raftfs


@pytest.mark.sample(1)
@pytest.mark.parametrize(("size", "processes"), [(100, 1), (100_000, 2)])
def test_bench_reports_consistent_results_and_deletes_its_files(raftfs: Raftfs, size: int, processes: int) -> None:
    words = ("--size", str(size), "--clients", "4", "--processes", str(processes), "--seconds", "0.5")
    done = raftfs("cluster", "bench", *words, "--json")
    assert (done.code, done.err) == (0, "")
    report = json.loads(done.out)
    assert [one["what"] for one in report["results"]] == ["put", "get"]
    for one in report["results"]:
        assert one["count"] > 0
        assert (one["errors"], one["error"]) == (0, None)
        assert one["bytes_per_s"] == pytest.approx(one["rate_per_s"] * size, rel=0.05)
        times = one["latency_ms"]
        assert 0 < times["p50"] <= times["p90"] <= times["p99"] <= times["max"]
    assert "bench-" not in raftfs("ls").out


def test_bench_exits_as_unavailable_if_no_server_responds(raftfs: Raftfs) -> None:
    done = raftfs("cluster", "bench", "--endpoint", "http://127.0.0.1:9", "--timeout", "1")
    assert (done.code, done.out) == (exit_codes.UNAVAILABLE, "")
    assert "RAFTFS_ENDPOINTS" in done.err


def test_bench_content_has_no_duplicate_chunks() -> None:
    """Duplicate chunks would be deduplicated, which would inflate the measured throughput."""
    block = bytes(1000)
    sent = _unique_content("1-0 1", block, 2500) + _unique_content("1-0 2", block, 2500)[:2000]
    chunks = [sent[at : at + 1000] for at in (0, 1000, 2500, 3500)]
    assert len(set(chunks)) == 4
    assert len(_unique_content("a long mark", block, 3)) == 3
