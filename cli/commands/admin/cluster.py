"""``raftfs cluster``: show and change the members, the leader and the settings of a cluster."""

import time
from collections.abc import Awaitable, Callable
from datetime import timedelta
from functools import partial
from typing import Annotated, Any, Final

import typer

from raftfs import limits
from raftfs.common.amounts import parse_whole_seconds
from raftfs.common.wording import plural
from raftfs.errors import DeadlineExceeded, InvalidRequest, NotFound, RaftfsError, Unavailable, UnknownOutcome
from raftfs_cli.arguments import connection
from raftfs_cli.arguments.deadline import WaitDeadline
from raftfs_cli.arguments.history_shortening import find_drastic_settings, guard_for_setting
from raftfs_cli.commands.admin import bench, fsck, recover
from raftfs_cli.commands.erasure_wait import wait_until_erased
from raftfs_cli.terminal import output
from raftfs_cli.terminal.confirmation import Confirmation, Yes
from raftfs_cli.terminal.disk_usage import usage_lines
from raftfs_cli.terminal.public_access import reporting_activation
lazy from raftfs.client import AsyncClient
lazy from raftfs.diagnosis import explain_unknown_usage
lazy from raftfs.models import ClusterStatus, FormatRange, Member, PlacementReport

_STATUS_HEADINGS: Final = ("ID", "ROLE", "REACHABLE", "APPLIED", "LAG", "MISSING", "FORMATS", "URL", "PEER")
_POLL_S: Final = 0.5
_MESSAGE_INTERVAL_S: Final = 3.0  # minimum time before the first "waiting" message, and between two of them


app = typer.Typer(help="Show cluster status, and manage members, placement and settings.")


@app.command()
@connection.with_client_options
def status() -> None:
    """Show the leader and the state of each member, as seen by the responding node. Also works without a quorum.

    ROLE: a learner does not vote yet; a rejoining member is fetching data again after corruption. APPLIED: index of the
    last applied Raft log entry. LAG: number of log entries that the member is behind the leader. MISSING: number of
    chunks that the member has yet to fetch. FORMATS: data format versions that the member's release supports.
    """
    found = connection.run_with_client(lambda client: client.admin.cluster.status())
    output.result(found, *_cluster_status_lines(found))


@app.command()
@connection.with_client_options
def capacity() -> None:
    """Show the cluster's storage capacity, what uses each member's disk, and how to free space on a nearly full one.

    Metadata, small files and the Raft log are stored on every member. The chunks of large files are divided into 256
    placement slots. SLOTS: number of slots assigned to the member. MISSING: data in those slots that the member has yet
    to fetch. If the cluster has a witness, a line says how long an outage of a data node may last.

    The table of uses requires admin:/. Data that several uses share is counted once, for the first of: files, locks,
    history policies, snapshots, open files, history, uploads.
    """
    found = connection.run_with_client(lambda client: client.admin.cluster.placement())
    try:
        usage = connection.run_with_client(lambda client: client.admin.cluster.usage())
        unknown = None
    except RaftfsError as error:
        usage = []
        unknown = explain_unknown_usage(error)
    output.result(
        found.model_dump() | {"usage": [one.model_dump() for one in usage], "usage_unknown": unknown},
        *_placement_lines(found),
        "",
        *(usage_lines(usage) if unknown is None else [unknown]),
    )


