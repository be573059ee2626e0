"""The decisions about peers, as transcripts: a changed heuristic is a diff of ``transcripts/*.txt``.

Each line is an event or a question, named after a method of ``Scenario``. The decision follows ``=>``, and log
messages are indented. Rates are in MB/s. To record the current decisions, run
``python -m tests.server.service.chunk_replication.test_peers``.
"""

import logging
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest

from raftfs.limits import CHUNK_BYTES
from raftfs.server.consensus import Configuration
from raftfs.server.consensus.log.membership import MemberRecord
from raftfs.server.consensus.transport.link_state import BulkTransferState
from raftfs.server.service.chunk_replication.peers import PeerTable, PullReport, WatchedChunk
from raftfs.server.service.chunk_replication.relay.messages import PROGRESS_PERIOD_S
from raftfs.server.service.chunk_replication.write_quorum import WriteQuorum
from raftfs.server.state.commands import Placement

TRANSCRIPTS = sorted(Path(__file__).with_name("transcripts").glob("*.txt"))
MB = 1e6


def names(members: Iterable[str]) -> str:
    return " ".join(sorted(members)) or "nobody"


class Scenario:
    """A leader, the state of its links, and a clock that only ``sleep`` advances."""

    def __init__(self) -> None:
        self.now_s = 1000.0
        self.configuration = Configuration(())
        self.links = defaultdict(lambda: BulkTransferState(can_relay=True))
        self.requests: dict[str, list[AbstractContextManager[None]]] = defaultdict(list)
        self.is_disk_full = False
        self.peers = PeerTable(
            "leader",
            self,
            now=lambda: self.now_s,
            get_configuration=lambda: self.configuration,
            is_own_disk_full=lambda: self.is_disk_full,
        )

    def link_state(self, peer: str) -> BulkTransferState:
        return self.links[peer]

    def connected(self, peer: str) -> bool:
        return self.links[peer].can_relay

    @property
    def followers(self) -> list[str]:
        return sorted(self.configuration.ids - {"leader"})

    def run(self, step: str) -> str | None:
        """Run one line of a transcript, and return the decision if it is a question."""
        name, *words = step.split()
        arguments = [word for word in words if "=" not in word]
        options = dict(word.split("=") for word in words if "=" in word)
        return getattr(self, name)(*arguments, **options)

    def _change_link(self, member: str, **changes: object) -> None:
        self.links[member] = self.links[member]._replace(**changes)

    # --- events ---

    def members(self, *members: str) -> None:
        self.configuration = Configuration(tuple(MemberRecord(one, one, "", one) for one in ("leader", *members)))

    def replace(self, member: str) -> None:
        """The member gets a new data directory, and new connections."""
        self.configuration = self.configuration.with_member(MemberRecord(member, member, "", f"new at {self.now_s}"))
        self.links.pop(member, None)

    def sleep(self, seconds: str) -> None:
        self.now_s += float(seconds)

    def rate(self, **rates: str) -> None:
        for member, rate in rates.items():
            self._change_link(member, bytes_per_s=None if rate == "unknown" else float(rate) * MB)

    def queue(self, member: str, *, chunks: str, seconds: str) -> None:
        self._change_link(member, queued_bytes=int(chunks) * CHUNK_BYTES, queued_s=float(seconds))

    def bytes_move(self, *members: str) -> None:
        for member in members:
            self._change_link(member, last_activity_s=self.now_s)

    def disconnect(self, member: str) -> None:
        self._change_link(member, can_relay=False)

    def request(self, *members: str) -> None:
        for member in members:
            request = self.peers.track_request(member)
            request.__enter__()
            self.requests[member].append(request)

    def stored(self, *members: str) -> None:
        """The members respond to their oldest requests, which were for large chunks."""
        for member in members:
            self.requests[member].pop(0).__exit__(None, None, None)
            self.peers.record_large_chunk_stored(member)

    def failed(self, member: str) -> None:
        self.requests[member].pop(0).__exit__(OSError, OSError(), None)

    def full(self, member: str) -> None:
        if member == "leader":
            self.is_disk_full = True
        else:
            self.peers.record_full(member)

    def first_replica(self, *, seconds: str) -> None:
        self.peers.record_first_replica(float(seconds))

    def late(self, member: str) -> None:
        """A file was committed without the member's replica, after waiting for it."""
        self.peers.record_late_replica(member)

    def backlog(self, **changes: str) -> None:
        """Chunks have arrived (+) or were written to the disk (-)."""
        for member, change in changes.items():
            self.peers.record_backlog(member, int(change))

    def pulling(self, member: str, *, source: str, rate: str, seconds: str) -> None:
        """The member reports the progress of a pull that was ordered ``seconds`` ago."""
        self.peers.record_relay_progress(member, float(rate) * MB)
        self.peers.judge_pull(PullReport(member, source, CHUNK_BYTES, float(seconds), float(rate) * MB))

    # --- questions ---

    def skipped_by_writes(self) -> str:
        return names(self.peers.skipped_by_writes())

    def skipped_by_reads(self) -> str:
        return names(self.peers.skipped_by_reads())

    def silent(self) -> str:
        return names(filter(self.peers.is_silent, self.followers))

    def slow(self) -> str:
        return names(self.peers.slow_members())

    def chain(self) -> str:
        chains = self.peers.plan_chains(self.followers)
        direct = [member for member in self.followers if not any(member in chain for chain in chains)]
        return ", ".join([*map(" > ".join, chains), *(f"{member} directly" for member in direct)])

    def must_wait(self) -> str:
        if self.peers.must_wait(ack_all=False):
            return "every write"
        return "writes with ack=all" if self.peers.must_wait(ack_all=True) else "no write"

    def watch(self, member: str, *, chain: str, checks: str, idle: str = "0") -> str:
        """A chunk has not reached a member of its chain after some checks. It has not moved in the last ``idle``."""
        members = chain.split(">")
        position = members.index(member)
        source = members[position - 1] if position else None
        watched_s = int(checks) * PROGRESS_PERIOD_S
        chunk = WatchedChunk(member, members, source, CHUNK_BYTES, True, watched_s, int(idle) * PROGRESS_PERIOD_S)
        decisions = []
        if self.peers.judge_relay(chunk):
            decisions.append(f"bypass {member}")
        self.peers.judge_hop(chunk)
        if source is not None and self.peers.is_hop_suspended(source, member):
            decisions.append(f"send to {member} directly")
        return ", ".join(decisions) or "keep waiting"


