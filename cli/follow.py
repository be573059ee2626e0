"""``raftfs follow``: keep a second store as the first one is, tell how far it is, and make it a store of its own."""

from __future__ import annotations

import datetime
import logging
import re
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

import typer

from raftfs import limits
from raftfs.errors import InvalidRequest
from raftfs_cli import amounts, connection, output

if TYPE_CHECKING:
    from raftfs.client import AsyncClient
    from raftfs.follow import Marker, Rate


@connection.asking
def follow(
    to: Annotated[str, typer.Option("--to", metavar="URL", help="The target. Separate several URLs by commas.")],
    paths: Annotated[list[str] | None, typer.Argument(metavar="[PATH]...", help="What to follow. Default: /.")] = None,
    source: Annotated[
        str | None, typer.Option("--from", metavar="URL", help="The source. Default: as for --endpoint.")
    ] = None,
    to_token: Annotated[
        str | None, typer.Option(metavar="TOKEN", help="The token for the target, or @FILE. --token is the source's.")
    ] = None,
    to_ca: Annotated[str | None, typer.Option(metavar="FILE", help="The CA of the target. Default: --ca.")] = None,
    rate: Annotated[
        list[str] | None,
        typer.Option(metavar="[TIMES=]SIZE", help="At most so many bytes a second: 50M, 08:00-18:00=5M; repeatable."),
    ] = None,
    jobs: Annotated[
        int, typer.Option(min=1, max=limits.CLIENT_TRANSFERS_AT_ONCE_MAX, help="Parts of files that travel at once.")
    ] = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    compare: Annotated[
        bool, typer.Option("--compare", help="Begin by comparing all files, as after a recovery of the source.")
    ] = False,
    status: Annotated[bool, typer.Option("--status", help="Only say what the target has of the source.")] = False,
    promote: Annotated[bool, typer.Option("--promote", help="Make the target a store of its own.")] = False,
) -> None:
    """Keep a second store as the first one is.

    It copies all files, and then makes each change of the source at the target, once and in order. It keeps nothing on
    this machine, and goes on where it ended. Run two for the same target, and one of them works at a time.

    --status and --promote need only the target. With --from, --status also says what it lacks.
    """
    if status and promote:
        raise typer.BadParameter("give either --status or --promote")
    if (status or promote) and (paths or rate or compare):
        raise typer.BadParameter("paths, --rate and --compare are for following, not for --status and --promote")
    if promote and source is not None:
        raise typer.BadParameter("--promote needs only --to: leave out --from")
    if source is not None:
        connection.choose([source])

    async def work(client: AsyncClient) -> None:
        from raftfs import follow as following

        rates = [_read_rate(text) for text in rate or ()]
        async with _connect(client, to, to_token, to_ca) as target:
            if status or promote:
                marker = await (following.promote if promote else following.read_marker)(target)
            else:
                logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
                marker = await following.follow(client, target, paths or ["/"], rates=rates, jobs=jobs, compare=compare)
        told, lines = {name: getattr(marker, name) for name in marker.__struct_fields__}, _describe(marker)
        if status and source is not None and (lag := await following.measure_lag(client, marker)) is not None:
            told["lag"] = lag._asdict()
            behind = f"{lag.changes} changes with {output.human_bytes(lag.bytes)}, the oldest for {lag.seconds:.0f} s"
            lines.append(f"it lacks {behind if lag.changes else 'nothing'}")
        output.result(told, *lines)

    connection.run(work, talks=False)


def _connect(source: AsyncClient, url: str, token: str | None, ca: str | None) -> AsyncClient:
    """Return a client for the target. The source's token is never sent there."""
    from raftfs.client.options import exactly, resolve_endpoints

    options = replace(source.options, endpoints=resolve_endpoints(url), token=token, ca=ca or source.options.ca)
    return exactly(type(source), options)


def _read_rate(text: str) -> Rate:
    from raftfs.follow import Rate

    found = re.fullmatch(r"(?:([01]?[0-9]|2[0-3]):([0-5][0-9])-([01]?[0-9]|2[0-4]):([0-5][0-9])=)?(.*)", text)
    if found is None or not (size := amounts.read_bytes(found[5].upper())):
        raise InvalidRequest(f"--rate {text} is no rate: write bytes a second, such as 50M or 08:00-18:00=5M")
    first, minute, last, last_minute = (int(number or 0) for number in found.groups()[:4])
    return Rate(size, datetime.time(first, minute), datetime.time(last % 24, last_minute))


def _describe(marker: Marker) -> list[str]:
    what = f"{', '.join(marker.paths)} of the cluster {marker.source}"
    lines = [
        f"the target is a store of its own; it has followed {what}"
        if marker.is_promoted
        else f"the target follows {what}"
    ]
    if marker.revision is None:
        return [*lines, "the first copy is NOT complete: files are missing"]
    lines.append(f"it has all changes up to revision {marker.revision}, of {output.local_time(marker.time_ms)}")
    if not marker.is_whole:
        lines.append(f"and a part of later ones; without these it is read with --revision {marker.whole_at}")
    return lines