@app.command()
@connection.with_client_options
def place(
    copies: Annotated[
        str | None, typer.Option(metavar="N", help='Replication factor of large files, or "all" for every member.')
    ] = None,
    without: Annotated[
        list[str] | None, typer.Option(metavar="ID", help="Drain this member before removing it; repeatable.")
    ] = None,
    with_members: Annotated[
        list[str] | None, typer.Option("--with", metavar="ID", help="Cancel the drain of this member; repeatable.")
    ] = None,
    with_all: Annotated[bool, typer.Option("--with-all", help="Cancel all drains.")] = False,
    witness: Annotated[
        list[str] | None,
        typer.Option(metavar="ID", help="Make this member the witness, which stores large files only in an outage."),
    ] = None,
    no_witness: Annotated[bool, typer.Option("--no-witness", help="Make the witness a data node.")] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the rebalancing plan without applying it.")] = False,
) -> None:
    """Set the replication factor of large files, choose a witness, drain members, and rebalance data.

    With a replication factor below the number of members, the cluster can store more than its smallest disk. Run this
    command after adding members and before removing one. Rebalancing runs in the background, and files remain readable
    and writable. Settings that you omit are unchanged: a member keeps draining until you cancel that with --with or
    --with-all.

    For two large machines and a small one, use --copies 2 and make the small one the witness. It votes and stores
    metadata and small files. While a data node is down, it also stores the second replica of new large files.
    """
    if without and with_all:
        raise typer.BadParameter("--without and --with-all cannot be used together")
    number, draining = _parse_replication_factor(copies), [] if with_all else without or None
    staying, chosen = with_members or (), _parse_witness(witness or [], no_witness)
    report = connection.run_with_client(
        lambda client: (
            client.admin.cluster.placement(
                copies=number, without=draining, with_members=staying, witness=chosen, plan=True
            )
            if dry_run
            else client.admin.cluster.place(copies=number, without=draining, with_members=staying, witness=chosen)
        )
    )
    output.result(report, *_placement_lines(report))


def _parse_witness(names: list[str], no_witness: bool) -> str | None:
    if names and no_witness:
        raise typer.BadParameter("--witness and --no-witness cannot be used together")
    if len(names) > 1 or "" in names:
        raise typer.BadParameter("--witness takes the ID of one member")
    return "" if no_witness else next(iter(names), None)


def _parse_replication_factor(text: str | None) -> int | None:
    if text is None:
        return None
    if text == "all":
        return 0
    if not (text.isascii() and text.isdigit()):
        raise typer.BadParameter(f'--copies takes a number or "all", not {text!r}')
    return int(text)


Force = Annotated[
    bool,
    typer.Option(
        "--force", help="Proceed even if other members are missing chunks. Chunks stored only on this member are lost."
    ),
]
Wait = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until the member has caught up and is a voter.")]
Peer = Annotated[
    str | None, typer.Option(metavar="HOST:PORT", help="New peer address of the member. Default: unchanged.")
]
Url = Annotated[str | None, typer.Option(metavar="URL", help="New HTTP API URL of the member. Default: unchanged.")]


@app.command()
@connection.with_client_options
def add(
    member: Annotated[
        str, typer.Argument(metavar="ID", help="ID of the new member, as set in its configuration file.")
    ],
    peer: Annotated[str, typer.Option(metavar="HOST:PORT", help="Peer address of the member.")],
    url: Annotated[str, typer.Option(metavar="URL", help="HTTP API URL of the member.")],
    wait: Wait = True,
) -> None:
    """Add a member to the cluster. Start its node with an empty data directory. It joins as a learner, and becomes a
    voter once it has caught up."""
    _add_member_and_await_promotion(lambda client: client.admin.cluster.add(member, peer, url), wait)


@app.command()
@connection.with_client_options
def replace(
    member: Annotated[str, typer.Argument(metavar="ID", help="ID of the member whose host or disk was lost.")],
    peer: Peer = None,
    url: Url = None,
    force: Force = False,
    wait: Wait = True,
) -> None:
    """Replace a lost member with a node that has an empty data directory. The cluster permanently rejects the old data
    directory."""
    _add_member_and_await_promotion(
        lambda client: _outlast_scrubs(client, partial(client.admin.cluster.replace, member, peer, url, force=force)),
        wait,
    )


@app.command()
@connection.with_client_options
def move(
    member: Annotated[str, typer.Argument(metavar="ID", help="ID of the member whose address has changed.")],
    peer: Peer = None,
    url: Url = None,
) -> None:
    """Change the addresses of a member, keeping its data. Start its node with the new addresses first."""
    if peer is None and url is None:
        raise InvalidRequest("specify the member's new address with --peer, --url or both")
    found = connection.run_with_client(lambda client: client.admin.cluster.move(member, peer, url))
    output.result(found, f"{found.id}: {found.peer}, {found.url}")