@contextmanager
def log_into(lines: list[str]) -> Iterator[None]:
    logger = logging.getLogger(PeerTable.__module__)
    handler = logging.Handler()
    handler.emit = lambda record: lines.append(f"    {record.levelname} {record.getMessage()}")
    level = logger.level
    logger.setLevel(logging.INFO)
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(level)


def replay(transcript: str) -> str:
    """Return the transcript with the decisions that the code makes now."""
    scenario = Scenario()
    lines = []
    for line in transcript.splitlines():
        if line.startswith(" "):
            continue
        if not line or line.startswith("#"):
            lines.append(line)
            continue
        step = line.partition("=>")[0].strip()
        logged: list[str] = []
        with log_into(logged):
            decision = scenario.run(step)
        lines.append(step if decision is None else f"{step:<44} => {decision}")
        lines += logged
    return "\n".join(lines) + "\n"


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_decisions_match_the_transcript(path: Path) -> None:
    assert replay(path.read_text()) == path.read_text()


def test_ordinary_day_logs_nothing() -> None:
    assert "INFO" not in replay(Path(__file__).with_name("transcripts").joinpath("ordinary_day.txt").read_text())


def measured(**rates: float) -> Scenario:
    scenario = Scenario()
    scenario.members(*rates)
    scenario.rate(**{member: str(rate) for member, rate in rates.items()})
    return scenario


def test_chain_has_the_measured_members_by_speed() -> None:
    scenario = measured(a=10, b=30, c=20)
    scenario.members("a", "b", "c", "d")
    assert scenario.chain() == "b > c > a, d directly"


def test_learner_passes_nothing_on() -> None:
    scenario = measured(a=90, b=10)
    scenario.configuration = scenario.configuration.with_member(MemberRecord("a", "a", "", "a", voter=False))
    assert scenario.chain() == "b > a"


@pytest.mark.parametrize(("other_rate", "chain"), [(80, ["b", "a"]), (20, ["a", "b"])])
def test_uploader_relays_only_if_the_other_link_is_slow(other_rate: int, chain: list[str]) -> None:
    scenario = measured(a=100, b=other_rate)
    scenario.links["a"] = scenario.links["a"]._replace(host="uploader")
    assert scenario.peers.plan_chains("ab", "uploader") == [chain]


def test_slow_disk_stays_last_after_it_has_caught_up() -> None:
    scenario = measured(a=100, b=80)
    scenario.backlog(a="+12", b="+10")
    assert scenario.chain() == "a > b"
    scenario.backlog(b="-10")
    assert scenario.chain() == "b > a"
    scenario.backlog(a="-12")
    scenario.sleep("1e6")
    assert scenario.chain() == "b > a"


