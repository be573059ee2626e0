"""A member on an older copy of its data directory is detected, and counts only after it has caught up."""

import copy
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from raftfs.server.consensus import Configuration, LogPositionFile, RejoinFile
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.messages import LogPosition
from raftfs.server.consensus.recovery.positions import KnownLogPositions, is_rolled_back
from tests.server.consensus.harness.guarded_cluster import GuardedCluster
from tests.server.consensus.harness.plain_cluster import virtual_engine
from tests.server.consensus.recovery.elections import campaign


class ImagedCluster(GuardedCluster):
    """A cluster whose members store known positions, exchange them on connecting, and can be rolled back to an
    image."""

    def __init__(self, names: str, *arguments: Any, **options: Any) -> None:
        self.known = {name: KnownLogPositions(name) for name in names}
        self._images: dict[str, Any] = {}
        super().__init__(names, *arguments, **options)

    def start(self, name: str) -> None:
        self.raft = partial(Raft, positions=self.known[name])  # type: ignore[assignment]
        super().start(name)

    def _on_connection_change(self, name: str, peer: str, up: bool) -> None:
        if up and name in self.nodes and peer in self.nodes:
            self.known[name].merge(self.known[peer].all())
        super()._on_connection_change(name, peer, up)

    def take_image(self, name: str) -> None:
        shutil.copytree(self.directory / name, self.directory / f"{name}.image")
        self._images[name] = copy.deepcopy(self.states[name]), self.known[name].all()

    def roll_back(self, name: str) -> None:
        """Stop a member, and restore its image."""
        self.crash(name)
        shutil.rmtree(self.directory / name)
        (self.directory / f"{name}.image").rename(self.directory / name)
        self.states[name], positions = self._images.pop(name)
        self.known[name] = KnownLogPositions(name, positions)

    def write(self, leader: str, value: str) -> None:
        proposal = self.put(leader, value)
        self.run(0.3)
        assert proposal.acknowledged

    def leader(self) -> str:
        (found,) = filter(self.is_leader, self.nodes)
        return found

    def progress(self, name: str) -> str | None:
        progress: str | None = self.nodes[name].raft.rejoin.describe_progress()
        return progress

    def assert_recovered(self, values: list[str]) -> None:
        """Check that all running members finish their rejoin with ``values``, and accept a write."""
        self.run(8.0)
        self.write(self.leader(), "new")
        assert {name: (self.progress(name), self.values(name)) for name in self.nodes} == dict.fromkeys(
            self.nodes, (None, [*values, "new"])
        )


ImagedFactory = Callable[..., ImagedCluster]


@pytest.fixture
def imaged(tmp_path: Path) -> Iterator[ImagedFactory]:
    """A factory for clusters that are led by ``a``."""
    clusters: list[ImagedCluster] = []
    with virtual_engine() as clock:

        def make(names: str = "abc", **options: Any) -> ImagedCluster:
            cluster = ImagedCluster(names, clock, tmp_path, **options)
            clusters.append(cluster)
            cluster.elect("a")
            cluster.run(0.3)
            return cluster

        yield make
        for cluster in clusters:
            cluster.close()


@pytest.mark.parametrize(("rolled_back", "holder"), [("b", "a"), ("a", "b")], ids=["follower", "leader"])
def test_rolled_back_member_does_not_elect_a_node_missing_an_acknowledged_write(
    imaged: ImagedFactory, rolled_back: str, holder: str
) -> None:
    cluster = imaged()
    cluster.take_image(rolled_back)
    cluster.write("a", "on all")
    cluster.crash("c")
    cluster.write("a", "on a and b")
    cluster.roll_back(rolled_back)
    cluster.crash(holder)
    cluster.restart("c")
    cluster.restart(rolled_back)
    cluster.run(8.0)
    assert not any(map(cluster.is_leader, cluster.nodes))
    assert (
        cluster.progress(rolled_back)
        == f"its data directory is an older copy; waiting for {holder} to report the current Raft term"
    )
    cluster.restart(holder)
    cluster.assert_recovered(["on all", "on a and b"])


def test_forgotten_vote_is_detected_without_any_write(imaged: ImagedFactory) -> None:
    cluster = imaged()
    cluster.take_image("b")
    cluster.crash("a")
    campaign(cluster, "c")
    assert cluster.is_leader("c")
    cluster.roll_back("b")
    cluster.restart("b")
    assert cluster.states["b"].mark.stage == "terms"