@app.command()
@connection.with_client_options
def remove(
    member: Annotated[str, typer.Argument(metavar="ID", help="ID of the member to remove.")], force: Force = False
) -> None:
    """Remove a member from the cluster. Afterwards, stop its node and delete its data directory.

    The command first waits, for at most --timeout, until all of the member's chunks are replicated to other members.
    """
    connection.run_with_client(
        lambda client: _outlast_scrubs(client, partial(client.admin.cluster.remove, member, force=force))
    )
    output.result({"removed": member}, f"{member}: removed")


@app.command()
@connection.with_client_options
def transfer(
    to: Annotated[
        str | None, typer.Argument(metavar="ID", help="ID of the new leader. Default: the best-suited follower.")
    ] = None,
) -> None:
    """Transfer leadership to another member. No writes are lost."""

    async def work(client: AsyncClient) -> ClusterStatus:
        await client.admin.cluster.transfer(to)
        return await client.admin.cluster.status()

    found = connection.run_with_client(work)
    output.result({"leader": found.leader}, f"leader: {found.leader.id if found.leader else 'not elected yet'}")


@app.command()
@connection.with_client_options
def wait(
    away: Annotated[
        list[str] | None, typer.Option("--away", metavar="ID", help="Do not wait for this member; repeatable.")
    ] = None,
    erased: Annotated[
        bool,
        typer.Option(
            "--erased", help="Wait instead until all members have erased the versions deleted with `history delete`."
        ),
    ] = False,
) -> None:
    """Wait until all members are reachable and have caught up. Only then is it safe to stop the next member."""
    if erased:
        if away:
            raise typer.BadParameter("--erased and --away cannot be used together")
        output.result(
            connection.run_with_client(wait_until_erased), "all forgotten versions have been erased from all members"
        )
        return
    found = connection.run_with_client(
        lambda client: client.admin.cluster.wait(away or (), on_wait=_WaitReasonPrinter().show)
    )
    there = ", ".join(member.id for member in found.members if member.id not in (away or ()))
    lost = max((member.lost_chunks or 0 for member in found.members), default=0)
    but = f", except for at least {plural(lost, 'chunk')} lost on all members (see `raftfs doctor`)" if lost else ""
    output.result(found, f"{there}: up to date{but}")


@app.command()
@connection.with_client_options
def settings(
    changes: Annotated[
        list[str] | None, typer.Argument(metavar="NAME=NUMBER...", help="Settings to change. NAME= restores a default.")
    ] = None,
    yes: Yes = False,
) -> None:
    """Show or change the settings for retention, scheduled snapshots, single sign-on and S3.

    Overwritten and deleted versions are kept for history_age_s, up to history_versions versions per file. A snapshot is
    created every snapshot_every_s (0: never) and kept for snapshot_keep_s; with snapshot_locked=1, nobody can delete it
    before then. retention_days_max limits new locks. A session lasts session_s, and a personal key personal_key_s after
    its owner's last sign-in. ignore_public_acls=1 suspends every public-read ACL and public share with listing.
    allow_anonymous_writes=1 lets bucket policies allow uploads and deletions without credentials.
    encrypted_storage=1 declares that you have encrypted every node's disk, so that S3 accepts requests for AES256.
    Settings that end in _s take seconds, or a duration such as 6h or 6mo. On a terminal, reducing the history to less
    than half needs a confirmation.
    """
    confirmation = Confirmation(yes=yes)
    updates = dict(_parse_setting(text, confirmation) for text in changes or [])
    if confirmation.is_interactive and updates:
        for warning in connection.run_with_client(lambda client: find_drastic_settings(client, updates)):
            confirmation.warn(warning)
    confirmation.ask_if_warned()

    async def change(client: AsyncClient) -> dict[str, Any]:
        async with reporting_activation(client, "/", updates):
            cluster = client.admin.cluster
            current = await (cluster.set_settings(updates) if updates else cluster.settings())
        return current.model_dump(exclude_none=True)

    found = connection.run_with_client(change)
    output.result(found, *(f"{name}={value}" for name, value in found.items()))


