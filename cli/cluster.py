"""``raftfs cluster``: show and change the members, the leader and the settings of a cluster."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import TYPE_CHECKING, Annotated, Final

import typer

from raftfs import limits
from raftfs.errors import DeadlineExceeded, InvalidRequest, NotFound, Unavailable
from raftfs_cli import connection, output
from raftfs_cli.erasure import wait_until_erased
from raftfs_cli.patience import Patience

if TYPE_CHECKING:
    from raftfs.client import AsyncClient
    from raftfs.models import ClusterStatus, FormatRange, Member, PlacementReport

_POLL_S: Final = 0.5
_QUIET_S: Final = 3.0  # before the first reason for waiting is shown, and between two of them

app = typer.Typer(help="Show and change the members of a cluster.")


@app.command()
@connection.asking
def status() -> None:
    """Show the leader and the members, as the answering server sees them. Works without a quorum, too.

    LAG: log entries behind the leader. MISSING: chunks that the member's disk does not have yet. FORMATS: data formats
    that the member's release supports. ROLE: a learner does not vote yet, and a rejoining member is fetching data that
    were damaged.
    """
    found = connection.run(lambda client: client.cluster_status())
    output.result(found, *_status_lines(found))


@app.command()
@connection.asking
def capacity() -> None:
    """Show how much the cluster can hold, and which part of the large files each member has.

    Names, small files and the log are on all members. SLOTS: how many of 256 parts of the large files a member holds.
    MISSING: what it has still to fetch of them.
    """
    found = connection.run(lambda client: client.cluster_placement())
    output.result(found, *_placement_lines(found))


@app.command()
@connection.asking
def place(
    copies: Annotated[
        str | None, typer.Option(metavar="N", help='On how many members each large file lies; "all": on every one.')
    ] = None,
    without: Annotated[
        list[str] | None, typer.Option(metavar="ID", help="Drain this member, before its removal; repeatable.")
    ] = None,
    with_members: Annotated[
        list[str] | None, typer.Option("--with", metavar="ID", help="Cancel the drain of this member; repeatable.")
    ] = None,
    with_all: Annotated[bool, typer.Option("--with-all", help="Cancel all drains.")] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would move.")] = False,
) -> None:
    """Choose on which members large files lie, so that the cluster holds more than its smallest disk.

    Run it after machines were added, and before one is removed. The members then move what has to move in the
    background, and files can be read and written meanwhile. What is not given stays as it is: a draining member
    keeps draining until --with or --with-all cancels that.
    """
    if without and with_all:
        raise typer.BadParameter("--without and --with-all exclude each other")
    number, leaving = _parse_copies(copies), [] if with_all else without or None
    call = connection.run(
        lambda client: (
            client.cluster_placement(copies=number, without=leaving, with_members=with_members or (), plan=True)
            if dry_run
            else client.cluster_place(copies=number, without=leaving, with_members=with_members or ())
        )
    )
    output.result(call, *_placement_lines(call))


def _parse_copies(text: str | None) -> int | None:
    if text is None:
        return None
    if text == "all":
        return 0
    if not (text.isascii() and text.isdigit()):
        raise typer.BadParameter(f'--copies takes a number or "all", not {text!r}')
    return int(text)


Force = Annotated[
    bool, typer.Option("--force", help="Proceed even if others lack chunks. Those that only this member has are lost.")
]
Wait = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until the member has caught up and votes.")]
Peer = Annotated[
    str | None, typer.Option(metavar="HOST:PORT", help="New address of its peer port. Default: no change.")
]
Url = Annotated[str | None, typer.Option(metavar="URL", help="New URL of its HTTP API. Default: no change.")]


@app.command()
@connection.asking
def add(
    member: Annotated[str, typer.Argument(metavar="ID", help="Id of the new member, as in its configuration.")],
    peer: Annotated[str, typer.Option(metavar="HOST:PORT", help="Address of its peer port.")],
    url: Annotated[str, typer.Option(metavar="URL", help="URL of its HTTP API.")],
    wait: Wait = True,
) -> None:
    """Add a member. Start its node with an empty data directory. It votes once it has the log and all chunks."""
    _change_and_wait(lambda client: client.cluster_add(member, peer, url), wait)


@app.command()
@connection.asking
def replace(
    member: Annotated[str, typer.Argument(metavar="ID", help="Id of the member whose machine or disk is lost.")],
    peer: Peer = None,
    url: Url = None,
    force: Force = False,
    wait: Wait = True,
) -> None:
    """Replace a lost member by a node with an empty data directory. The cluster never accepts the old data directory
    again."""
    _change_and_wait(
        lambda client: client.cluster_replace(member, peer, url, force=force, on_wait=_Reasons().show), wait
    )


@app.command()
@connection.asking
def move(
    member: Annotated[str, typer.Argument(metavar="ID", help="Id of the member that has a new address.")],
    peer: Peer = None,
    url: Url = None,
) -> None:
    """Change the addresses of a member that keeps its data. Start its node with the new addresses first."""
    if peer is None and url is None:
        raise InvalidRequest("--peer or --url says where the member is now")
    found = connection.run(lambda client: client.cluster_move(member, peer, url))
    output.result(found, f"{found.id}: {found.peer}, {found.url}")


@app.command()
@connection.asking
def remove(
    member: Annotated[str, typer.Argument(metavar="ID", help="Id of the member to remove.")], force: Force = False
) -> None:
    """Remove a member. Then stop its node and delete its data directory.

    The command waits until the other members have every chunk of this one, for at most --timeout.
    """
    connection.run(lambda client: client.cluster_remove(member, force=force, on_wait=_Reasons().show))
    output.result({"removed": member}, f"{member}: removed")


@app.command()
@connection.asking
def transfer(
    to: Annotated[
        str | None, typer.Argument(metavar="ID", help="Id of the new leader. Default: the newest log.")
    ] = None,
) -> None:
    """Make another member the leader. No write is lost."""

    async def work(client: AsyncClient) -> ClusterStatus:
        await client.cluster_transfer(to)
        return await client.cluster_status()

    found = connection.run(work)
    output.result({"leader": found.leader}, f"leader: {found.leader.id if found.leader else 'not elected yet'}")


@app.command()
@connection.asking
def wait(
    away: Annotated[
        list[str] | None, typer.Option("--away", metavar="ID", help="Do not wait for this member; repeatable.")
    ] = None,
    erased: Annotated[
        bool, typer.Option("--erased", help="Wait instead until all members have erased the forgotten versions.")
    ] = False,
) -> None:
    """Wait until all members are reachable and have all data. Only then can you stop another one safely."""
    if erased:
        if away:
            raise typer.BadParameter("--erased and --away exclude each other")
        output.result(connection.run(wait_until_erased), "all forgotten versions are erased from all members")
        return
    found = connection.run(lambda client: client.cluster_wait(away or (), on_wait=_Reasons().show))
    there = ", ".join(member.id for member in found.members if member.id not in (away or ()))
    lost = max((member.lost_chunks or 0 for member in found.members), default=0)
    but = f", except for at least {lost} lost chunks, which no member has (see raftfs doctor)" if lost else ""
    output.result(found, f"{there}: complete{but}")


@app.command()
@connection.asking
def settings(
    changes: Annotated[
        list[str] | None, typer.Argument(metavar="NAME=NUMBER...", help="Settings to change. NAME= restores a default.")
    ] = None,
) -> None:
    """Show or change how much history is kept.

    Replaced and removed versions are kept for history_age_s seconds, but at most history_versions of each file.
    """
    wanted = dict(map(_parse_setting, changes or []))
    found = connection.run(
        lambda client: client.cluster_configure(wanted) if wanted else client.cluster_settings()
    ).model_dump()
    output.result(found, *(f"{name}={value}" for name, value in found.items()))


def _parse_setting(text: str) -> tuple[str, int | None]:
    name, equals, value = text.partition("=")
    if not equals or (value and not (value.isascii() and value.isdigit())):
        raise InvalidRequest(f"{text!r} is not like history_age_s=86400")
    return name, int(value) if value else None


class _Reasons:
    """Shows why a command waits, at a pace that can be read."""

    def __init__(self) -> None:
        self._shown, self._shown_s = "", time.monotonic()

    def show(self, reason: str) -> None:
        if reason != self._shown and time.monotonic() - self._shown_s >= _QUIET_S:
            self._shown, self._shown_s = reason, time.monotonic()
            output.say(f"waiting: {reason}")


def _change_and_wait(change: Callable[[AsyncClient], Awaitable[Member]], wait: bool) -> None:
    """Make the change, and show the progress of the new member until it votes."""

    async def work(client: AsyncClient) -> Member:
        patience, said = Patience(), ""
        member = await change(client)
        line = _progress_text(member)
        while wait and member.role == "learner":
            if line != said:
                output.say(line)
                said = line
            await patience.pause(_POLL_S, line, line)
            try:
                found = {one.id: one for one in (await client.cluster_status()).members}
            except (Unavailable, DeadlineExceeded) as error:
                line = f"{member.id}: progress unknown: {error.detail}"
                continue
            if member.id not in found:
                raise NotFound(f"{member.id} was removed meanwhile")
            member = found[member.id]
            line = _progress_text(member)
        return member

    member = connection.run(work)
    later = ", votes when it has caught up" if member.role == "learner" else ""
    output.result(member, f"{member.id}: {member.role}{later}")


def _progress_text(member: Member) -> str:
    if not member.reachable:
        reason = f" ({member.refused})" if member.refused else ""
        return f"{member.id}: waiting for its node at {member.peer}{reason}"
    if member.missing_chunks is None:
        return f"{member.id}: {member.lag or 0} entries behind, chunks not counted yet"
    full = "; its disk is full" if member.full else ""
    return f"{member.id}: {member.lag or 0} entries and {member.missing_chunks} chunks behind{full}"


def _status_lines(found: ClusterStatus) -> list[str]:
    leader = found.leader.id if found.leader else "none"
    health = "yes" if found.quorum else "NO (nothing can be written, and only stale reads are answered)"
    rows: list[tuple[object, ...]] = [
        (
            member.id,
            "rejoining" if member.rejoining else member.role,
            "yes" if member.reachable else "NO",
            *("-" if value is None else value for value in (member.applied_index, member.lag, member.missing_chunks)),
            _format_range(member.formats),
            member.url,
            member.peer,
        )
        for member in found.members
    ]
    reachable, refusing = {m.id for m in found.members if m.reachable}, {m.id for m in found.members if m.refused}
    head = ("ID", "ROLE", "REACHABLE", "APPLIED", "LAG", "MISSING", "FORMATS", "URL", "PEER")
    return [
        f"cluster {found.cluster_id}: leader {leader}, term {found.term}, revision {found.revision}, "
        f"format {'-' if found.format is None else found.format}, quorum {health}"
        + (f", identity {found.identity}" if found.identity else ""),
        *output.columns([head, *rows], right=[3, 4, 5]),
        *(f"{m.id} refuses the node that answered: {m.refused}" for m in found.members if m.refused),
        *(
            f"{m.id} cannot connect to {peer}: {reason}"
            for m in found.members
            for peer, reason in (m.cannot_connect or {}).items()
            if peer in reachable or (found.node is not None and found.node.id == m.id and peer not in refusing)
        ),
        *(f"{m.id} is rejoining: {m.rejoining}" for m in found.members if m.rejoining),
        *(f"{m.id} has a running clone on {m.clone_host}: stop it" for m in found.members if m.clone_host),
        *(one.text for one in (found.node.checks if found.node else ()) if one.name == "members" and not one.ok),
        *(f"{m.id} has another state than the node that says this" for m in found.members if m.differs),
        *(
            f"the clock of {m.id} is {_span(m.clock_ahead_ms)} {'ahead of' if m.clock_ahead_ms > 0 else 'behind'} the "
            "cluster's time"
            for m in found.members
            if m.clock_ahead_ms is not None and abs(m.clock_ahead_ms) > limits.CLOCK_WRONG_MS
        ),
        *(f"the disk of {m.id} is full: it takes no new bytes" for m in found.members if m.full),
        *(f"{m.id} has not erased all forgotten versions: {m.erasing}" for m in found.members if m.erasing),
        *(
            [f"snapshots keep {found.forgotten_in_snapshots} forgotten versions from being erased"]
            if found.forgotten_in_snapshots
            else []
        ),
        *(f"{m.id} is leaving: it gets no chunks" for m in found.members if m.leaving),
        *([f"of {found.slots_short} of 256 slots too few members have every chunk"] if found.slots_short else []),
        *(
            f"{m.id} lacks {output.human_bytes(m.missing_bytes)}, which have a copy less"
            for m in found.members
            if m.missing_bytes
        ),
        *(
            f"{m.id} lacks {m.lost_chunks} chunks of which no member has an undamaged copy: see its log"
            for m in found.members
            if m.lost_chunks
        ),
        *(
            [f"the time of the data is {_span(found.time_ahead_ms)} ahead of the members' clocks: nothing ends by age"]
            if found.time_ahead_ms
            else []
        ),
    ]


def _placement_lines(found: PlacementReport) -> list[str]:
    def size(count: int | None) -> str:
        return "unknown, as a member does not answer" if count is None else output.human_bytes(count)

    plan = found.plan
    where = f"{found.copies} members" if found.copies else "every member"
    rows: list[tuple[object, ...]] = [
        (
            member.id,
            "-" if member.disk_bytes is None else output.human_bytes(member.disk_bytes),
            member.slots,
            "-" if member.missing_bytes is None else output.human_bytes(member.missing_bytes),
            *(() if plan is None else (member.planned_slots, output.human_bytes(member.fetch_bytes or 0))),
            "leaves" if member.leaving else "",
        )
        for member in found.members
    ]
    head = ("ID", "DISK", "SLOTS", "MISSING", *(() if plan is None else ("PLANNED", "FETCHES")), "")
    lines = [
        f"large files are on {where}: {output.human_bytes(found.used_bytes)} used, {size(found.capacity_bytes)} fit",
        *output.columns([head, *rows], right=[*range(1, len(head) - 1)]),
    ]
    if plan is not None:
        lines.append(
            f"with {plan.copies or 'all'} copies, {size(plan.capacity_bytes)} fit; "
            f"{output.human_bytes(plan.moved_bytes)} move, which takes about {timedelta(seconds=plan.moved_s)}"
        )
        if plan.capacity_bytes is not None and plan.capacity_bytes < found.used_bytes:
            lines.append("warning: the files do not fit, so disks will fill up; add a member, or delete files")
    if found.with_one_more_bytes is not None:
        lines.append(f"with one more member, {output.human_bytes(found.with_one_more_bytes)} fit")
    return lines


def _span(ms: int) -> str:
    """Return a time span in words: "1:30:00"."""
    return str(timedelta(seconds=abs(ms) // 1000))


def _format_range(understood: FormatRange | None) -> str:
    if understood is None:
        return "-"
    return str(understood.max) if understood.min == understood.max else f"{understood.min}-{understood.max}"
