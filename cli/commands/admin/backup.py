"""``raftfs backup``: create, verify, restore, list, read and prune backups of a cluster, and create keys for them."""

import dataclasses
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any, Final, cast

import typer

from raftfs import limits
from raftfs.common.wording import plural
from raftfs.errors import InvalidRequest
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.arguments.amounts import parsing_option
from raftfs_cli.terminal import exit_codes, output
from raftfs_cli.terminal.progress import Quiet, open_progress_meter
lazy from raftfs.client import AsyncClient
lazy from raftfs.common import encryption
lazy from raftfs.copying import backup
lazy from raftfs.copying import backup as backups
lazy from raftfs.copying.backup import Created, Existing, Report, Restored, Version
lazy from raftfs.copying.backup.archive.store import local_backup_path
lazy from raftfs.errors import CorruptData

STDIO: Final = "-"
TAR_SUFFIX: Final = ".tar"

app = typer.Typer(help="Back up and restore a cluster: files, versions, snapshots and configuration.")


def _parse_backup_path(word: str) -> Path:
    with parsing_option():
        return local_backup_path(word)


Name = Annotated[str | None, typer.Option("--backup", metavar="NAME", help="Name of the backup. Default: the newest.")]
BackupSource = Annotated[
    Path, typer.Argument(metavar="SRC", help="A backup directory or a .tar file.", parser=_parse_backup_path)
]
BackupDir = Annotated[Path, typer.Argument(metavar="DIR", help="A backup directory.", parser=_parse_backup_path)]
WithObjectLock = Annotated[
    bool | None,
    typer.Option(
        "--object-lock/--no-object-lock",
        help="Restore object lock, retentions and legal holds. Default: yes; with --path, only for a bucket "
        "that the cluster no longer has.",
        show_default=False,
    ),
]
Paths = Annotated[
    list[str] | None,
    typer.Option(
        "--path",
        metavar="PATH",
        help="Restore only this path; the cluster need not be empty. Repeatable.",
        callback=store_paths.strip_store_prefix,
    ),
]
Destination = Annotated[
    str | None,
    typer.Option(
        "--to",
        metavar="PATH",
        help="Restore the single --path to this path instead.",
        callback=store_paths.strip_store_prefix,
    ),
]
Replace = Annotated[bool, typer.Option("--replace", help="Overwrite existing files that differ from the backup.")]
Skip = Annotated[bool, typer.Option("--skip", help="Keep existing files that differ from the backup.")]
Snapshot = Annotated[
    str | None, typer.Option(metavar="NAME", help="Restore each --path as it was in this snapshot of the backup.")
]
Identity = Annotated[
    Path | None, typer.Option(metavar="FILE", help="The private key that decrypts the tokens, S3 keys and share links.")
]
OnlySecrets = Annotated[
    bool, typer.Option("--only-secrets", help="Add only what --identity decrypts; the cluster need not be empty.")
]
NoSecrets = Annotated[bool, typer.Option("--no-secrets", help="Leave out the tokens, S3 keys, users and share links.")]
NoHistory = Annotated[bool, typer.Option("--no-history", help="Leave out old versions, delete markers and snapshots.")]
DeferReport = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        help="Do not report the backup to the cluster yet, but save the report for `raftfs backup report`.",
        parser=_parse_backup_path,
    ),
]
Jobs = Annotated[
    int,
    typer.Option("--jobs", "-j", min=1, max=limits.CLIENT_TRANSFERS_AT_ONCE_MAX, help="Number of parallel requests."),
]


@app.command()
def keygen(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="A new file for the private key.")],
    json: output.Json = False,
) -> None:
    """Create a key pair for the secrets in backups, and print its public key.

    Give the public key to the nodes as backup_recipients, or to `raftfs backup create` as --recipient. Only `raftfs
    backup restore --identity` needs FILE: keep it away from the cluster and the backups. The keys are those of age.
    """
    recipient = encryption.create_identity_file(file)
    output.result({"recipient": recipient}, recipient)


