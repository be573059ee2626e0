"""The S3 checker accepts correct histories, rejects wrong ones, and finds the bugs of release 0.4.0."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftfs.testing import LocalCluster
from tests.fault_injection.checkers.history import NEVER, Operation
from tests.support.releases import extract_release
from tests.support.seeds import next_seed
from tests.system.s3_linearizability.checker import find_violation
from tests.system.s3_linearizability.episode import MIXES, Episode
from tests.system.s3_linearizability.gateways import connections_of, run_gateways_for_keys
from tests.system.s3_linearizability.model import (
    FAILED,
    NO_KEY,
    NO_UPLOAD,
    OK,
    Abort,
    Call,
    Complete,
    Copy,
    Delete,
    DeleteVersion,
    Get,
    List,
    ListParts,
    ListVersions,
    Put,
)

EPISODES_MAX = 50
PUT = Operation(Put("a/k", "w1"), OK, 0, 1)
OVERWRITE = Operation(Put("a/k", "w2"), OK, 3, 4)
COPY_AROUND_OVERWRITE = Operation(Copy("a/k", "w3", "a/k"), "OK w1", 2, 5)
COMPLETION = Operation(Complete("a/k", "w1"), OK, 0, 1)
UNKNOWN_COMPLETION = Operation(Complete("a/k", "w1"), None, 0, NEVER)

CASES = {  # a history, a call after it, a correct result and a wrong one
    "lost put": ([PUT, OVERWRITE], Get("a/k"), "OK w2 w2", "OK w1 w1"),
    "ignored If-Match": ([PUT, OVERWRITE], Put("a/k", "w3", if_match="w1"), FAILED, OK),
    "ignored If-None-Match": ([PUT], Put("a/k", "w3", if_absent=True), FAILED, OK),
    "copy undoes a put": ([PUT, COPY_AROUND_OVERWRITE, OVERWRITE], Get("a/k"), "OK w2 w2", "OK w1 w3"),
    "empty prefix": ([PUT, Operation(Delete("a/k"), OK, 2, 3)], List("", "/"), OK, "OK a/"),
    "deleted version": (
        [PUT, OVERWRITE, Operation(DeleteVersion("a/k", "w2"), OK, 5, 6)],
        Get("a/k"),
        "OK w1 w1",
        NO_KEY,
    ),
    "completed twice": (
        [COMPLETION, UNKNOWN_COMPLETION],
        ListVersions("a/k"),
        "OK w1 latest=w1 markers=0",
        "OK w1 w1 latest=w1 markers=0",
    ),
    "upload outlives its completion": (
        [UNKNOWN_COMPLETION, Operation(Get("a/k"), "OK w1 w1", 1, 2)],
        ListParts("a/k", "w1"),
        NO_UPLOAD,
        OK,
    ),
    "completed after an abort": ([Operation(Abort("a/k", "w1"), OK, 0, 1)], Complete("a/k", "w1"), NO_UPLOAD, OK),
}


def followed_by(history: list[Operation], call: Call, result: str) -> list[Operation]:
    return [*history, Operation(call, result, 10, 11)]


@pytest.mark.parametrize("name", CASES)
def test_only_the_wrong_result_is_a_violation(name: str) -> None:
    history, call, correct, wrong = CASES[name]
    assert find_violation(followed_by(history, call, correct), is_versioned=True) is None
    assert find_violation(followed_by(history, call, wrong), is_versioned=True) is not None


@pytest.mark.parametrize("result", [NO_KEY, "OK w2 w2"])
def test_delete_of_a_missing_key_may_precede_or_follow_a_concurrent_put(result: str) -> None:
    history = [Operation(Delete("a/k"), OK, 2, 5), OVERWRITE]
    assert find_violation(followed_by(history, Get("a/k"), result), is_versioned=False) is None


@pytest.fixture
def old_connections(tmp_path: Path) -> Iterator[dict[str, Any]]:
    old = extract_release(7, tmp_path / "old")
    cluster = LocalCluster(nodes=1, dir=tmp_path / "cluster", auth=True)
    try:
        for name in cluster.servers:
            cluster.start(name, wait=False, program=old.program)
        cluster.wait_ready()
        create_key = [*old.program, "token", "create", "admin", "admin:/", "--s3"]
        secret = subprocess.check_output(create_key, env=os.environ | cluster.environment, text=True).strip()
        with run_gateways_for_keys(cluster, {"admin": secret}, old.program) as gateways:
            yield connections_of(gateways)
    finally:
        cluster.down()


@pytest.mark.deep
def test_bugs_of_release_0_4_0_are_found(old_connections: dict[str, Any]) -> None:
    def finds_violation(mix: str) -> bool:
        episode = Episode(old_connections, MIXES[mix], next_seed(), is_versioned=mix == "completions")
        episode.run()
        return find_violation(episode.history, is_versioned=episode.is_versioned) is not None

    for mix, bug in {
        "deletes": "listings show directories that nobody wrote",
        "copies": "a copy is not atomic",
        "copies in place": "a copy onto itself undoes a put",
        "completions": "one upload creates two versions",
    }.items():
        assert any(finds_violation(mix) for _ in range(EPISODES_MAX)), f"not found: {bug}"
