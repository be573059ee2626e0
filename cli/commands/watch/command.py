"""``raftfs watch``: show changes as they happen, run a command for each, or post them to a URL."""

import time
from contextlib import AsyncExitStack, aclosing, contextmanager
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final
lazy from collections.abc import Awaitable, Callable, Iterator

import typer

from raftfs.common import paths
from raftfs.common.amounts import accept_minutes, parse_duration
from raftfs.common.disk.user_state import locked_state_file
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Diverged, InvalidRequest, Pruned
from raftfs_cli import selection
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.arguments.amounts import parsing_option
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.synchronization.remote_sync import fetch_cluster_id
lazy from raftfs.common.outgoing.webhook import Webhook
lazy from raftfs.models import Bookmark, Change, WatchEvent
lazy from raftfs_cli.commands.watch.exec_runner import SettledFileFinder, WatchCommandRunner
lazy from raftfs_cli.commands.watch.position import WatchPosition
lazy from raftfs_cli.commands.watch.retry_queue import RetryQueue

_SAVE_INTERVAL_S: Final = 60.0  # how often the position is saved while there are no events


@connection.with_client_options
def watch(
    path: Annotated[str, store_paths.path_argument(help="A file, or a directory to watch recursively.")] = "/",
    since: Annotated[
        StoreRevision | None, typer.Option(metavar="REVISION", min=0, help="Start after this revision. Default: now.")
    ] = None,
    count: Annotated[int | None, typer.Option(metavar="N", min=1, help="Exit after N events. Default: never.")] = None,
    exec_: Annotated[
        str | None,
        typer.Option("--exec", metavar="COMMAND", help="Run this shell command for each change, sequentially."),
    ] = None,
    settle: Annotated[
        str | None,
        typer.Option(
            metavar="DURATION",
            help="Run --exec only for non-empty files that were written or moved in, once they are unchanged for this "
            "long.",
        ),
    ] = None,
    retry: Annotated[bool, typer.Option(help="Retry the --exec command if it fails.")] = True,
    post: Annotated[
        str | None, typer.Option(metavar="URL", help="POST each event to this webhook as signed JSON.")
    ] = None,
    secret: Annotated[
        Path | None, typer.Option(metavar="FILE", help="File with the secret used to sign --post requests.")
    ] = None,
) -> None:
    """Stream changes as they happen, and optionally run a command or call a webhook for each.

    The watch continues through failovers. To resume after stopping it, pass the last printed revision to --since. Exits
    with code 3 if the changes since that revision have expired, and with code 4 if the store was rolled back or
    replaced.

    With --exec, the command receives the change in the environment variables RAFTFS_PATH, RAFTFS_CHANGE (created,
    modified, removed, renamed ...), RAFTFS_TYPE, RAFTFS_FROM, RAFTFS_REVISION and RAFTFS_AUTHOR (a token's name, or
    person:PROVIDER:SUBJECT). Running the same `raftfs watch` command again resumes where it stopped. A failed command
    is retried with backoff while later changes are processed, and an interrupted command is run again.

    With --post, events are delivered in order, and each is retried until it gets a 2xx response. Delivery also resumes
    after a restart.
    """
    if exec_ is not None and post is not None:
        raise typer.BadParameter("--exec and --post cannot be used together")
    if (post is None) != (secret is None):
        raise typer.BadParameter(
            "--post and --secret must be used together; create a secret with "
            '`echo "whsec_$(openssl rand -base64 32)" > FILE`'
        )
    if exec_ is None and (settle is not None or not retry):
        raise typer.BadParameter("--settle and --no-retry require --exec")
    with parsing_option("--settle"):
        settle_s = None if settle is None else parse_duration(settle, unit="s", on_bare_m=accept_minutes)

    async def follow(client: AsyncClient) -> None:
        if (action := exec_ if post is None else post) is None:
            await _print_events(client, path, since, count)
        else:
            with _with_recovery_hint():
                await _run_exec_or_webhook(
                    client, paths.normalize(path), action, since, count, secret, settle_s, retry=retry
                )

    selection.pin_current_cluster()  # --exec runs its commands against the watched cluster
    connection.wait_for_first_contact()
    connection.run_with_client(follow)