@app.command()
@connection.with_client_options
def cors(
    origins: Annotated[
        list[str] | None,
        typer.Argument(metavar="ORIGIN...", help="Such as https://app.example.org, 'https://*.example.org' or '*'."),
    ] = None,
    off: Annotated[bool, typer.Option("--off", help="Allow no origin.")] = False,
) -> None:
    """Show or replace the origins whose web pages may use the HTTP API, and S3 buckets that have no CORS rules."""
    if off and origins:
        raise typer.BadParameter("cannot be combined with origins", param_hint="--off")

    async def work(client: AsyncClient) -> list[str]:
        if off or origins:
            await client.admin.cluster.set_cors(origins or [])
        return await client.admin.cluster.cors()

    found = connection.run_with_client(work)
    output.result({"origins": found}, *(found or ["off"]))


def _parse_setting(text: str, confirmation: Confirmation) -> tuple[str, int | None]:
    name, equals, value = text.partition("=")
    if name.endswith("_s") and value:
        guard = guard_for_setting(name, confirmation.warn_about(name))
        try:
            return name, parse_whole_seconds(value, unit="s", on_bare_m=guard)
        except InvalidRequest as error:
            raise InvalidRequest(f"{name}: {error.detail}") from None
    if not equals or (value and not (value.isascii() and value.isdigit())):
        raise InvalidRequest(f"{text!r} is not of the form NAME=NUMBER, such as history_age_s=86400 (or 1d)")
    return name, int(value) if value else None


class _WaitReasonPrinter:
    """Prints why a command is waiting, throttled to a readable rate."""

    def __init__(self) -> None:
        self._last_reason, self._last_printed_s = "", time.monotonic()

    def show(self, reason: str) -> None:
        if reason != self._last_reason and time.monotonic() - self._last_printed_s >= _MESSAGE_INTERVAL_S:
            self._last_reason, self._last_printed_s = reason, time.monotonic()
            output.say(f"waiting: {reason}")


async def _outlast_scrubs[T](client: AsyncClient, change: Callable[..., Awaitable[T]]) -> T:
    """Request a removal or replacement. Without --timeout, repeat it while the members verify their data for it, which
    can take hours."""
    printer = _WaitReasonPrinter()
    deadline = WaitDeadline()
    was_scrubbing = False
    while True:
        try:
            return await change(on_wait=printer.show)
        except (Unavailable, DeadlineExceeded, UnknownOutcome) as error:
            if deadline.is_fixed:
                raise
            try:
                progress = [report.bytes for report in await client.admin.cluster.scrub() if report.unthrottled]
            except RaftfsError:
                raise error from None
            # The scrubs may have ended just before the attempt did.
            if not progress and (not was_scrubbing or isinstance(error, UnknownOutcome)):
                raise
            was_scrubbing = bool(progress)
            await deadline.sleep(_POLL_S, progress, error.detail)


def _add_member_and_await_promotion(change: Callable[[AsyncClient], Awaitable[Member]], wait: bool) -> None:
    """Apply a membership change and, with ``wait``, print the new member's progress until it becomes a voter."""

    async def work(client: AsyncClient) -> Member:
        deadline, last_line = WaitDeadline(), ""
        member = await change(client)
        line = _catch_up_progress_text(member)
        while wait and member.role == "learner":
            if line != last_line:
                output.say(line)
                last_line = line
            await deadline.sleep(_POLL_S, line, line)
            try:
                found = {one.id: one for one in (await client.admin.cluster.status()).members}
            except (Unavailable, DeadlineExceeded) as error:
                line = f"{member.id}: progress unknown: {error.detail}"
                continue
            if member.id not in found:
                raise NotFound(f"{member.id} was removed from the cluster while it was catching up")
            member = found[member.id]
            line = _catch_up_progress_text(member)
        return member

    member = connection.run_with_client(work)
    later = ", becomes a voter when it has caught up" if member.role == "learner" else ""
    output.result(member, f"{member.id}: {member.role}{later}")


