"""A smoke test on one real cluster: the README's tour, then writes, deletions and a watch across a leader crash and a
full restart. The other tests with real processes run in ``make test-cluster``."""

import random
from collections.abc import Callable

from raftfs import LocalCluster
from tests.docs.conftest import ExampleRunner, examples
from tests.support.repository import ROOT

__all__ = ["examples"]  # a fixture

README = ROOT / "README.md"
CLUSTER = ".raftfs-dev"
LARGE = random.Random(1).randbytes(5_600_000)  # two chunks


def test_readme_tour_then_failover_and_restart(examples: Callable[..., ExampleRunner]) -> None:
    reader = examples()
    with reader.make_run():
        reader.run(README.read_text(encoding="utf-8"), "README.md")

    cluster = LocalCluster.open(reader.folder / CLUSTER)
    cluster.up()
    with cluster.client() as fs:
        since = fs.mkdir("/main").revision
        fs.write("/main/large", LARGE)
        cluster.kill(dead := cluster.leader())
        fs.write("/main/small", b"written while a leader was dead")
        fs.remove("/main/large")
        cluster.start(dead)
        events = fs.watch("/main", since=since)
        changes = [change for _ in range(3) for change in next(events).changes]
        assert [(change.change, change.path) for change in changes] == [
            ("created", "/main/large"),
            ("created", "/main/small"),
            ("removed", "/main/large"),
        ]

    cluster.down()
    cluster.up()
    for url in (cluster.url, *cluster.node_urls.values()):
        with cluster.client(url) as fs:
            assert [entry.name for entry in fs.list("/main")] == ["small"]
            assert fs.read("/main/small") == b"written while a leader was dead"
            assert fs.read("/main/large", revision=since + 1) == LARGE
