"""Rule 8: bounded bytes in flight to each follower, no quadratic resending, no unbounded queue."""

from pysyncobj import FAIL_REASON

from raftfs.limits import COMMAND_BYTES_MAX, ENTRY_BYTES_MAX, PEER_BYTES_IN_FLIGHT_MAX, PEER_ENTRIES_IN_FLIGHT_MAX
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.raft import PEER_ENTRIES_PART_MAX
from raftfs.server.consensus.log.journal import Journal, PySyncObjEntry
from tests.server.consensus.harness.guarded_cluster import GuardedCluster, GuardedFactory
from tests.server.consensus.harness.plain_cluster import DiskJournal, Proposal, PySyncObjCluster, PySyncObjFactory

BATCH_BYTES = 1024


def entries_sent(cluster: PySyncObjCluster, source: str, target: str) -> int:
    return sum(len(message.get("entries", ())) for message in cluster.network.messages_in_flight(source, target))


def test_pysyncobj_sends_200_commands_to_two_followers_as_40200_entries(plain: PySyncObjFactory) -> None:
    cluster = plain(appendEntriesUseBatch=False)
    network = cluster.network
    cluster.elect("a")
    cluster.run(0.5)
    for number in range(200):
        cluster.put("a", number)
    cluster.tick("a")
    sent = 0
    for follower in "bc":
        sent += entries_sent(cluster, "a", follower)
        network.deliver("a", follower, len(network.messages_in_flight("a", follower)))
    assert sent == 400  # each entry once to each follower, as it should be
    while network.messages_in_flight("b", "a"):  # but each acknowledgement triggers a resend
        before = sum(entries_sent(cluster, "a", follower) for follower in "bc")
        network.deliver("b", "a")
        network.deliver("c", "a")
        cluster.tick("a")
        sent += sum(entries_sent(cluster, "a", follower) for follower in "bc") - before
    assert cluster.values("a") == list(range(200))
    assert sent == 40_200


def test_pysyncobj_cannot_replicate_payloads_of_some_sizes(plain: PySyncObjFactory) -> None:
    """An entry above the batch size is sent in parts. For some sizes, the second to last part is marked as the last."""
    failing = []
    for size in range(2 * BATCH_BYTES - 60, 2 * BATCH_BYTES + 10):
        cluster = plain("ab", appendEntriesBatchSizeBytes=BATCH_BYTES)
        cluster.elect("a")
        cluster.run(0.2)
        command = Proposal(size)
        cluster.nodes["a"]._applyCommand(b"." * (size - 1), command, 0x10)
        try:
            cluster.run(0.5)
        except Exception:  # whatever unpickling half an entry raises, in the follower's message handler
            failing.append(size)
        else:
            assert command.results == [(None, FAIL_REASON.SUCCESS)]
    assert len(failing) > 10
    assert failing == list(range(failing[0], 2 * BATCH_BYTES + 1))