@app.command()
@connection.with_client_options
def create(
    target: Annotated[
        str, typer.Argument(metavar="DEST", help="A local backup directory, a new .tar file, or - for a tar stream.")
    ],
    recipient: Annotated[
        list[str] | None,
        typer.Option(
            "--recipient",
            metavar="KEY",
            help="Encrypt the secrets to this public key; requires admin:/. Repeatable. Default: the nodes' "
            "backup_recipients.",
        ),
    ] = None,
    no_secrets: NoSecrets = False,
    no_former_versions: Annotated[
        bool,
        typer.Option(
            "--no-former-versions",
            help="Accept the lack of the versions that an earlier bucket has left beneath a new one of its name.",
        ),
    ] = False,
    full: Annotated[
        bool, typer.Option("--full", help="Compare all paths, not only the changed ones. Stored data is still reused.")
    ] = False,
    defer_report: DeferReport = None,
    jobs: Jobs = limits.BACKUP_CHUNKS_AT_ONCE_DEFAULT,
    quiet: Quiet = False,
) -> None:
    """Create a point-in-time backup of a running cluster.

    It has the files, their versions and locks, the snapshots and the configuration. Tokens, S3 keys and share links
    are encrypted to a public key (see `raftfs backup keygen`). If the backup lacks anything that you did not ask to
    leave out, such as these secrets or unreadable versions, it stores the rest, names what is missing, and exits with
    status 1.

    Backups to a directory are incremental and deduplicated: each one reads only the paths that have changed, and
    downloads only the data that the directory does not have yet. A .tar file holds one full backup. To resume an
    interrupted backup to a directory, run the command again.
    """
    path = _parse_backup_path(target)
    with open_progress_meter("saved", quiet=quiet, to_stdout=True) as meter:
        report = meter.add_transfer()

        async def work(client: AsyncClient) -> Created:
            options: dict[str, Any] = {
                "recipients": recipient or (),
                "secrets": not no_secrets,
                "former_versions": not no_former_versions,
                "report": report,
                "concurrency": jobs,
                "defer_report": defer_report,
            }
            if target == STDIO:
                if sys.stdout.isatty():
                    raise InvalidRequest(
                        "cannot write a tar stream to a terminal: redirect it to a file or pipe it to a program"
                    )
                return await backup.create_tar(client, sys.stdout.buffer, **options)
            if target.endswith(TAR_SUFFIX):
                return await backup.create_tar_file(client, path, **options)
            return await backup.create(client, path, full=full, **options)

        with output.exit_on_broken_pipe():
            connection.wait_for_first_contact()
            done = _run_until_finished(work)
    _print_backup_summary(done, to_stdout=target == STDIO)
    _exit_if_incomplete(done.missing, f"backup {done.backup.name}")


def _run_until_finished[Result](work: Callable[[AsyncClient], Awaitable[Result]]) -> Result:
    """Also return the result of an incomplete backup or restore, whose summary is printed all the same."""
    try:
        return connection.run_with_client(work)
    except backup.Incomplete as error:
        return cast("Result", error.result)


def _exit_if_incomplete(missing: Sequence[str], what: str) -> None:
    if missing:
        output.say(f"error: {what} is incomplete")
        for line in missing:
            output.say(f"  {line}")
        raise typer.Exit(exit_codes.FAILURE)


def _print_backup_summary(done: Created, *, to_stdout: bool) -> None:
    info = done.backup
    if done.diverged:
        output.say(
            "warning: the store was rolled back or replaced since the last backup. The new backup is complete and "
            "starts a new history; `raftfs backup prune` keeps the earlier backups separately"
        )
    if done.full_reason:
        output.say(f"note: compared all files, because {done.full_reason}")
    for note in done.notes:
        output.say(f"note: {note}")
    details = dataclasses.asdict(done)
    del details["backup"]
    contents = [
        f"{plural(info.files, 'file')} and {plural(info.directories, 'directory', 'directories')}",
        output.human_bytes(info.size),
        *_describe_history(info.versions, done.snapshots),
    ]
    if done.recipients:
        contents.append(f"secrets encrypted to {plural(len(done.recipients), 'key')}")
    output.result(
        dataclasses.asdict(info) | details,
        f"{info.name}: revision {info.revision} of cluster {info.cluster_id}, {', '.join(contents)}; new: "
        f"{output.human_bytes(done.new_bytes)} in {plural(done.new_objects, 'object')}",
        to_stderr=to_stdout,
    )


def _describe_history(versions: int, snapshots: int) -> list[str]:
    counts = {"old version": versions, "snapshot": snapshots}
    return [plural(count, noun) for noun, count in counts.items() if count]


@app.command("report")
@connection.with_client_options
def report_(
    file: Annotated[
        Path, typer.Argument(metavar="FILE", help="The file that --defer-report named.", parser=_parse_backup_path)
    ],
) -> None:
    """Report a backup to its cluster, after a later step such as an upload has succeeded.

    The dashboard shows the age of the last reported backup. `raftfs backup create` sends the report itself, unless you
    pass --defer-report.
    """
    connection.run_with_client(lambda client: backup.send_report(client, file))
    output.result({"reported": True}, "reported the backup to the cluster")