def _catch_up_progress_text(member: Member) -> str:
    if not member.reachable:
        reason = f" ({member.refused})" if member.refused else ""
        return f"{member.id}: waiting for its node at {member.peer}{reason}"
    if member.state_transfer:
        return f"{member.id}: fetching a state snapshot: {member.state_transfer}"
    behind = plural(member.lag or 0, "log entry", "log entries")
    if member.missing_chunks is None:
        return f"{member.id}: {behind} behind, missing chunks not counted yet"
    full = "; its disk is full" if member.full else ""
    return f"{member.id}: {behind} and {plural(member.missing_chunks, 'chunk')} behind{full}"


def _cluster_status_lines(found: ClusterStatus) -> list[str]:
    leader = found.leader.id if found.leader else "none"
    health = "yes" if found.quorum else "NO (writes are unavailable; only stale reads are served)"
    rows: list[tuple[object, ...]] = [
        (
            member.id,
            "rejoining" if member.rejoining else member.role,
            "yes" if member.reachable else "NO",
            *(
                "-" if value is None else value
                for value in (member.applied_index, member.lag, member.under_replicated_chunks)
            ),
            _supported_formats_text(member.formats),
            member.url,
            member.peer,
        )
        for member in found.members
    ]
    return [
        f"cluster {found.cluster_id}: leader {leader}, term {found.term}, revision {found.revision}, "
        f"format {'-' if found.format is None else found.format}, quorum {health}"
        + (f", identity {found.identity}" if found.identity else ""),
        *output.align_columns([_STATUS_HEADINGS, *rows], right=[3, 4, 5]),
        *([found.witness.describe()] if found.witness else []),
        *_cluster_problem_lines(found),
        *(member.address_problem for member in found.members if member.address_problem),
        *(reader.describe() for reader in found.readers),
    ]


def _cluster_problem_lines(found: ClusterStatus) -> list[str]:
    reachable, rejecting = {m.id for m in found.members if m.reachable}, {m.id for m in found.members if m.refused}
    return [
        *(f"{m.id} rejects connections from the responding node: {m.refused}" for m in found.members if m.refused),
        *(
            f"{m.id} cannot connect to {peer}: {reason}"
            for m in found.members
            for peer, reason in (m.cannot_connect or {}).items()
            if peer in reachable or (found.node is not None and found.node.id == m.id and peer not in rejecting)
        ),
        *(f"{m.id} is rejoining: {m.rejoining}" for m in found.members if m.rejoining),
        *(f"{m.id} is fetching a state snapshot: {m.state_transfer}" for m in found.members if m.state_transfer),
        *(f"{m.id} has a running clone on {m.clone_host}: stop it" for m in found.members if m.clone_host),
        *(one.text for one in (found.node.checks if found.node else ()) if one.name == "members" and not one.ok),
        *([found.format_wait] if found.format_wait else []),
        *(
            f"{m.id} has a state database that differs from that of the responding node"
            for m in found.members
            if m.differs
        ),
        *(
            f"the clock of {m.id} is {_format_h_mm_ss(m.clock_ahead_ms)} "
            f"{'ahead of' if m.clock_ahead_ms > 0 else 'behind'} the "
            "cluster's time"
            for m in found.members
            if m.clock_ahead_ms is not None and abs(m.clock_ahead_ms) > limits.CLOCK_WRONG_MS
        ),
        *_disk_problem_lines(found),
        *(f"{m.id} has not erased all forgotten versions: {m.erasing}" for m in found.members if m.erasing),
        *(
            [f"snapshots prevent the erasure of {plural(found.forgotten_in_snapshots, 'forgotten version')}"]
            if found.forgotten_in_snapshots
            else []
        ),
        *(f"{m.id} is draining: no new chunks are placed on it" for m in found.members if m.leaving),
        *([f"under-replicated placement slots: {found.slots_short} of 256"] if found.slots_short else []),
        *(
            f"{m.id} is missing {output.human_bytes(m.under_replicated_bytes)}; that data has one replica fewer than "
            "it should"
            for m in found.members
            if m.under_replicated_bytes
        ),
        *(
            f"{m.id} is missing {plural(m.lost_chunks, 'chunk')} with no intact replica on any member: see its log"
            for m in found.members
            if m.lost_chunks
        ),
        *(
            [
                f"stored timestamps are {_format_h_mm_ss(found.time_ahead_ms)} ahead of the members' "
                "clocks: expiry is paused"
            ]
            if found.time_ahead_ms
            else []
        ),
    ]


