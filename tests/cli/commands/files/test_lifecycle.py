"""``raftfs lifecycle``, on clusters with default settings."""

import asyncio
import json
import re
import time
from pathlib import Path

import pytest

from raftfs.models import lifecycle
from raftfs.server.state.commands import CommitFile, Envelope, SetLifecycle, encode
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.testing import LocalCluster
from raftfs_cli.main import run
from tests.cli.conftest import Raftfs
from tests.fault_injection.in_memory.cluster import InProcessCluster


def test_rule_expires_files_and_reports_its_pass(cluster: LocalCluster, raftfs: Raftfs) -> None:
    with cluster.client() as client:
        for name in ("app/1.log", "index"):
            client.write(f"/logs/{name}", b"12345", parents=True)
        assert raftfs("lifecycle", "set", "/logs", "--prefix", "app/", "--expire", "1s").code == 0
        assert raftfs("lifecycle", "set", "/logs", "--history", "36h", "--keep", "2", "--larger-than", "1M").code == 0
        while client.exists("/logs/app") or client.admin.lifecycle.show("/logs").last_pass is None:
            time.sleep(0.1)
        assert client.exists("/logs/index")
    listed = raftfs("lifecycle", "list", "/logs/app").out.splitlines()
    assert [line.split() for line in listed[1:3]] == [
        ["/logs", "app/", "app/*", "1s", "default"],
        ["/logs", "all", "*", ">1.0", "MiB", "never", "36h,", "keep", "2"],
    ]
    assert listed[-1].startswith("/logs: the last pass, at ")
    summary, *paths = raftfs("lifecycle", "set", "/logs", "--expire", "1s", "--dry-run").out.splitlines()
    assert "1 file (5 B)" in summary
    assert paths == ["  /logs/index"]
    assert raftfs("lifecycle", "remove", "/logs", "--dry-run").out.count("Would remove") == 2
    assert raftfs("lifecycle", "remove", "/logs", "--id", "app/").code == 0
    (directory,) = json.loads(raftfs("lifecycle", "list", "--json").out)["directories"]
    assert [(rule["id"], rule["expire_s"]) for rule in directory["rules"]] == [("all", None)]
    assert raftfs("lifecycle", "remove", "/logs").code == 0
    assert raftfs("lifecycle", "remove", "/logs").code == 3


def test_changing_an_age_does_not_drop_the_filter(raftfs: Raftfs) -> None:
    assert raftfs("mkdir", "/mixed").code == 0
    change = ("lifecycle", "set", "/mixed", "--id", "tmp", "--expire")
    assert raftfs(*change, "1d", "--prefix", "tmp/").code == 0
    assert "has another filter (tmp/*)" in raftfs(*change, "2d").err
    assert raftfs(*change, "90min", "--prefix", "tmp/").out.split()[-3:] == ["tmp/*", "90min", "default"]
    assert raftfs("lifecycle", "remove", "/mixed").code == 0


async def test_list_counts_what_is_overdue(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    async with InProcessCluster(tmp_path, nodes=1) as cluster:
        for command in (CommitFile("/a", 2, data=b"12"), SetLifecycle("/", [LifecycleRule("r", expire_s=1000)])):
            entry = encode(Envelope(command, int(time.time() - 1800) * 1000))
            await cluster.nodes["n1"].consensus.propose(entry, timeout_s=60)
        assert await asyncio.to_thread(run, ["--endpoint", cluster.urls[0], "lifecycle", "list"]) == 0
    assert re.search(r"OVERDUE by 0:\d\d:\d\d, with 1 file \(2 B\) and 0 old", capfd.readouterr().out)


def test_enable_enables_the_named_rules_or_all(cluster: LocalCluster, raftfs: Raftfs) -> None:
    with cluster.client() as client:
        client.mkdir("/restored")
        assert raftfs("lifecycle", "enable", "/restored").code == 3
        client.admin.lifecycle.set(
            "/restored", [lifecycle.LifecycleRule(id=name, enabled=False, expire_s=3600) for name in "ab"]
        )
        for ids, code, expected in ((["a", "typo"], 3, [False, False]), (["b"], 0, [False, True]), ([], 0, [True] * 2)):
            assert raftfs("lifecycle", "enable", "/restored", *ids).code == code
            assert [rule.enabled for rule in client.admin.lifecycle.show("/restored").rules] == expected
        client.admin.lifecycle.set("/restored", [])


def test_invalid_arguments_set_no_rule(raftfs: Raftfs) -> None:
    for words, hint in (
        (("/",), "--expire"),
        (("/", "--expire", "7"), "7d"),
        (("/", "--expire", "0d"), "7d"),
        (("/", "--history", "6m"), "6mo for months"),
        (("", "--expire", "7d"), "empty"),
        (("/", "--expire", "7d", "--prefix", ""), "empty"),
        (("/", "--expire", "7d", "--smaller-than", "0"), "greater"),
        (("/", "--expire", "7d", "--prefix", "/logs"), "relative"),
        (("/", "--expire", "7d", "--prefix", "*.log"), "wildcards"),
        (("/", "--history", "90d"), "history_age_s=7776000"),
        (("/typo", "--expire", "7d"), "does not exist"),
    ):
        done = raftfs("lifecycle", "set", *words)
        assert (bool(done.code), hint in done.err) == (True, True), done
    assert raftfs("lifecycle", "list").out == ""


def test_paused_rules_are_reported_and_resumed_by_subtree(cluster: LocalCluster, raftfs: Raftfs) -> None:
    directories = ["/paused/a", "/paused/a/below", "/paused/b"]
    with cluster.client() as client:
        for path in directories:
            client.mkdir(path, parents=True)
            client.admin.lifecycle.set(path, [lifecycle.LifecycleRule(id="all", expire_at_ms=0)])
        assert json.loads(raftfs("lifecycle", "pause", "/paused", "--json").out) == {"paused": directories}
        client.write("/paused/b/due", b"12345")

        listed = raftfs("lifecycle", "list", "/paused/b").out.splitlines()
        assert listed[1].split()[:3] == ["/paused/b", "all", "(paused)"]
        assert listed[-1].startswith("/paused/b: PAUSED")
        assert "the lifecycle rules of /paused/a are paused" in raftfs("doctor").out
        assert "would now delete 1 file (5 B)" in raftfs("lifecycle", "resume", "/paused/b", "--dry-run").out
        assert raftfs("lifecycle", "resume", "/pasued").code == 3
        assert raftfs("lifecycle", "resume", "").code == 2
        assert raftfs("lifecycle", "resume", "/paused/a").out.count("Resumed") == 2
        assert [client.admin.lifecycle.show(path).paused for path in directories] == [False, False, True]

        assert raftfs("lifecycle", "resume").out == "Resumed the rules of /paused/b\n"
        assert raftfs("lifecycle", "resume").out == "No lifecycle rules are paused at or below /\n"

        client.admin.lifecycle.pause("/paused/a")
        assert raftfs("lifecycle", "enable", "/paused/a").code == 0
        assert not client.admin.lifecycle.show("/paused/a").paused
        client.remove("/paused", recursive=True)