def test_pysyncobj_delays_writes_even_without_network_latency(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    cluster.run(0.5)
    waits = []
    for number in range(10):
        cluster.run(0.5)
        started_s = cluster.clock.now_s
        write = cluster.put("a", number)
        while not write.acknowledged:
            cluster.run(0.05)
        waits.append(cluster.clock.now_s - started_s)
    assert sum(waits) / len(waits) > 0.1


def test_pysyncobj_slices_its_whole_log_for_each_message(plain: PySyncObjFactory) -> None:
    cluster = plain(appendEntriesBatchSizeBytes=BATCH_BYTES)
    cluster.elect("a")
    cluster.run(0.2)
    cluster.network.isolate("c")
    for number in range(4000):
        cluster.put("a", number)
    cluster.run(1.0)
    journal = cluster.nodes["a"]._SyncObj__raftLog
    assert isinstance(journal, DiskJournal)
    cluster.network.connect("a", "c")
    journal.largest_slice = 0
    cluster.clock.advance(0.2)
    cluster.tick("a")
    assert max(len(message["entries"]) for message in cluster.network.messages_in_flight("a", "c")) < 100
    assert journal.largest_slice >= 4000


def entries_in_flight(cluster: GuardedCluster, source: str, target: str) -> list[m.WireEntry]:
    messages = [m.decode(raw) for raw in cluster.network.messages_in_flight(source, target)]
    return [entry for message in messages if isinstance(message, m.Append) for entry in message.entries]


def test_raftfs_sends_200_commands_to_two_followers_as_400_entries(guarded: GuardedFactory) -> None:
    cluster = guarded()
    network = cluster.network
    cluster.elect("a")
    cluster.run(0.5)
    for number in range(200):
        cluster.put("a", f"{number}")
    sent = 0
    for follower in "bc":
        sent += len(entries_in_flight(cluster, "a", follower))
        network.deliver("a", follower, len(network.messages_in_flight("a", follower)))
    while network.messages_in_flight("b", "a"):
        network.deliver("b", "a")
        network.deliver("c", "a")
        cluster.tick("a")
    sent += sum(len(entries_in_flight(cluster, "a", follower)) for follower in "bc")
    assert cluster.values("a") == [f"{number}" for number in range(200)]
    assert sent == 400


def test_raftfs_replicates_payloads_of_every_size(guarded: GuardedFactory) -> None:
    cluster = guarded("ab")
    cluster.elect("a")
    cluster.run(0.2)
    sizes = [1, *(2**power + more for power in range(10, 20) for more in (-30, -1, 0, 1))]
    sizes.append(ENTRY_BYTES_MAX + COMMAND_BYTES_MAX)  # the largest batch, and more than its framing needs
    writes = [cluster.put("a", "." * size) for size in sizes]
    cluster.run(0.5)
    assert all(write.acknowledged for write in writes)
    assert [len(value) for value in cluster.values("b")] == sizes


def test_raftfs_bounds_the_bytes_in_flight_to_an_unresponsive_follower(guarded: GuardedFactory) -> None:
    cluster = guarded()
    network = cluster.network
    cluster.elect("a")
    cluster.run(0.5)
    network.block("a", "b")
    writes = [cluster.put("a", f"{number}" + "." * ENTRY_BYTES_MAX) for number in range(20)]
    for _ in range(8):
        cluster.run(0.05)
    in_flight = sum(len(entry.data) for entry in entries_in_flight(cluster, "a", "b"))
    assert PEER_BYTES_IN_FLIGHT_MAX <= in_flight <= PEER_BYTES_IN_FLIGHT_MAX + ENTRY_BYTES_MAX + COMMAND_BYTES_MAX
    assert all(write.acknowledged for write in writes)  # b does not delay replication to c
    network.release_messages("a", "b")
    cluster.run(1.0)
    assert cluster.values("b") == cluster.values("a")


def write_many(cluster: GuardedCluster, count: int) -> None:
    """Write ``count`` entries on "a" and "b", with one fsync for all of them."""
    cluster.stalled_disks |= {"a", "b"}
    for number in range(count):
        cluster.put("a", str(number))
    cluster.network.drain()
    cluster.stalled_disks.clear()


def test_raftfs_bounds_the_number_of_small_entries_in_flight(guarded: GuardedFactory) -> None:
    """Thousands of entries fit within the byte limit, but reading them all at once would block the leader's loop."""
    cluster = guarded()
    cluster.elect("a")
    cluster.network.isolate("c")
    count = 4 * PEER_ENTRIES_IN_FLIGHT_MAX
    write_many(cluster, count)
    cluster.run(0.5)
    cluster.network.connect("a", "c")
    cluster.tick("a")
    cluster.network.deliver("a", "c")  # the probe for its match index
    cluster.network.block("a", "c")
    cluster.run(0.5)
    waiting = [m.decode(raw) for raw in cluster.network.messages_in_flight("a", "c")]
    in_flight = sum(len(message.entries) for message in waiting if isinstance(message, m.Append))
    assert 0 < in_flight <= PEER_ENTRIES_IN_FLIGHT_MAX
    cluster.network.release_all_messages()
    cluster.run(2)
    assert len(cluster.values("c")) == count


def test_lagging_follower_gets_more_entries_as_soon_as_it_acknowledges(guarded: GuardedFactory) -> None:
    """The leader does not wait for the next heartbeat, and still respects the in-flight and message limits."""
    cluster = guarded()
    network = cluster.network
    cluster.elect("a")
    network.isolate("c")
    write_many(cluster, 4 * PEER_ENTRIES_IN_FLIGHT_MAX)
    network.connect("a", "c")
    cluster.clock.advance(cluster.times.heartbeat_ms / 1000)
    cluster.tick("a")
    parts, largest = [], 0
    while network.messages_in_flight("a", "c"):
        parts.append(len(entries_in_flight(cluster, "a", "c")))
        messages = map(m.decode, network.messages_in_flight("a", "c"))
        largest = max(largest, *(len(message.entries) for message in messages if isinstance(message, m.Append)))
        network.deliver("a", "c", len(network.messages_in_flight("a", "c")))
        network.deliver("c", "a", len(network.messages_in_flight("c", "a")))
    assert cluster.log("c") == cluster.log("a")
    assert parts[:2] == [0, PEER_ENTRIES_IN_FLIGHT_MAX]  # the first message is a probe
    assert max(parts) == PEER_ENTRIES_IN_FLIGHT_MAX
    assert largest == PEER_ENTRIES_PART_MAX


class CountingJournal(Journal):
    engine_accesses = 0
    data_reads = 0

    def data(self, index: int) -> bytes:
        self.data_reads += 1
        return super().data(index)

    def pysyncobj_entry(self, index: int) -> PySyncObjEntry:
        self.engine_accesses += 1
        return super().pysyncobj_entry(index)


def test_leader_does_not_rescan_all_missing_entries_for_each_message(guarded: GuardedFactory) -> None:
    """For each message, PySyncObj would visit up to four megabytes of entries, although raftfs sends only 512."""
    cluster = guarded(journal=CountingJournal)
    cluster.elect("a")
    cluster.network.isolate("c")
    count = 4 * PEER_ENTRIES_IN_FLIGHT_MAX
    write_many(cluster, count)
    cluster.run(0.5)
    journal = cluster.nodes["a"].journal
    assert isinstance(journal, CountingJournal)
    before = journal.engine_accesses
    cluster.network.connect("a", "c")
    cluster.run(2)
    assert len(cluster.values("c")) == count
    assert journal.engine_accesses - before < count


def test_raftfs_acknowledges_immediately_without_network_latency(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    started_s = cluster.clock.now_s
    for number in range(10):
        write = cluster.put("a", f"{number}")
        cluster.network.drain()
        cluster.tick("a")
        assert write.acknowledged
    assert cluster.clock.now_s - started_s < 0.01  # virtual time, which advances with each clock reading


def test_raftfs_reads_only_the_log_entries_that_it_sends(guarded: GuardedFactory) -> None:
    cluster = guarded(journal=CountingJournal)
    cluster.elect("a")
    cluster.run(0.2)
    cluster.network.isolate("c")
    for number in range(400):
        cluster.put("a", f"{number}")
    cluster.run(0.2)
    journal = cluster.nodes["a"].journal
    before = journal.data_reads
    assert len(journal[0:]) > 400
    assert journal.data_reads == before  # PySyncObj gets entries whose data is read lazily
    cluster.network.connect("a", "c")
    cluster.run(0.5)
    assert cluster.values("c") == cluster.values("a")
    assert journal.data_reads - before == 400
