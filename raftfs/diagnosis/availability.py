"""Checks that the members are reachable, have one leader, and can tolerate a failure."""

from collections.abc import Iterator
from typing import Final
from urllib.parse import urlsplit

from raftfs.common.net.addresses import is_ip_address
from raftfs.common.wording import plural
from raftfs.diagnosis.advice import MTU_ADVICE
from raftfs.diagnosis.results import HealthProblem, MemberProbe, ProblemTemplate
from raftfs.models import ClusterStatus, Member

_MEMBER_DOWN: Final = ProblemTemplate(
    "warning",
    "member",
    "check its host, its service and its log; if its disk is lost, replace the member with `raftfs cluster replace`",
)
_NAMED_MEMBER_DOWN: Final = _MEMBER_DOWN._replace(
    advice=f"{_MEMBER_DOWN.advice}. If it runs, its host name may resolve to a loopback address such as 127.0.1.1 "
    "there: set client_listen and peer_listen"
)
_LISTENS_ON_LOOPBACK: Final = ProblemTemplate(
    "warning",
    "listen",
    "set client_listen and peer_listen in its configuration, for example to 0.0.0.0 with the same ports, and restart "
    "it; site.yml does that",
)
_URL_NOT_STORED: Final = ProblemTemplate(
    "warning", "member", "correct the configuration, or store the new addresses with `raftfs cluster move`"
)
_WRONG_NODE: Final = ProblemTemplate(
    "critical", "member", "correct the addresses: each member's url must point to that member's own node"
)
_NO_QUORUM: Final = ProblemTemplate(
    "critical",
    "quorum",
    "start members until a majority is running; only if their disks are permanently lost, run `raftfs cluster recover "
    "--dry-run`",
)
_NO_LEADER: Final = ProblemTemplate(
    "critical",
    "leader",
    "make sure that a majority of the members is running and that they can reach each other's peer ports. "
    f"If they can connect, {MTU_ADVICE}",
)
_TWO_LEADERS: Final = ProblemTemplate(
    "critical",
    "leader",
    "stop all but one of these leaders and preserve all data directories: this should never happen",
)
_NO_LEADER_CONTACT: Final = ProblemTemplate(
    "warning",
    "leader",
    "check that it can reach the peer ports of the other members, and that they can reach its peer port. "
    f"If they can connect, {MTU_ADVICE}",
)
_SINGLE_MEMBER: Final = ProblemTemplate("warning", "redundancy", "add two members with `raftfs cluster add`")
_EVEN_VOTERS: Final = ProblemTemplate("warning", "redundancy", "add or remove a member to get an odd number of voters")


def _voters(status: ClusterStatus) -> list[Member]:
    return [member for member in status.members if member.role != "learner"]


def find_reachability_problems(first: ClusterStatus, probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    voters = {member.id for member in _voters(first)}
    up = {view.id for view in probes if view.status is not None} & voters
    majority = len(voters) // 2 + 1
    for view in probes:
        if view.status is None:
            spare = len(up) - majority
            rest = (
                ""
                if spare < 0
                else f"; the cluster can tolerate {plural(spare, 'more failure')}"
                if spare
                else "; the cluster cannot tolerate another failure"
            )
            is_named = not is_ip_address(urlsplit(view.url).hostname or "")
            template = _NAMED_MEMBER_DOWN if is_named else _MEMBER_DOWN
            if not view.peer_error:
                template = template._replace(advice=f"{template.advice}. If only larger responses hang, {MTU_ADVICE}")
            yield template.make_problem(
                view.id, f"does not respond at {view.url}: {view.error}; {_describe_peer_port(view)}{rest}"
            )
        elif view.report is not None and (view.report.id, view.status.cluster_id) != (view.id, first.cluster_id):
            who = f"{view.report.id} of cluster {view.status.cluster_id}"
            yield _WRONG_NODE.make_problem(view.id, f"{view.url} is served by a different node: {who}")
        elif len({view.status.identity, first.identity} - {None}) > 1:
            yield _WRONG_NODE.make_problem(view.id, f"{view.url} belongs to a different cluster with the same name")
    if len(up) < majority:
        yield _NO_QUORUM.make_problem(
            "cluster",
            f"no quorum: only {len(up)} of {len(voters)} voting members respond, so writes fail and only stale "
            "reads are served",
        )


def find_listen_problems(first: ClusterStatus, probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    reports = [first.node, *(probe.report for probe in probes)]
    problems = {report.id: report.listen_problem for report in reports if report and report.listen_problem}
    template = _LISTENS_ON_LOOPBACK if first.quorum else _LISTENS_ON_LOOPBACK._replace(severity="critical")
    for member, problem in problems.items():
        yield template.make_problem(member, problem)


def find_changed_urls(status: ClusterStatus) -> Iterator[HealthProblem]:
    for member in status.members:
        if member.configured_url is not None:
            what = f"is configured with {member.configured_url}, but the cluster has stored {member.url}"
            yield _URL_NOT_STORED.make_problem(member.id, what)


def _describe_peer_port(probe: MemberProbe) -> str:
    """Describe whether an unresponsive member's peer port is reachable. A firewall may block it for non-members."""
    if probe.peer_error:
        return f"its peer port is also unreachable: {probe.peer_error}"
    return "its peer port accepts connections"


def find_leader_problems(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    """Report a missing leader, two leaders, and members that have no contact with the leader. A member keeps naming an
    unresponsive leader, so the check relies on ``quorum``, which indicates recent contact."""
    claims = {
        (view.status.term, view.status.leader.id)
        for view in probes
        if view.status is not None and view.status.leader is not None and view.status.quorum
    }
    if not claims:
        yield _NO_LEADER.make_problem("cluster", "none of the responding members is in contact with a leader")
        return
    newest = max(term for term, _ in claims)
    leaders = sorted(leader for term, leader in claims if term == newest)
    if len(leaders) > 1:
        yield _TWO_LEADERS.make_problem("cluster", f"two leaders in term {newest}: {', '.join(leaders)}")
    for view in probes:
        status = view.status
        if status is not None and (status.leader is None or not status.quorum or status.term < newest):
            yield _NO_LEADER_CONTACT.make_problem(
                view.id, "is not in contact with the leader, although other members are"
            )


def find_redundancy_problems(first: ClusterStatus) -> Iterator[HealthProblem]:
    """Report a cluster with one member (no replication) or an even number of voters (no gain in fault tolerance)."""
    count = len(_voters(first))
    if count == 1 and len(first.members) == 1:
        yield _SINGLE_MEMBER.make_problem("cluster", "the cluster has a single member, so the data is not replicated")
    elif count % 2 == 0:
        yield _EVEN_VOTERS.make_problem(
            "cluster", f"a cluster of {count} voters tolerates no more failures than a cluster of {count - 1}"
        )
