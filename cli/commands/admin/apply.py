"""``raftfs apply``: set up directories, keys and settings from a file."""

from pathlib import Path
from typing import Annotated

import typer

from raftfs.common.wording import plural
from raftfs_cli.arguments import connection
from raftfs_cli.arguments.amounts import timeout_parser
from raftfs_cli.arguments.history_shortening import find_drastic_rules, find_drastic_settings, find_lowered_policy
from raftfs_cli.terminal import output
from raftfs_cli.terminal.confirmation import Confirmation, Yes
lazy from raftfs.client import AsyncClient
lazy from raftfs.models.binding_conditions import binding_warnings
lazy from raftfs.models.iam_policy import policy_warnings
lazy from raftfs_cli.provisioning.apply_file import ApplyFile, load_apply_file
lazy from raftfs_cli.provisioning.reconciler import Change, Reconciler


@connection.with_client_options
def apply(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="TOML file that describes the desired state.")],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would change.")] = False,
    check: Annotated[
        bool, typer.Option("--check", help="Only validate the file and its secrets, without contacting a cluster.")
    ] = False,
    wait: Annotated[
        float,
        typer.Option(
            metavar="SECONDS", parser=timeout_parser(), help="Keep retrying this long while the cluster is unavailable."
        ),
    ] = 0,
    yes: Yes = False,
) -> None:
    """Set up buckets, keys and settings from a file.

    The file describes directories with their bucket settings, history policies, quotas, lifecycle rules, object lock
    and public access; S3 keys, tokens, access policies, users and service accounts; bindings; and cluster settings.
    The command changes only what differs, so it is safe to repeat. A list such as `rules` replaces the present one, but
    directories and credentials that the file does not mention stay. On a terminal, lowering a history policy or
    reducing the history to less than half needs a confirmation.
    """
    confirmation = Confirmation(yes=yes or dry_run)
    wanted = load_apply_file(file, confirmation)
    _warn_about_policies(wanted)
    changes: list[Change] = []
    if check:
        _warn_about_bindings(wanted, {})
        output.result({"changed": False, "dry_run": True, "changes": []}, f"{file} is valid")
        return
    if confirmation.is_interactive:
        for warning in connection.run_with_client(lambda client: _find_drastic_changes(client, wanted, wait)):
            confirmation.warn(warning)
    confirmation.ask_if_warned()

    def report(change: Change) -> None:
        changes.append(change)
        if not output.is_json_mode():
            output.print_lines(f"{change.target}: {change.action}")

    connection.run_with_client(lambda client: Reconciler(client, report, dry_run=dry_run).apply(wanted, wait_s=wait))
    if wanted.bindings:
        providers = connection.run_with_client(lambda client: client.auth.providers())
        _warn_about_bindings(wanted, {one.name: one.issuer for one in providers})
    summary = f"{plural(len(changes), 'change')} {'to make (dry run)' if dry_run else 'made'}"
    output.result(
        {"changed": bool(changes), "dry_run": dry_run, "changes": changes}, summary if changes else "nothing to change"
    )


def _warn_about_policies(file: ApplyFile) -> None:
    documents = {f"policy {policy.name}": policy.text for policy in file.policies}
    documents |= {account.target: account.policy for account in file.service_accounts if account.policy}
    for target, document in documents.items():
        for warning in policy_warnings(document):
            output.say(f"raftfs: warning: {target}: {warning}")


def _warn_about_bindings(wanted: ApplyFile, issuers: dict[str, str]) -> None:
    for binding in wanted.bindings:
        for warning in binding_warnings(binding.all_conditions, issuers.get(binding.provider)):
            output.say(f"raftfs: warning: binding {binding.name}: {warning}")


async def _find_drastic_changes(client: AsyncClient, wanted: ApplyFile, wait_s: float) -> list[str]:
    await Reconciler(client, lambda _: None).apply(ApplyFile(), wait_s=wait_s)  # only waits for the cluster
    warnings = await find_drastic_settings(client, wanted.settings.model_dump(exclude_unset=True))
    for directory in wanted.directories:
        rules = [rule.to_rule() for rule in directory.rules or ()]
        warnings += await find_drastic_rules(client, directory.path, rules)
        if directory.history_limits:
            warnings += await find_lowered_policy(client, directory.path, directory.history_limits)
    return warnings
