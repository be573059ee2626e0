"""The kinds of simulated events. ``Report.seen`` counts them, so that a test can check that every kind occurs."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from tests.fault_injection.simulation.simulation import Report

EVENT_KINDS: Final = {
    "break wire": "a connection breaks",
    "connection: half open": "the sender notices a broken connection seconds later",
    "message: lost": "a message is lost with its connection",
    "message: out of order": "a message arrives after those on the next connection",
    "message: twice": "a message arrives in time and again later",
    "message: in time, though its connection broke": "a message is read before the break is noticed",
    "message: very late": "a message takes up to half a second",
    "talk nonsense": "a message arrives that no correct member sends",
    "come as a stranger": "a node that is not a member connects",
    "stranger: refused": "the members refuse such a node",
    "cut link": "the link between two nodes is cut",
    "network: cut one way": "links are cut in one direction",
    "network: cut both ways": "links are cut in both directions",
    "partition": "the cluster is split in two",
    "isolate": "a node cannot receive, or send, or both",
    "depose": "the leader is cut off, but clients still reach it",
    "strand": "the same, and its machine loses power meanwhile",
    "starve": "messages from the leader to a follower hang",
    "kill": "a process is killed",
    "lose power": "a machine loses power, and data that were not synced",
    "restart all": "all nodes crash at once",
    "die in sync": "a crash during an fsync is planned",
    "die installing": "a crash during the installation of a snapshot is planned",
    "process: ended within a sync": "a process crashes during an fsync",
    "disk: file torn": "a file keeps some of the sectors that were not synced",
    "fail sync": "a failing fsync is planned",
    "disk: failed": "an fsync fails",
    "fill disk": "a disk is full for a while",
    "disk: full for the log": "a write of the log finds the disk full",
    "disk: full for the state": "applying an entry finds the disk full",
    "commit: deferred": "a leader responds to a write before it commits its state transaction",
    "commit: failed": "that commit fails, and the entries are applied again",
    "disks fill up": "small files fill the disks, and the operator deletes files and their history",
    "disks fill up: power lost meanwhile": "a crash during an fsync is planned while space is reclaimed",
    "disk: hung": "a disk hangs, mostly for up to 0.4 s",
    "slow down": "a process and its disk are up to 100 times slower",
    "rehearsed: bulk command": "a member with a cold cache rehearses a client's command",
    "rehearsed: pruning": "it rehearses a command that deletes by age",
    "waited: prefetch": "a command waits for its rehearsal on the leader",
    "waited: bulk_admission": "a bulk command waits for others on a slow disk",
    "pause": "a process is paused",
    "drift": "a clock is too fast or too slow",
    "jump wall": "a wall clock is set wrong by hours or months",
    "jump wall: all": "all wall clocks are set wrong",
    "transfer": "the leader is asked to hand over",
    "formation among faults": "the faults begin before the first election",
    "members: add": "a new member is requested",
    "members: remove": "the removal of a member is requested",
    "members: emptied": "a member loses its disk and returns under its old name",
    "members: replace": "the replacement of such a member is requested",
    "members: refused": "such a member, or a removed one, is refused",
    "rolled back": "a follower's disk is replaced by an older image of it",
    "rolled back: leader": "the same happens to a leader",
    "history pruned": "old versions are pruned",
    "snapshot installed": "a member gets a state snapshot, as the log is too short",
    "composed": "a file is composed from another one, which changes meanwhile",
    "large file: changed": "a file with bytes in chunks is written, appended to, composed, copied or removed",
    "large file: read": "such a file is read",
    "chunk: relayed": "a follower passes a new chunk on to another one",
    "chunk: gone": "the file of a chunk disappears from a disk",
    "chunk: damaged": "a byte of a chunk changes on a disk",
    "chunks: placed": "a new table says which members hold which chunks",
    "chunks: witness": "a new table names a witness",
    "chunks: a drained member goes": "the removal of a member that leaves is requested",
    "chunks: a copy is given up": "a member that is no holder of a chunk gives its copy up",
    "lock: under a delegation": "a mount decides a lock by itself",
    "lock: given back with its delegation": "a delegation ends while a program has a lock",
    "expired": "a lifecycle rule deletes a file",
    "forgotten": "a version is deleted from history",
    "erasure: sealed": "the members are to wipe deleted data from their files",
    "client: answer lost": "an answer is lost, so that its client does not know the outcome",
    "at rest: break a link": "without other faults: the link of the leader and a follower is cut",
    "at rest: kill the leader": "without other faults: the leader is killed",
    "at rest: silence the leader": "without other faults: the leader is cut off",
    "at rest: crash while voting": "without other faults: the power fails while votes are being written",
    "at rest: deliver an old answer": "without other faults: an old acknowledgement reaches a leader",
    "at rest: removed members are quiet": "without other faults: removed members still run",
}


def sum_event_counts(reports: Iterable[Report]) -> Counter[str]:
    """Return how often each kind of event occurred in all reports, including zero counts."""
    seen: Counter[str] = Counter(dict.fromkeys(EVENT_KINDS, 0))
    for report in reports:
        seen.update(report.seen)
    return seen


def format_coverage_table(counts: Counter[str]) -> str:
    return "\n".join(f"{counts[kind]:8d}  {kind:46s} {what}" for kind, what in EVENT_KINDS.items())
