"""``raftfs watch``: show changes as they happen, run a command for each, or post them to a URL."""

from __future__ import annotations

import asyncio
import json
import os
import time
from contextlib import AsyncExitStack, aclosing, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, cast

import typer

from raftfs import paths
from raftfs.disk import fsync
from raftfs.disk.remembered import remembering
from raftfs_cli import connection, output, storepaths

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from raftfs.client import AsyncClient
    from raftfs.models import Change, WatchEvent
    from raftfs.outgoing.webhook import Webhook

_SAVE_S: Final = 60.0  # how often the position is written while nothing changes


@connection.asking
def watch(
    path: Annotated[str, storepaths.argument(help="A file, or a directory with all entries below it.")] = "/",
    since: Annotated[
        int | None, typer.Option(metavar="REVISION", min=0, help="Begin after this revision. Default: now.")
    ] = None,
    count: Annotated[int | None, typer.Option(metavar="N", min=1, help="Exit after N events. Default: never.")] = None,
    exec_: Annotated[
        str | None,
        typer.Option("--exec", metavar="COMMAND", help="Run this in a shell for each change, one after the other."),
    ] = None,
    post: Annotated[
        str | None, typer.Option(metavar="URL", help="Send each event there as JSON, signed, until it is taken.")
    ] = None,
    secret: Annotated[
        Path | None, typer.Option(metavar="FILE", help="The file with the secret by which --post signs.")
    ] = None,
) -> None:
    """Show every change as it happens, with its revision.

    It continues if a server fails. To continue after you stopped it, pass the last revision to --since. Exits with 3 if
    the changes since then are no longer kept.

    With --exec, the command finds the change in its environment: RAFTFS_PATH, RAFTFS_CHANGE (created, modified,
    removed, renamed ...), RAFTFS_TYPE, RAFTFS_FROM and RAFTFS_REVISION. The same `raftfs watch` goes on where the last
    one ended. If a command fails, a message says so, and the next change is handled. One that was cut off is run again.

    With --post, the next event is sent when the one before got a status of 2xx. That goes on after a restart, too.
    """
    if exec_ is not None and post is not None:
        raise typer.BadParameter("give either --exec or --post")
    if (post is None) != (secret is None):
        raise typer.BadParameter("--post and --secret go together; `openssl rand -hex 32 > FILE` makes a secret")

    async def follow(client: AsyncClient) -> None:
        if (whom := exec_ if post is None else post) is None:
            await _show(client, path, since, count)
            return
        from raftfs.client.storesync import find_cluster_id
        from raftfs.outgoing.webhook import Webhook

        async with AsyncExitStack() as stack:
            hook = None if secret is None else await stack.enter_async_context(Webhook(whom, secret))
            cluster = await find_cluster_id(client)
            place = _Place(stack.enter_context(remembering("watches", cluster, paths.normalize(path), whom)))
            handle = partial(_run_for_each, whom, place) if hook is None else partial(_post, hook, cluster)
            await _handle_events(client, path, since, count, place, handle)

    connection.run(follow)


async def _show(client: AsyncClient, path: str, since: int | None, count: int | None) -> None:
    async with aclosing(cast("AsyncGenerator[WatchEvent, None]", client.watch(path, since=since))) as events:
        seen = 0
        async for event in events:
            output.result(event.model_dump(by_alias=True), *(_change_line(event, change) for change in event.changes))
            seen += 1
            if seen == count:
                return


def _change_line(event: WatchEvent, change: Change) -> str:
    came_from = "" if change.source is None else f" from {change.source}"
    shown: tuple[Any, ...] = (f"r{event.revision}", output.local_time(event.time_ms), change.change)
    return "  ".join((*shown, f"{change.path}{'/' if change.type == 'directory' else ''}{came_from}"))


class _Place:
    """The position of ``--exec`` or ``--post`` in the changes, where the next run begins: the last revision of which
    all changes are handled, and how many are of the next event."""

    def __init__(self, file: Path) -> None:
        self._file = file
        kept = file.read_text() if file.exists() else "[null, 0]"
        self.revision, self.handled = cast("tuple[int | None, int]", json.loads(kept))

    def set(self, revision: int, handled: int = 0) -> None:
        self.revision, self.handled = revision, handled
        fsync.write_durably(self._file, json.dumps((revision, handled)).encode())


async def _handle_events(
    client: AsyncClient, path: str, since: int | None, count: int | None, place: _Place,
    handle: Callable[[WatchEvent], Awaitable[None]],
) -> None:  # fmt: skip
    if since is not None:
        place.set(since)
    elif place.revision is None:
        place.set(await client.revision())
    seen, saved_s = 0, time.monotonic()
    # As with client.watch, but the revision moves on without changes, too, so that it is never too old to go on from.
    async with aclosing(client._watch_revisions(path, place.revision)) as told:
        async for revision, events in told:
            for event in events:
                await handle(event)
                place.set(event.revision)
                seen += 1
                if seen == count:
                    return
            if not events and time.monotonic() > saved_s + _SAVE_S:
                place.set(revision)
                saved_s = time.monotonic()


async def _post(hook: Webhook, cluster: str, event: WatchEvent) -> None:
    body = event.model_dump_json(by_alias=True).encode()
    await hook.post(f"{cluster}-r{event.revision}", body, f"r{event.revision}", output.say)


async def _run_for_each(command: str, place: _Place, event: WatchEvent) -> None:
    for change in event.changes[place.handled :]:
        await _run(command, event, change)
        place.set(place.revision or 0, place.handled + 1)


async def _run(command: str, event: WatchEvent, change: Change) -> None:
    """Run the command for a change, and wait for its end. If this process has to end, the command gets SIGTERM."""
    about = {
        "RAFTFS_PATH": change.path,
        "RAFTFS_CHANGE": change.change,
        "RAFTFS_TYPE": change.type or "",
        "RAFTFS_FROM": change.source or "",
        "RAFTFS_REVISION": str(event.revision),
    }
    process = await asyncio.create_subprocess_shell(command, env={**os.environ, **about})
    try:
        code = await process.wait()
    except asyncio.CancelledError:
        with suppress(ProcessLookupError):
            process.terminate()
        await process.wait()
        raise
    if code:
        output.say(f"the command ended with code {code} for {change.path} ({change.change}, r{event.revision})")
