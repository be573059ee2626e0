"""Checks of what the cluster status says about each member: lag, missing or corrupt data, and the witness."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from raftfs.common.wording import plural
from raftfs.diagnosis.advice import MTU_ADVICE
from raftfs.diagnosis.results import HealthProblem, MemberProbe, ProblemTemplate
from raftfs.models import ClusterStatus

DOCTOR_LAG_ENTRIES_MAX: Final = 1000

_LEARNER: Final = ProblemTemplate(
    "warning", "learner", "wait for it to catch up; `raftfs cluster status` shows its progress"
)
_REJECTED_NODE: Final = ProblemTemplate("warning", "refused", "follow the advice in the message above")
_REJOINING: Final = ProblemTemplate(
    "warning", "rejoining", "wait, and keep all other members running; if the cause was corruption, check its disk"
)
_CLONE: Final = ProblemTemplate(
    "critical",
    "clone",
    "stop the raftfs node on that host and delete its data directory; a new member needs an empty data directory "
    "and its own id",
)
_LAGGING: Final = ProblemTemplate(
    "warning",
    "lag",
    "wait until it has caught up; if the lag grows, its disk or network is too slow. "
    f"If it makes no progress, {MTU_ADVICE}",
)
_CORRUPT_FILES: Final = ProblemTemplate(
    "critical",
    "damaged",
    "run `raftfs cluster fsck` to list the affected files. Start any members that are down; if no member has an intact "
    "replica, restore or delete the files, and delete their old versions with "
    "`raftfs history delete PATH --revision N`",
)
_LOST_CHUNKS: Final = ProblemTemplate(
    "critical", "lost", "its log lists the affected files; restore them from a backup, or upload them again"
)
_MISSING_CHUNKS: Final = ProblemTemplate(
    "warning",
    "chunks",
    "wait until it has fetched them; if the number does not fall, start or replace members that are down, and check "
    f"its log. If it fetches none, {MTU_ADVICE}",
)
_WITNESS_STANDING_IN: Final = ProblemTemplate(
    "warning",
    "witness",
    "start the data node, free space on it if it is full, or replace it with `raftfs cluster replace` if it is lost; "
    "enlarging the witness's disk gains time",
)
_WITNESS_UNPREPARED: Final = ProblemTemplate(
    "warning",
    "witness",
    "after an outage, wait until the data nodes have fetched their missing chunks; otherwise enlarge its disk",
)
_DATA_NODES_UNAVAILABLE: Final = ProblemTemplate(
    "critical",
    "witness",
    "start a data node that is down, or replace it if it is lost (`raftfs cluster replace`); free space on a full one",
)
_WITNESS_DISK_FULL: Final = ProblemTemplate(
    "critical",
    "witness",
    "enlarge its disk, or free space as `raftfs cluster capacity` advises; until then, keep all data nodes running",
)
_UNREADABLE_CHUNKS: Final = ProblemTemplate(
    "warning", "storage", "correct the permissions as described, and start the node again; the chunks are intact"
)
_READER_DELAYS_ERASURE: Final = ProblemTemplate(
    "warning", "erasure", "wait for that reader, stop it, or end its open files with `raftfs token revoke`"
)
_ERASURE_BLOCKED: Final = ProblemTemplate(
    "warning", "erasure", "fix the cause; `raftfs cluster wait --erased` shows the progress"
)


def _members_unable_to_reach(probes: list[MemberProbe]) -> dict[str, list[str]]:
    """Map each member ID to the IDs of the members that cannot reach it."""
    found: dict[str, list[str]] = {}
    for view in probes:
        for member in () if view.status is None else view.status.members:
            if not member.reachable:
                found.setdefault(member.id, []).append(view.id)
    return found


def _peer_connect_errors(probes: list[MemberProbe], target: str) -> list[str]:
    own = (member for view in probes if view.status for member in view.status.members if member.id == view.id)
    return [f"{one.id}: {reason}" for one in own if (reason := (one.cannot_connect or {}).get(target))]


def find_member_problems(best: ClusterStatus, probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    """Report the problems of individual members that appear in ``best``, the most authoritative cluster status."""
    responding, unheard = {view.id for view in probes if view.status is not None}, _members_unable_to_reach(probes)
    for member in best.members:
        if member.id in responding and member.id in unheard and not member.refused:
            do = f"check that the other members can reach {member.peer} (address, firewall, certificates)"
            do += f". If they can connect, {MTU_ADVICE}"
            what = f"responds on its client port, but {', '.join(unheard[member.id])} cannot reach its peer port"
            yield HealthProblem(
                "warning", "peer", member.id, "; ".join([what, *_peer_connect_errors(probes, member.id)]), do
            )
        if member.role == "learner":
            yield _LEARNER.make_problem(
                member.id, "is a learner and does not vote yet: it is still receiving the Raft log and chunks"
            )
        if member.refused:
            yield _REJECTED_NODE.make_problem(member.id, f"rejects a node: {member.refused}")
        if member.rejoining:
            yield _REJOINING.make_problem(
                member.id,
                "is rejoining, and does not vote until it has recovered its data from the other members: "
                f"{member.rejoining}",
            )
        elif member.lag is not None and member.lag > DOCTOR_LAG_ENTRIES_MAX:
            transfer = f", and is fetching a state snapshot: {member.state_transfer}" if member.state_transfer else ""
            yield _LAGGING.make_problem(member.id, f"is {member.lag} log entries behind{transfer}")
        if member.erasure_blocked:
            yield _ERASURE_BLOCKED.make_problem(
                member.id, f"cannot erase permanently deleted versions: {member.erasing}"
            )
        if member.lost_chunks:
            yield _LOST_CHUNKS.make_problem(
                member.id, f"is missing {plural(member.lost_chunks, 'chunk')} of which no member has an intact replica"
            )
        if member.permission_problem:
            yield _UNREADABLE_CHUNKS.make_problem(member.id, f"cannot read some chunks: {member.permission_problem}")
        if member.damaged_contents:
            yield _CORRUPT_FILES.make_problem(
                member.id, f"has {plural(member.damaged_contents, 'corrupt small file')} that it could not repair"
            )
        if member.under_replicated_chunks:
            yield _MISSING_CHUNKS.make_problem(
                member.id,
                f"is missing {plural(member.under_replicated_chunks, 'chunk')}, so some data is under-replicated",
            )


def find_delaying_readers(best: ClusterStatus) -> Iterator[HealthProblem]:
    """A reader that only delays pruning is normal. If it fills a disk, the advice for that disk says so."""
    for reader in best.readers:
        if reader.delays == "erasure":
            yield _READER_DELAYS_ERASURE.make_problem("cluster", reader.describe())


def find_witness_problems(best: ClusterStatus) -> Iterator[HealthProblem]:
    """Report a witness that is in use or has no space. Being small is not a problem."""
    witness = best.witness
    if witness is None or witness.free_bytes is None:
        return
    what = witness.describe()
    if any(member.full for member in best.members if member.id == witness.id):
        what = (
            f"the disk of the witness {witness.id} is full, so the cluster has lost its fault tolerance: all writes "
            "stop while a data node is down"
        )
        if witness.stands_in_for:
            what += f"; {witness.describe()}"
        yield _WITNESS_DISK_FULL.make_problem(witness.id, what)
    elif witness.cannot_stand_in_for:
        yield _DATA_NODES_UNAVAILABLE.make_problem(witness.id, what)
    elif witness.stands_in_for:
        found = _WITNESS_STANDING_IN.make_problem(witness.id, what)
        yield found if witness.free_bytes else replace(found, severity="critical")
    elif not witness.free_bytes:
        what += "; once small files have filled the rest of its disk, an outage would stop all writes"
        yield _WITNESS_UNPREPARED.make_problem(witness.id, what)


def find_cloned_members(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    members = [member for view in probes if view.status is not None for member in view.status.members]
    for name, host in sorted({(member.id, member.clone_host) for member in members if member.clone_host}):
        yield _CLONE.make_problem(
            name, f"a clone with a copy of its data directory is running on {host}; the members reject the clone"
        )
