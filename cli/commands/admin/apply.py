"""``raftfs apply``: set up directories, keys and settings from a file."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from raftfs.wording import plural
from raftfs_cli.arguments import connection
from raftfs_cli.terminal import output


@connection.with_client_options
def apply(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="TOML file that describes the desired state.")],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would change.")] = False,
    check: Annotated[
        bool, typer.Option("--check", help="Only validate the file and its secrets, without contacting a cluster.")
    ] = False,
    wait: Annotated[
        float, typer.Option(metavar="SECONDS", min=0, help="Keep retrying this long while the cluster is unavailable.")
    ] = 0,
) -> None:
    """Set up buckets, keys and settings from a file.

    The file describes directories with their versioning, quotas, lifecycle rules, object lock, CORS and public access;
    S3 keys; bindings; and cluster settings. The command changes only what differs, and removes nothing that the file
    does not mention, so it is safe to repeat.
    """
    from raftfs_cli.provisioning.apply_file import load_apply_file
    from raftfs_cli.provisioning.reconciler import Change, Reconciler

    wanted, changes = load_apply_file(file), list[Change]()
    if check:
        output.result({"changed": False, "dry_run": True, "changes": []}, f"{file} is valid")
        return

    def report(change: Change) -> None:
        changes.append(change)
        if not output.is_json_mode():
            output.print_lines(f"{change.target}: {change.action}")

    connection.run_with_client(lambda client: Reconciler(client, report, dry_run=dry_run).apply(wanted, wait_s=wait))
    summary = f"{plural(len(changes), 'change')} {'to make (dry run)' if dry_run else 'made'}"
    output.result(
        {"changed": bool(changes), "dry_run": dry_run, "changes": changes}, summary if changes else "nothing to change"
    )