@app.command()
def verify(source: BackupSource, json: output.Json = False) -> None:
    """Check backups for missing, corrupt or unexpected data. Does not need a cluster.

    Reads all backup data. Exits with status 1 if it finds a problem, or if the newest backup is incomplete.
    """
    try:
        opened = backup.open_source(source)
    except CorruptData as error:
        report = backup.Report([backup.Finding("damaged", str(source), error.detail)])
    else:
        with closing(opened):
            report = backup.verify(opened)
    output.result(report, *_verification_lines(source, report))
    if report.findings:
        raise typer.Exit(exit_codes.FAILURE)


def _verification_lines(source: Path, report: Report) -> list[str]:
    lines = [f"{finding.kind}: {finding.what}: {finding.detail}" for finding in report.findings]
    lines += [f"note: {note}" for note in report.notes]
    checked = (
        f"{plural(len(report.backups), 'backup')}, {plural(report.objects, 'object')}, "
        f"{output.human_bytes(report.size)}"
    )
    if report.findings:
        return [*lines, f"{source} failed verification: {plural(len(report.findings), 'problem')} ({checked} read)"]
    return [*lines, f"{source} is intact: {checked} read"]


@app.command()
@connection.with_client_options
def restore(
    source: BackupSource,
    path: Paths = None,
    to: Destination = None,
    replace: Replace = False,
    skip: Skip = False,
    snapshot: Snapshot = None,
    identity: Identity = None,
    only_secrets: OnlySecrets = False,
    no_secrets: NoSecrets = False,
    no_history: NoHistory = False,
    object_lock: WithObjectLock = None,
    backup: Name = None,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    quiet: Quiet = False,
) -> None:
    """Restore a backup to an empty cluster, or use --path to restore selected files to a cluster in use.

    A restore to an empty cluster requires admin:/, and includes versions, snapshots, configuration and, with
    --identity, the credentials. Lifecycle rules stay paused until `raftfs lifecycle resume`. If anything is missing
    that you did not ask to leave out, it restores the rest, names what is missing, and exits with 1.

    So does --path for a bucket that the cluster lacks, also with --to under another name: it gets its versions, their
    IDs and its settings back. Of any other path, the current files are restored as new versions. A restore with --path
    publishes nothing, and lists what was public in the backup.

    Existing files are overwritten only with --replace, and are never deleted. Every restored file is then verified
    against the backup. To resume an interrupted restore, run the command again.
    """
    if (to or replace or skip) and not path:
        raise typer.BadParameter("--to, --replace and --skip require --path")
    if replace and skip:
        raise typer.BadParameter("--replace and --skip are mutually exclusive")
    if snapshot is not None and not path:
        raise typer.BadParameter("--snapshot requires --path")
    if identity is not None and path:
        raise typer.BadParameter("--identity cannot be used with --path, which restores no secrets")
    if identity is not None and no_secrets:
        raise typer.BadParameter("--identity and --no-secrets are mutually exclusive")
    if only_secrets:
        if identity is None:
            raise typer.BadParameter("--only-secrets requires --identity")
        _restore_secrets(source, identity, backup)
        return
    with (
        closing(backups.open_source(source)) as opened,
        open_progress_meter("restored", quiet=quiet, to_stdout=True) as meter,
    ):
        options: dict[str, Any] = {
            "name": backup,
            "history": not no_history,
            "report": meter.add_transfer(),
            "concurrency": jobs,
        }

        async def work(client: AsyncClient) -> Restored:
            if not path:
                return await backups.restore(
                    client,
                    opened,
                    identity=identity,
                    secrets=not no_secrets,
                    object_lock=object_lock is not False,
                    **options,
                )
            existing: Existing = "refuse"
            if replace:
                existing = "replace"
            elif skip:
                existing = "skip"
            return await backups.restore_paths(
                client, opened, path, to=to, existing=existing, snapshot=snapshot, object_lock=object_lock, **options
            )

        done = _run_until_finished(work)
    _print_restore_summary(done)
    _exit_if_incomplete(done.missing, "the restore")


def _print_restore_summary(done: Restored) -> None:
    for note in done.notes:
        output.say(f"note: {note}")
    counts = [f"{done.written} written", f"{done.same} already present", f"{done.skipped} skipped"]
    counts += _describe_history(done.versions, done.snapshots)
    output.result(
        done,
        f"restored {done.backup.name}: {', '.join(counts)}; verified against the backup at revision {done.revision}",
    )


