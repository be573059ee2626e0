"""``raftfs changes`` lists what one token or person has changed, and ``raftfs undo`` reverses it."""

import shlex
import sys
from collections import Counter
from typing import Annotated, Final

import typer

from raftfs.common.revisions import StoreRevision
from raftfs.common.wording import plural
from raftfs.errors import InvalidRequest, Pruned
from raftfs_cli.arguments import connection, revisions
from raftfs_cli.terminal import exit_codes, output
from raftfs_cli.terminal.confirmation import continue_question
lazy from raftfs.client import AsyncClient
lazy from raftfs.models.undo import AuthorChange, AuthorEvent, UndoneChange, UndoResult

_PLANNED: Final = {"restored": "restore", "removed": "remove", "moved": "move back"}
_PREVIEW_PATHS_MAX: Final = 20

_Author = Annotated[
    str, typer.Argument(help="A token's name, PROVIDER:SUB for a person, or root:root for the root tokens.")
]
_Since = Annotated[
    str, typer.Option("--since", metavar="TIME", help=f"Start after this revision number, {revisions.AT_HELP}.")
]
_Until = Annotated[str | None, typer.Option("--until", metavar="TIME", help="End here instead of now.")]


@connection.with_client_options
def changes(author: _Author, since: _Since, until: _Until = None) -> None:
    """List the changes that one token or person has made, newest first. Requires admin:/."""

    async def work(client: AsyncClient) -> list[AuthorEvent]:
        first, last = await _resolve_range(client, since, until)
        events: list[AuthorEvent] = []
        while (page := await client.history.changes(author, since=first, until=last)).next is not None:
            events += page.events
            last = page.next
        return events + page.events

    events = connection.run_with_client(work)
    rows = [
        (
            event.revision,
            output.local_time(event.time_ms),
            one.change,
            _describe_change(one),
        )
        for event in events
        for one in reversed(event.changes)
    ]
    table = output.align_columns([("REVISION", "TIME", "CHANGE", "PATH"), *rows], right=[0])
    output.result(events, *(table if rows else [f"no changes by {author} since {since}"]))


@connection.with_client_options
def undo(
    author: _Author,
    since: _Since,
    until: _Until = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="List what would be done, and change nothing.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
) -> None:
    """Undo the changes that one token or person has made, and keep everyone else's. Requires admin:/.

    Paths that someone else has changed afterwards are conflicts, and are left unchanged. Changes of shares,
    credentials and settings are listed, but not undone. Exits with code 1 if any change remains. If the command is
    interrupted, run it again. It prints how to reverse the undo.
    """
    if not (dry_run or yes or (sys.stdin.isatty() and not output.is_json_mode())):
        raise typer.BadParameter("pass --yes to confirm the undo, or --dry-run to preview it")
    first, last = connection.run_with_client(lambda client: _resolve_range(client, since, until))
    plan = None
    if dry_run or not yes:
        plan = connection.run_with_client(
            lambda client: client.history.undo(author, since=first, until=last, dry_run=True)
        )
        lines = [f"would {_PLANNED[one.result]} {_describe(one)}" for one in plan.changes if one.result in _PLANNED]
        if dry_run or not lines:
            return _report(plan, author, lines)
        for line in lines[:_PREVIEW_PATHS_MAX]:
            output.say(line)
        if len(lines) > _PREVIEW_PATHS_MAX:
            output.say(f"and {plural(len(lines) - _PREVIEW_PATHS_MAX, 'more path')}; --dry-run lists all")
        planned = Counter(one.result for one in plan.changes)
        actions = [f"{verb} {plural(planned[result], 'path')}" for result, verb in _PLANNED.items() if planned[result]]
        if left := len(plan.changes) - len(lines):
            actions.append(f"leave {plural(left, 'path')} that cannot be undone")
        typer.confirm(f"This will {', '.join(actions)}. {continue_question()}", abort=True, err=True)

    async def work(client: AsyncClient) -> tuple[UndoResult, str]:
        caller = await client.auth.whoami()
        done = await client.history.undo(author, since=first, until=last, confirmed=plan)
        return done, _author_id(caller.person or caller.name or "")

    done, caller = connection.run_with_client(work)
    counts = Counter(one.result for one in done.changes)
    lines = [
        f"undid the changes by {author}: {plural(counts['restored'], 'path')} restored, {counts['removed']:,} removed, "
        f"{counts['moved']:,} moved back",
        f"to reverse: raftfs undo {shlex.quote(caller)} --since {done.started} --until {done.revision}"
        if caller
        else f"to reverse: raftfs snapshot restore / --revision {done.snapshot or done.started}",
    ]
    return _report(done, author, lines if counts.keys() & _PLANNED else [])


async def _resolve_range(client: AsyncClient, since: str, until: str | None) -> tuple[StoreRevision, StoreRevision]:
    async def resolve(option: str, text: str) -> StoreRevision:
        is_number = text.isascii() and text.isdecimal()
        try:
            if is_number:
                return StoreRevision(await revisions.resolve_revision(client, text, None) or 0)
            return await client.history.revision_at(text)
        except InvalidRequest as error:
            error.detail = f"{option} {error.detail}"
            raise

    try:
        first = await resolve("--since", since)
    except Pruned:  # perhaps from before a failover or restore; otherwise the server rejects revision 0 too
        first = StoreRevision(0)
    return first, await (client.revision() if until is None else resolve("--until", until))


def _author_id(caller: str) -> str:
    return "root:root" if caller == "root token" else caller.replace("member ", "member:", caller.startswith("member "))


def _describe_change(change: AuthorChange) -> str:
    text = change.path if change.source is None else f"{change.source} -> {change.path}"
    return f"{text} ({change.detail})" if change.detail else text


def _describe(change: UndoneChange) -> str:
    return f"{change.path} ({change.detail})" if change.detail else change.path


def _report(result: UndoResult, author: str, lines: list[str]) -> None:
    left = [one for one in result.changes if one.result not in _PLANNED]
    output.result(result, *(lines or ([] if left else [f"nothing to undo for {author}"])))
    # After an initial copy, all files of the author are skipped for one reason, which must not hide the other reasons.
    skipped = Counter[str]()
    for one in left:
        if one.result == "skipped":
            skipped[one.detail] += 1
        if skipped[one.detail] <= _PREVIEW_PATHS_MAX:
            output.say(f"raftfs: {one.result}: {one.path}: {one.detail}")
    if more := sum(max(0, count - _PREVIEW_PATHS_MAX) for count in skipped.values()):
        output.say(f"raftfs: skipped: {plural(more, 'more path')}; --json lists all")
    if any(one.result == "lost" for one in left):
        output.say(
            "raftfs: a snapshot or a backup may still have the lost versions: see `raftfs snapshot restore --help`"
        )
    if left:
        raise typer.Exit(exit_codes.FAILURE)