def test_short_dip_in_the_rate_of_a_relay_causes_no_bypass() -> None:
    scenario = measured(a=0.8, b=0.8)
    scenario.rate(a="0.15")
    assert scenario.watch("a", chain="a>b", checks="4") == "keep waiting"
    assert scenario.watch("a", chain="a>b", checks="88") == "bypass a"


def test_differences_between_very_fast_links_do_not_bring_back_a_slow_disk() -> None:
    scenario = measured(a=900, b=300)
    scenario.backlog(a="+12")
    assert scenario.chain() == "b > a"
    scenario.backlog(a="-12")
    assert scenario.chain() == "b > a"


@pytest.mark.parametrize(
    "events",
    [
        "sleep 0.1\nstored a\nsleep 1.3",
        "sleep 4.5",
        "sleep 2\nstored a\nfirst_replica seconds=2\nsleep 1",
    ],
    ids=["an fsync group waits", "nobody responds", "the fastest member is late"],
)
def test_load_causes_no_surplus_replicas(events: str) -> None:
    scenario = measured(a=10, b=10, c=10, d=10)
    quorum = WriteQuorum(Placement(1, 3, [["a", "b", "c"]] * 256, []), scenario.configuration, "leader", [bytes(32)])
    scenario.request(*quorum.choose_targets(()))
    for event in events.splitlines():
        scenario.run(event)
    assert not quorum.choose_targets(scenario.peers.skipped_by_writes())


@pytest.mark.parametrize(("rate", "fetches"), [(0.25, 1), (2.5, 2), (100, 4)])
def test_backfill_queues_only_a_few_seconds_ahead_of_a_read(rate: float, fetches: int) -> None:
    assert measured(a=rate).peers.max_concurrent_fetches() == fetches


def test_chain_avoids_a_suspended_hop() -> None:
    scenario = measured(a=40, b=30, c=20, d=10)
    scenario.peers.record_hop_failure("b", "a", "no bytes arrive")
    assert scenario.chain() == "a > c > b > d"


def test_failing_hop_is_tried_less_and_less_often() -> None:
    scenario = measured(a=10, b=10)
    tried_s = []
    for scenario.now_s in range(0, 10_000, 10):
        if scenario.peers.plan_chains("ab"):
            tried_s.append(scenario.now_s)
            scenario.peers.record_hop_failure("a", "b", "no bytes arrive")
    assert tried_s == [0, 30, 150, 630, 2550, 6150, 9750]


@pytest.mark.parametrize(
    ("record", "is_reset"),
    [
        (MemberRecord("a", "a", "", ""), True),
        (MemberRecord("a", "another host", "", "a"), True),
        (MemberRecord("a", "a", "another URL", "a", voter=False), False),
        (MemberRecord("b", "b", "", "another directory"), False),
    ],
)
def test_only_another_directory_or_address_resets_a_record(record: MemberRecord, is_reset: bool) -> None:
    scenario = measured(a=10, b=10)
    scenario.full("a")
    scenario.configuration = scenario.configuration.with_member(record)
    assert scenario.skipped_by_writes() == ("nobody" if is_reset else "a")


def test_removed_member_is_forgotten_while_its_chunks_are_watched() -> None:
    scenario = measured(a=10, b=10)
    assert scenario.chain() == "a > b"
    scenario.full("a")
    scenario.members("b")
    scenario.links.pop("a")
    assert scenario.skipped_by_writes() == "nobody"
    assert scenario.watch("a", chain="a>b", checks="4") == "keep waiting"
    assert scenario.watch("a", chain="b>a", checks="8", idle="8") == "send to a directly"


def test_added_member_inherits_no_late_verdict_about_a_removed_one() -> None:
    scenario = measured(a=10, b=10)
    scenario.members("b")
    scenario.late("a")
    scenario.members("a", "b")
    assert scenario.skipped_by_writes() == "nobody"


def test_outdated_rates_are_measured_in_turn_and_rarely() -> None:
    scenario = measured(a=10, b=10, c=10)
    direct = []
    for _ in range(200):
        (chain,) = scenario.peers.plan_chains("abc")
        for member in set("abc").difference(chain):
            direct.append(member)
            scenario.rate(**{member: "10"})
            scenario.peers.record_large_chunk_stored(member)
        scenario.rate(b="unknown", c="unknown")
    assert direct == ["b", "c", "b"]


if __name__ == "__main__":
    for transcript_path in TRANSCRIPTS:
        transcript_path.write_text(replay(transcript_path.read_text()))
