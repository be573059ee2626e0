"""A watch through the frontend receives every event once and in order, despite concurrent writes and leader kills."""

import threading

import pytest

from raftfs.models import WatchEvent
from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, verify_converged, wait_until
from tests.support.seeds import next_seed
from tests.support.write_ledger import WriteLedger, Writers

pytestmark = pytest.mark.cluster


class Watcher(threading.Thread):
    """Collects events until a client creates the directory ``/end``."""

    def __init__(self, cluster: LocalCluster) -> None:
        super().__init__()
        self._fs = cluster.client()
        self.events: list[WatchEvent] = []

    def run(self) -> None:
        with self._fs as fs:
            for event in fs.watch(since=0):
                self.events.append(event)
                if event.changes[0].path == "/end":
                    return


@pytest.mark.deep
def test_watch_delivers_every_event_in_order_across_leader_failures() -> None:
    ledger = WriteLedger()
    with run_cluster() as cluster, cluster.client() as fs:
        watcher = Watcher(cluster)
        watcher.start()
        with Writers(ledger, cluster.url, seed=next_seed()):
            for _ in range(2):
                goal = ledger.acknowledged + 50
                wait_until("50 more acknowledged writes", lambda goal=goal: ledger.acknowledged >= goal)
                dead = cluster.leader()
                cluster.kill(dead)
                goal = ledger.acknowledged + 50
                wait_until("50 more after a leader's death", lambda goal=goal: ledger.acknowledged >= goal)
                cluster.start(dead)
        end = fs.mkdir("/end").revision
        watcher.join(60)
        assert not watcher.is_alive(), f"{len(watcher.events)} events of {end}"
        verify_converged(cluster)
        assert [event.revision for event in watcher.events] == [*range(1, end + 1)]
        # Every current file version matches the event of its revision.
        changes = {change.revision: change for event in watcher.events for change in event.changes}
        for entry in fs.list(recursive=True):
            if entry.type == "file":
                change = changes[entry.revision]
                assert (change.path, change.size) == (entry.path, entry.size)
        for path, attempts in ledger.attempts.items():
            if all(attempt.outcome == "acknowledged" for attempt in attempts):
                sizes = [change.size for change in changes.values() if change.path == path]
                assert sizes == [attempt.size for attempt in attempts], path
        print(f"{end} events, {ledger}")
