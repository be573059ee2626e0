"""The commands of ``raftfs replicate``. Each declares its options and help, and names an action."""

from typing import Annotated

import typer

from raftfs import limits
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.commands.admin.replicate.actions import perform_action
from raftfs_cli.commands.admin.replicate.arguments import (
    NO_CREDENTIALS,
    ChangePaths,
    Compare,
    Credentials,
    DeleteBefore,
    Encryption,
    Extras,
    Force,
    Jobs,
    Once,
    OptionalTarget,
    Options,
    Paths,
    Rates,
    Reseed,
    RunningSource,
    Source,
    Target,
    TargetConnection,
    Without,
    flag_option,
    text_option,
    with_target_options,
)

app = typer.Typer(
    help="""Replicate a cluster asynchronously to a standby cluster or an S3 bucket, and fail over.

    --token, --ca and --cert apply to the source, and --to-token, --to-ca and --to-cert to the target.
    """
)


@app.command()
@with_target_options
def run(
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[SOURCE TARGET] [PATH]...",
            help="The two clusters (URL or NAME:), instead of --from and --to, and the paths to replicate. Default: /.",
        ),
    ] = None,
    source: Source = None,
    to: OptionalTarget = None,
    credentials: Credentials = NO_CREDENTIALS,
    rate: Rates = None,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    extras: Extras = None,
    without: Without = None,
    once: Once = False,
    compare: Compare = False,
    change_paths: ChangePaths = False,
    reseed: Reseed = False,
    delete_before: DeleteBefore = False,
    encryption: Encryption = None,
) -> None:
    """Copy all files to the target, and then apply each change from the source, exactly once and in order.

    A standby also gets versions, locks, snapshots, configuration and credentials; `raftfs replicate status` lists what
    it lacks. The replicator stores no local state and resumes where it stopped. If you run two replicators for the same
    target, only one is active at a time.
    """
    paths = words or []
    if source is None and to is None and len(paths) >= 2 and all(map(_names_a_cluster, paths[:2])):
        source, to, *paths = paths
    if to is None:
        raise typer.BadParameter("specify the clusters as SOURCE TARGET, or with --from and --to")
    if stray := [path for path in paths if _names_a_cluster(path)]:
        raise typer.BadParameter(f"{stray[0]} is not a path: specify either SOURCE TARGET, or --from and --to")
    if [compare, change_paths, reseed, delete_before].count(True) > 1:
        raise typer.BadParameter("specify only one of --compare, --change-paths, --reseed and --delete-before")
    options = Options(
        paths=paths,
        rates=rate,
        jobs=jobs,
        extras=extras,
        without=without,
        once=once,
        compare=compare,
        change_paths=change_paths,
        reseed=reseed,
        delete_before=delete_before,
        encryption=encryption,
    )
    perform_action("run", source, TargetConnection(to, credentials), options)


def _names_a_cluster(word: str) -> bool:
    return ":" in word and not word.startswith("/")


@app.command("status")
@with_target_options
def show_status(
    source: Source = None,
    to: OptionalTarget = None,
    credentials: Credentials = NO_CREDENTIALS,
) -> None:
    """Show the replication status and lag of a target. Without --to, list the replicators that report to a cluster."""
    perform_action("status", source, TargetConnection(to, credentials), Options())


@app.command("promote")
@with_target_options
def promote_standby(
    to: Target,
    source: RunningSource = None,
    credentials: Credentials = NO_CREDENTIALS,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    encryption: Encryption = None,
) -> None:
    """Promote the standby to a writable cluster.

    Failover: if the source is lost, specify only --to. Writes within the replication lag are missing. Switchover: with
    --from as well, the source becomes read-only first, so no writes are lost.
    """
    perform_action("promote", source, TargetConnection(to, credentials), Options(jobs=jobs, encryption=encryption))


@app.command()
@with_target_options
def failback(
    to: Annotated[str, text_option("--to", metavar="URL", help="The old source.")],
    source: Annotated[
        str | None, text_option("--from", metavar="URL", help="The promoted cluster. Default: as for --endpoint.")
    ] = None,
    credentials: Credentials = NO_CREDENTIALS,
    rate: Rates = None,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    extras: Extras = None,
    without: Without = None,
    once: Once = False,
    force: Force = False,
    merge: Annotated[
        list[str] | None,
        typer.Option(
            metavar="PATH",
            help="Also merge the changes at and below this path, even in a bucket. Repeatable.",
            callback=store_paths.require_plain_paths,
            show_default=False,
        ),
    ] = None,
    no_auto_merge: Annotated[
        bool, flag_option("--no-auto-merge", "Merge only revocations and the paths of --merge.")
    ] = False,
    dry_run: Annotated[bool, flag_option("--dry-run", "List the unreplicated changes, and change nothing.")] = False,
) -> None:
    """Make the old source a standby of the promoted cluster.

    This merges the old source's revocations and its unreplicated changes outside buckets, and then replicates to it.
    Changes in buckets are preserved in a snapshot and listed as NOT merged, because objects can refer to each other.
    --merge and --dry-run also work after the failback has finished.
    """
    options = Options(
        rates=rate,
        jobs=jobs,
        extras=extras,
        without=without,
        once=once,
        force=force,
        merge=merge,
        auto_merge=not no_auto_merge,
        dry_run=dry_run,
    )
    perform_action("failback", source, TargetConnection(to, credentials), options)


@app.command()
@with_target_options
def stop(
    to: Target,
    source: RunningSource = None,
    credentials: Credentials = NO_CREDENTIALS,
    encryption: Encryption = None,
) -> None:
    """Stop replication permanently, leaving both clusters writable. To pause it, stop the replicator's process."""
    perform_action("stop", source, TargetConnection(to, credentials), Options(encryption=encryption))


@app.command("forget")
@connection.with_client_options
def forget_retired_target(
    name: Annotated[str, typer.Argument(help="The target, as in `raftfs replicate status`.")], source: Source = None
) -> None:
    """Remove a retired target from the source's status and metrics."""
    perform_action("forget", source, TargetConnection(None), Options(retired_target=name))


@app.command("restore-withheld")
@with_target_options
def restore_withheld_versions(
    to: Target,
    paths: Paths = None,
    credentials: Credentials = NO_CREDENTIALS,
) -> None:
    """Undo the permanent deletions that a promoted standby has withheld.

    Versions and delete markers return in their original order, and each file's newest version becomes current. A
    deleted bucket is restored too. If the command is interrupted, repeat it.
    """
    perform_action("restore-withheld", None, TargetConnection(to, credentials), Options(paths=paths))


@app.command("purge-withheld")
@with_target_options
def purge_withheld_versions(
    to: Target,
    paths: Paths = None,
    credentials: Credentials = NO_CREDENTIALS,
) -> None:
    """Erase the versions that the source has deleted now, without the delay."""
    perform_action("purge-withheld", None, TargetConnection(to, credentials), Options(paths=paths))
