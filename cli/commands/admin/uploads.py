"""``raftfs uploads``: list and abort unfinished uploads."""

from datetime import timedelta
from typing import Annotated, Any, Final

import typer

from raftfs.common import amounts
from raftfs.common.wording import plural
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.arguments.amounts import parsing_option
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.admin.uploads import UnfinishedUpload

_HEADINGS: Final = ("SIZE", "IDLE", "EXPIRES", "TYPE", "PATH")

app = typer.Typer(help="List and abort unfinished uploads.")


@app.command("list")
@connection.with_client_options
def list_uploads(
    path: Annotated[str, store_paths.path_argument(help="List the uploads to this path or below it.")] = "/",
) -> None:
    """List the unfinished uploads of all clients, largest first, including S3 multipart uploads.

    SIZE: the data received so far. IDLE: the time since the upload last received data.
    """
    found = connection.run_with_client(lambda client: client.admin.uploads.list(path))
    output.result({"uploads": list(map(_as_json, found))}, *_table(found) or [f"no unfinished uploads below {path}"])


@app.command()
@connection.with_client_options
def abort(
    idle: Annotated[
        str,
        typer.Option(
            metavar="DURATION",
            help="Abort the uploads that have received no data for this long, such as 1h. 0 also aborts running ones.",
        ),
    ],
    path: Annotated[str, store_paths.path_argument(help="Abort only uploads to this path or below it.")] = "/",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="List the uploads, but abort nothing.")] = False,
) -> None:
    """Abort unfinished uploads, so that they cannot be resumed. No file is changed. Also works on full disks.

    Their space is freed by garbage collection, after about 12 minutes.
    """
    if not path:  # an unset shell variable must not select all uploads
        raise typer.BadParameter("the path must not be empty; for all uploads, use /")
    with parsing_option("--idle"):
        idle_s = 0 if idle == "0" else amounts.parse_duration(idle)

    async def work(client: AsyncClient) -> tuple[list[UnfinishedUpload], int]:
        found = await client.admin.uploads.list(path)
        chosen = [upload for upload in found if upload.idle_s >= idle_s]
        if not dry_run:
            await client.admin.uploads.abort(chosen)
        return chosen, len(found) - len(chosen)

    chosen, kept = connection.run_with_client(work)
    size = output.human_bytes(sum(upload.bytes for upload in chosen))
    summary = f"{'would abort' if dry_run else 'aborted'} {plural(len(chosen), 'upload')} ({size})"
    if kept:
        summary += f"; kept {kept} that received data in the last {idle}, and need a shorter --idle"
    output.result({"aborted": list(map(_as_json, chosen)), "kept": kept, "dry_run": dry_run}, *_table(chosen), summary)


def _as_json(upload: UnfinishedUpload) -> dict[str, Any]:
    """The names are omitted, because they let a client write to the upload."""
    return {name: getattr(upload, name) for name in ("path", "bytes", "idle_s", "expires_ms", "is_multipart")}


def _table(uploads: list[UnfinishedUpload]) -> list[str]:
    rows = [
        (
            output.human_bytes(upload.bytes),
            timedelta(seconds=upload.idle_s),
            output.local_time(upload.expires_ms),
            "multipart" if upload.is_multipart else "single",
            upload.path,
        )
        for upload in uploads
    ]
    return output.format_table(_HEADINGS, rows, right=[0, 1])
