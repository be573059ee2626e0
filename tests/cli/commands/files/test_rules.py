"""``raftfs rule`` on a cluster of real processes with default settings."""

from __future__ import annotations

import json
import time

from raftfs.testing import LocalCluster
from tests.cli.conftest import Raftfs


def test_rule_expires_files_and_reports_its_pass(cluster: LocalCluster, raftfs: Raftfs) -> None:
    with cluster.client() as client:
        for name in ("app/1.log", "index"):
            client.write(f"/logs/{name}", b"12345", parents=True)
        assert raftfs("rule", "set", "/logs", "--prefix", "app/", "--expire", "1s").code == 0
        assert raftfs("rule", "set", "/logs", "--history", "36h", "--keep", "2", "--larger-than", "1M").code == 0
        while client.exists("/logs/app") or client.lifecycle("/logs").last_pass is None:
            time.sleep(0.1)
        assert client.exists("/logs/index")
    listed = raftfs("rule", "list", "/logs/app").out.splitlines()
    assert [line.split() for line in listed[1:3]] == [
        ["/logs", "app/", "app/*", "1s", "default"], ["/logs", "all", "*", ">1.0", "MiB", "never", "36h,", "keep", "2"]
    ]  # fmt: skip
    assert listed[-1].startswith("/logs: the last pass, at ")
    assert "1 file (5 B)" in raftfs("rule", "set", "/logs", "--expire", "1s", "--dry-run").out
    assert raftfs("rule", "remove", "/logs", "--dry-run").out.count("Would remove") == 2
    assert raftfs("rule", "remove", "/logs", "--id", "app/").code == 0
    (directory,) = json.loads(raftfs("rule", "list", "--json").out)["directories"]
    assert [(rule["id"], rule["expire_s"]) for rule in directory["rules"]] == [("all", None)]
    assert raftfs("rule", "remove", "/logs").code == 0
    assert raftfs("rule", "remove", "/logs").code == 3


def test_invalid_arguments_set_no_rule(raftfs: Raftfs) -> None:
    for words, hint in (
        (("/",), "--expire"),
        (("/", "--expire", "7"), "7d"),
        (("/", "--expire", "0d"), "7d"),
        (("/", "--expire", "7d", "--prefix", "/logs"), "relative"),
        (("/", "--expire", "7d", "--prefix", "*.log"), "wildcards"),
        (("/", "--history", "90d"), "history_age_s=7776000"),
        (("/typo", "--expire", "7d"), "does not exist"),
    ):
        done = raftfs("rule", "set", *words)
        assert (bool(done.code), hint in done.err) == (True, True), done
    assert raftfs("rule", "list").out == ""