def _disk_problem_lines(found: ClusterStatus) -> list[str]:
    lines = []
    for member in found.members:
        if member.full and found.witness is not None and found.witness.id == member.id:
            lines.append(f"the disk of the witness {member.id} is full: all writes stop while a data node is down")
        elif member.disks:
            lines += [f"the {disk.kind} disk of {member.id} is full: {disk.path}" for disk in member.disks if disk.full]
        elif member.full:
            lines.append(f"the disk of {member.id} is full: the member cannot store new data")
        if member.storage_fault:
            lines.append(f"{member.id} cannot store data: {member.storage_fault}")
    return lines


def _placement_lines(found: PlacementReport) -> list[str]:
    def size(count: int | None) -> str:
        return "unknown (a member is not responding)" if count is None else output.human_bytes(count)

    plan, witness = found.plan, found.witness and found.witness.id
    where = plural(found.copies, "member") if found.copies else "every member"
    rows: list[tuple[object, ...]] = [
        (
            member.id,
            "-" if member.disk_bytes is None else output.human_bytes(member.disk_bytes),
            member.slots,
            "-" if member.missing_bytes is None else output.human_bytes(member.missing_bytes),
            *(() if plan is None else (member.planned_slots, output.human_bytes(member.fetch_bytes or 0))),
            "draining" if member.leaving else "witness" if member.id == witness else "",
        )
        for member in found.members
    ]
    head = ("ID", "DISK", "SLOTS", "MISSING", *(() if plan is None else ("PLANNED", "TO FETCH")), "")
    lines = [
        f"large files are stored on {where}: {output.human_bytes(found.used_bytes)} used, capacity "
        f"{size(found.capacity_bytes)}",
        *output.align_columns([head, *rows], right=[*range(1, len(head) - 1)]),
    ]
    if plan is not None:
        role = f" and the witness {plan.witness}" if plan.witness else " and no witness" if witness else ""
        lines.append(
            f"with replication factor {plan.copies or 'all'}{role}: capacity {size(plan.capacity_bytes)}; "
            f"rebalancing moves {output.human_bytes(plan.moved_bytes)} and takes about "
            f"{timedelta(seconds=plan.moved_s)}"
        )
        if plan.capacity_bytes is not None and plan.capacity_bytes < found.used_bytes:
            lines.append(
                "warning: the stored data exceeds this capacity, so disks will fill up; add a member or delete files"
            )
    if found.with_one_more_bytes is not None:
        assumed = "" if (plan or found).copies else f" (with replication factor {limits.COPIES_DEFAULT})"
        lines.append(f"with one more member: capacity {output.human_bytes(found.with_one_more_bytes)}{assumed}")
    if found.witness and plan is None:
        lines.append(found.witness.describe())
    return lines


def _format_h_mm_ss(ms: int) -> str:
    return str(timedelta(seconds=abs(ms) // 1000))


def _supported_formats_text(supported: FormatRange | None) -> str:
    if supported is None:
        return "-"
    return str(supported.max) if supported.min == supported.max else f"{supported.min}-{supported.max}"


app.command()(fsck.fsck)
app.command()(recover.recover)
app.command()(bench.bench)