async def _run_exec_or_webhook(
    client: AsyncClient,
    path: str,
    action: str,
    since: StoreRevision | None,
    count: int | None,
    secret: Path | None,
    settle_s: float | None,
    *,
    retry: bool,
) -> None:
    """Watch ``path`` and run the shell command ``action`` per change. With ``secret``, ``action`` is a webhook URL."""
    async with AsyncExitStack() as stack:
        hook = None if secret is None else await stack.enter_async_context(Webhook(action, secret))
        cluster = await fetch_cluster_id(client)
        file = stack.enter_context(locked_state_file("watches", cluster, path, action))
        position, retries = WatchPosition(file), RetryQueue(file.with_suffix(".retries"))
        start = await _start_position(client, since, position)
        if hook is not None:
            await _consume_events(client, path, start, count, position, partial(_post_event, hook, cluster))
            return
        if since is not None and since > await client.revision():
            raise InvalidRequest(f"--since {since} is later than the current revision")
        if retry and since is None:
            retries.load()
        else:
            retries.discard_saved_jobs()
        settled = None if settle_s is None else SettledFileFinder(client, settle_s)
        runner = WatchCommandRunner(action, position, retries if retry else None, settled)
        await _consume_events(client, path, start, count, position, runner.handle, runner.retry_due_jobs)


async def _print_events(client: AsyncClient, path: str, since: StoreRevision | None, count: int | None) -> None:
    async with client.watch(path, since=since) as events:
        seen = 0
        async for event in events:
            output.result(event.model_dump(by_alias=True), *(_change_line(event, change) for change in event.changes))
            seen += 1
            if seen == count:
                return


def _change_line(event: WatchEvent, change: Change) -> str:
    source_note = "" if change.source is None else f" from {change.source}"
    by = [f"by {change.author}"] if change.author else []
    shown: tuple[Any, ...] = (f"r{event.revision}", output.local_time(event.time_ms), change.change)
    return "  ".join((*shown, f"{change.path}{'/' if change.type == 'directory' else ''}{source_note}", *by))


async def _consume_events(
    client: AsyncClient,
    path: str,
    start: StoreRevision | Bookmark,
    count: int | None,
    position: WatchPosition,
    handle: Callable[[WatchEvent], Awaitable[None]],
    on_tick: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Call ``handle`` for each event after ``start``, and save the position. ``on_tick`` is called before each event,
    and every few seconds while there are none."""
    seen, saved_s = 0, time.monotonic()
    async with aclosing(client._watch_with_bookmarks(path, start)) as steps:
        async for reached, events in steps:
            if isinstance(start, int):  # saved only after the server has accepted it
                position.advance(start := Bookmark(revision=start))
            for event in events:
                if on_tick is not None:
                    await on_tick()
                await handle(event)
                position.advance(event.bookmark)
                seen += 1
                if seen == count:
                    return
            # The position also advances without events, so that it never gets too old to resume from.
            if reached.timeline != position.timeline or time.monotonic() > saved_s + _SAVE_INTERVAL_S:
                position.advance(reached)
                saved_s = time.monotonic()
            if on_tick is not None:
                await on_tick()


async def _start_position(
    client: AsyncClient, since: StoreRevision | None, position: WatchPosition
) -> StoreRevision | Bookmark:
    if since is not None:
        return since
    if (stored := position.load()) is None:
        position.advance(stored := await client.history.bookmark())
    return stored


@contextmanager
def _with_recovery_hint() -> Iterator[None]:
    """Add recovery instructions to the errors from which a watch cannot resume."""
    try:
        yield
    except (Diverged, Pruned) as error:
        raise type(error)(
            f"{error.detail}. Reconcile the results of earlier events with the current files, then run this command "
            "once with --since REVISION (`raftfs ls --json` shows the current revision)"
        ) from None


async def _post_event(hook: Webhook, cluster: str, event: WatchEvent) -> None:
    body = event.model_dump_json(by_alias=True).encode()
    # Without the timeline, a receiver would mistake the events after a rollback for duplicates.
    id = f"{cluster}-r{event.revision}" + ("" if event.timeline is None else f"-{event.timeline}")
    await hook.post(id, body, f"r{event.revision}", output.say)