def _restore_secrets(source: Path, identity: Path, name: str | None) -> None:
    with closing(backup.open_source(source)) as opened:
        notes = connection.run_with_client(lambda client: backup.restore_secrets(client, opened, identity, name=name))
    output.result({"notes": notes}, *(notes or ["the cluster already has all secrets of the backup"]))


@app.command("list")
def list_(
    directory: Annotated[
        Path,
        typer.Argument(
            metavar="DIR", help="A backup directory or, with --path, a .tar file.", parser=_parse_backup_path
        ),
    ],
    path: Annotated[
        str | None,
        typer.Option(
            "--path",
            metavar="PATH",
            help="List the versions at and below this path instead, such as /BUCKET/KEY.",
            callback=store_paths.strip_store_prefix,
        ),
    ] = None,
    name: Name = None,
    json: output.Json = False,
) -> None:
    """List the backups in a directory, oldest first, or with --path the versions of files in one backup."""
    if path is not None:
        _list_versions(directory, path, name)
        return
    if name is not None:
        raise typer.BadParameter("--backup requires --path")
    infos = backup.list_backups(directory)
    rows: list[tuple[object, ...]] = [
        (info.name, info.revision, _utc_time(info.created_ms), info.files, info.directories, info.size)
        for info in infos
    ]
    headings = ("NAME", "REVISION", "TIME", "FILES", "DIRECTORIES", "BYTES")
    output.result({"backups": infos}, *output.align_columns([headings, *rows], right=[1, 3, 4, 5]))


def _list_versions(source: Path, path: str, name: str | None) -> None:
    with closing(backup.open_source(source)) as opened:
        versions = backup.list_versions(opened, path, name=name)
    rows = [(one.version_id, _utc_time(one.modified_ms), one.size, _describe_state(one), one.path) for one in versions]
    headings = ("VERSION ID", "TIME", "BYTES", "STATE", "PATH")
    output.result({"versions": versions}, *output.format_table(headings, rows, right=[2]))


def _describe_state(version: Version) -> str:
    if version.is_marker:
        return "delete marker"
    return "current" if version.is_current else "noncurrent"


@app.command()
def cat(
    source: BackupSource,
    path: Annotated[str, store_paths.path_argument(help="The file. An S3 object is /BUCKET/KEY.")],
    version_id: Annotated[
        str | None, typer.Option(metavar="ID", help="The version to read. Default: the current one.")
    ] = None,
    name: Name = None,
    json: output.Json = False,
) -> None:
    """Write a file or one of its old versions from a backup to standard output. Does not need a cluster.

    `raftfs backup list --path` shows the IDs. Without --backup, a version is read from the newest backup that has it.
    The data is verified as it is read, so the output is complete only if the exit status is 0.
    """
    with closing(backup.open_source(source)) as opened, output.exit_on_broken_pipe():
        for piece in backup.read_version(opened, path, version_id, name=name):
            sys.stdout.buffer.write(piece)
        sys.stdout.buffer.flush()


@app.command()
def prune(
    directory: BackupDir,
    keep: Annotated[int, typer.Option(metavar="N", min=0, help="Keep the N newest backups.")] = 0,
    keep_daily: Annotated[int, typer.Option(metavar="N", min=0, help="Also keep one backup per day, for N days.")] = 0,
    keep_weekly: Annotated[
        int, typer.Option(metavar="N", min=0, help="Also keep one backup per week, for N weeks.")
    ] = 0,
    keep_monthly: Annotated[
        int, typer.Option(metavar="N", min=0, help="Also keep one backup per month, for N months.")
    ] = 0,
    across_histories: Annotated[
        bool,
        typer.Option(
            "--across-histories", help="Apply the rules to backups from before and after a rollback together."
        ),
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be removed.")] = False,
    json: output.Json = False,
) -> None:
    """Delete old backups, and the data that only they reference.

    The newest backup is always kept. Days, weeks and months are in UTC. If the store was rolled back or replaced, the
    retention rules apply separately to the backups from before and after that event.
    """
    policy = backup.Policy(keep, keep_daily, keep_weekly, keep_monthly)
    done = backup.prune(directory, policy, dry_run=dry_run, across_histories=across_histories)
    histories = len({info.history for info in done.kept})
    verb = "would remove" if dry_run else "removed"
    output.result(
        {**dataclasses.asdict(done), "dry_run": dry_run},
        *(f"{verb} {info.name}" for info in done.removed),
        f"{verb} {plural(len(done.removed), 'backup')} and {plural(done.objects, 'object')}, "
        f"{output.human_bytes(done.size)}; {plural(len(done.kept), 'backup')} kept"
        + (f", from {histories} histories (see --across-histories)" * (histories > 1)),
    )


def _utc_time(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
