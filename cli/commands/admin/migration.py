"""``raftfs import``: copies buckets from MinIO or another S3 store."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer

from raftfs import limits
from raftfs.client.progress import Progress, progress_bar
from raftfs.common.wording import human_bytes, plural
from raftfs_cli.arguments import connection
from raftfs_cli.terminal import exit_codes, output
from raftfs_cli.terminal.progress import Quiet
lazy from raftfs.client import AsyncClient
lazy from raftfs.copying.migration import Difference, ImportReport, S3Source, import_buckets

_PROGRESS_LINE_S: Final = 10.0

Source = Annotated[str, typer.Argument(metavar="URL", help="The S3 endpoint of the source.", show_default=False)]
Buckets = Annotated[list[str] | None, typer.Argument(metavar="[BUCKET]...", help="Buckets to import. Default: all.")]
DryRun = Annotated[bool, typer.Option("--dry-run", "-n", help="Change nothing, and list what cannot be imported.")]
Verify = Annotated[bool, typer.Option("--verify", help="Change nothing, and compare configuration, versions and data.")]
Delete = Annotated[
    bool,
    typer.Option("--delete", help="Delete the imported versions and credentials that the source no longer has."),
]
Overwrite = Annotated[
    bool, typer.Option("--overwrite", help="Also replace or delete what other clients have written to these buckets.")
]
Skip = Annotated[
    list[str] | None,
    typer.Option(
        metavar="[BUCKET:]SETTING",
        help="Neither import nor compare a setting, such as policy, quota, encryption or users. Repeatable.",
        show_default=False,
    ),
]
MinioDrives = Annotated[
    list[Path] | None,
    typer.Option(
        "--minio-drive",
        metavar="DIR",
        help="Include the keys on this drive of MinIO that it does not list. Repeatable.",
        show_default=False,
    ),
]
SourceCa = Annotated[
    Path | None, typer.Option(metavar="FILE", help="CA certificate of the source.", show_default=False)
]
Jobs = Annotated[
    int, typer.Option(min=1, max=limits.CLIENT_TRANSFERS_AT_ONCE_MAX, help="Number of parallel requests to the source.")
]


@connection.with_client_options
def import_(
    url: Source,
    buckets: Buckets = None,
    dry_run: DryRun = False,
    verify: Verify = False,
    delete: Delete = False,
    overwrite: Overwrite = False,
    skip: Skip = None,
    minio_drives: MinioDrives = None,
    source_ca: SourceCa = None,
    jobs: Jobs = limits.IMPORT_JOBS_DEFAULT,
    quiet: Quiet = False,
) -> None:
    """Import buckets from MinIO or another S3 store.

    Copies each bucket's configuration, and every version and delete marker with its ID, time, ETag, metadata, tags,
    retention and legal hold. Repeat the command to resume it, or to copy what has changed since. It only reads the
    source, with the key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and requires admin:/ in raftfs. Without bucket
    names, it also copies MinIO's access policies, users and service accounts.

    Prints everything that it leaves out or that differs, and then exits with 1.
    """
    if verify and (dry_run or delete or overwrite):
        raise typer.BadParameter("--verify cannot be combined with --dry-run, --delete or --overwrite")
    source = S3Source(url, ca=source_ca)

    async def work(client: AsyncClient) -> ImportReport:
        async with source:
            with _showing_progress(quiet=quiet or output.is_json_mode()) as progress:
                return await import_buckets(
                    client,
                    source,
                    buckets or (),
                    dry_run=dry_run,
                    verify=verify,
                    delete=delete,
                    overwrite=overwrite,
                    skip=[name.strip() for text in skip or () for name in text.split(",")],
                    minio_drives=minio_drives or (),
                    jobs=jobs,
                    on_difference=_print_difference,
                    progress=progress,
                )

    report = connection.run_with_client(work)
    _print_report(report, dry_run=dry_run, verify=verify)
    if report.differences:
        raise typer.Exit(exit_codes.FAILURE)


def _print_difference(difference: Difference) -> None:
    output.result(difference._asdict(), f"{difference.name}: {difference.reason}")


def _print_report(report: ImportReport, *, dry_run: bool, verify: bool) -> None:
    size = human_bytes(report.read_bytes)
    if verify:
        done = f"compared {size}"
    elif dry_run:
        done = f"would copy {report.copied} ({size}), update {report.updated}, delete {report.deleted}"
    else:
        done = f"copied {report.copied} ({size}), updated {report.updated}, deleted {report.deleted}"
    found = f"{plural(report.buckets, 'bucket')} with {plural(report.listed, 'version')}"
    summary = f"{found}: {done}; {plural(report.differences.total, 'difference')}"
    names = ("buckets", "listed", "copied", "updated", "deleted", "identities", "read_bytes", "notes")
    fields = {name: getattr(report, name) for name in names}
    fields["deleted_identities"] = report.deleted_identities
    fields["differences"] = msgspec.to_builtins(list(report.differences))
    lines = [f"Note: {note}" for note in report.notes]
    if report.identities:
        verb = "would copy" if dry_run else "copied"
        lines.append(f"Policies, users and service accounts: {verb} {report.identities}")
    if report.deleted_identities:
        verb = "would delete" if dry_run else "deleted"
        lines.append(f"Users and service accounts: {verb} {report.deleted_identities}")
    output.result(fields, *lines, summary)


@contextmanager
def _showing_progress(*, quiet: bool) -> Iterator[Callable[[ImportReport], None] | None]:
    """Yield a callback that updates a bar on a terminal, and otherwise prints a line from time to time."""
    if quiet:
        yield None
    elif sys.stderr.isatty():
        with progress_bar(str, redirect_stdout=sys.stdout.isatty()) as show:

            def update_bar(report: ImportReport) -> None:
                show(Progress(_describe_progress(report), report.read_bytes, None, 0, 0))

            yield update_bar
    else:
        printed_s = time.monotonic()

        def print_line(report: ImportReport) -> None:
            nonlocal printed_s
            if time.monotonic() - printed_s >= _PROGRESS_LINE_S:
                printed_s = time.monotonic()
                output.say(f"{_describe_progress(report)}, {human_bytes(report.read_bytes)}")

        yield print_line


def _describe_progress(report: ImportReport) -> str:
    return f"{output.printable(report.bucket)}: {report.listed} listed, {report.copied} copied"