def test_rollback_is_detected_after_an_uninformed_member_has_raised_the_term() -> None:
    acknowledged = LogPosition("b", term=2, index=9, committed=9)
    assert is_rolled_back(acknowledged, 3, (2, 8))
    assert not is_rolled_back(acknowledged, 3, (3, 8)), "a later leader has all committed entries"


def test_truncation_by_a_later_leader_is_not_a_rollback() -> None:
    acknowledged = LogPosition("b", term=3, index=9, committed=5)
    assert is_rolled_back(acknowledged, 3, (2, 12))
    assert not is_rolled_back(acknowledged, 4, (2, 6))


def test_restarts_and_power_failures_are_not_rollbacks(imaged: ImagedFactory) -> None:
    cluster = imaged()
    for name in "abcabc":
        cluster.write(cluster.leader(), name)
        cluster.crash(name, power=True)
        cluster.restart(name)
        assert cluster.progress(name) is None
        cluster.run(3.0)


@pytest.mark.parametrize(
    ("names", "order"), [("ab", "b"), ("ab", "a"), ("ab", "ab"), ("abc", "abc"), ("abc", "cba"), ("abcde", "dbeac")]
)
def test_rolled_back_majority_continues_from_the_newest_log(imaged: ImagedFactory, names: str, order: str) -> None:
    """The images are taken in ``order``, with one write after each."""
    cluster = imaged(names)
    for name in order:
        cluster.take_image(name)
        cluster.write("a", f"after {name}")
    for name in order:
        cluster.roll_back(name)
    for name in order:
        cluster.restart(name)
    surviving = order[:-1] if len(order) == len(names) else order
    cluster.assert_recovered([f"after {name}" for name in surviving])


def test_two_rolled_back_members_wait_for_the_third_and_lose_nothing(imaged: ImagedFactory) -> None:
    cluster = imaged()
    cluster.take_image("b")
    cluster.write("a", "first")
    cluster.take_image("c")
    cluster.write("a", "second")
    cluster.crash("a")
    for name in "bc":
        cluster.roll_back(name)
    for name in "bc":
        cluster.restart(name)
    cluster.run(8.0)
    assert not any(map(cluster.is_leader, cluster.nodes))
    cluster.restart("a")
    cluster.run(0.5)
    cluster.network.block("a", "b")
    cluster.network.block("a", "c")
    cluster.run(8.0)
    assert not cluster.is_leader("b")
    assert not cluster.is_leader("c"), "its log is newer than that of b, but not the newest"
    cluster.network.isolate("a")
    cluster.network.release_messages("a", "b")
    cluster.network.release_messages("a", "c")
    cluster.network.connect_all()
    cluster.assert_recovered(["first", "second"])


def test_rolled_back_member_does_not_wait_for_a_removed_voter(imaged: ImagedFactory) -> None:
    cluster = imaged("abcde")
    cluster.take_image("b")
    cluster.write("a", "first")
    cluster.crash("e")
    cluster.roll_back("b")
    cluster.restart("b")
    cluster.run(3.0)
    assert cluster.progress("b") == "its data directory is an older copy; waiting for e to report the current Raft term"
    cluster.nodes["a"].raft.propose_configuration(Configuration.from_ids("abcd"))
    cluster.assert_recovered(["first"])


# --- files -----------------------------------------------------------------------------------------------------------


def test_positions_are_read_back_and_a_corrupt_file_counts_as_empty(tmp_path: Path) -> None:
    file = LogPositionFile(tmp_path, "a")
    file.known.advance(LogPosition("b", 2, 17, 15))
    file.write(file.encode())
    assert LogPositionFile(tmp_path, "a").known.all() == [LogPosition("b", 2, 17, 15)]
    path = tmp_path / "positions.json"
    path.write_bytes(path.read_bytes().replace(b",17,", b",97,"))
    assert LogPositionFile(tmp_path, "a").known.all() == []


def test_rollback_flag_survives_a_restart_and_is_cleared_by_corruption(tmp_path: Path) -> None:
    RejoinFile(tmp_path).record_rollback("it had reached index 9")
    mark = RejoinFile(tmp_path)
    assert (mark.stage, mark.rolled_back) == ("terms", True)
    mark.record_data_loss("log", ["a segment is damaged"], now_ms=0)
    assert not RejoinFile(tmp_path).rolled_back
