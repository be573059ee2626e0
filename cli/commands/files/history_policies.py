"""``raftfs history-policy``: keeps the versions in a directory for longer than the cluster's history does."""

from typing import Annotated

import typer

from raftfs.common import paths
from raftfs.common.amounts import format_duration
from raftfs.common.wording import plural
from raftfs.errors import NotFound
from raftfs_cli.arguments import connection, history_limits, store_paths
from raftfs_cli.arguments.history_limits import HistoryLimits
from raftfs_cli.arguments.history_shortening import find_lowered_policy, find_policy_below_history
from raftfs_cli.terminal import output
from raftfs_cli.terminal.confirmation import Confirmation, Yes
from raftfs_cli.terminal.history_policy import describe_policy
lazy from raftfs.client import AsyncClient
lazy from raftfs.models import Settings
lazy from raftfs.models.buckets import HistoryPolicyStatus

app = typer.Typer(help="Keep a directory's old versions for longer than the cluster's history.", no_args_is_help=True)


def _require_path(given: str) -> str:
    if not given:  # an unset shell variable must not select the root
        raise typer.BadParameter("the path must not be empty; for all files, use /")
    return paths.normalize(given)


_Directory = Annotated[str, store_paths.path_argument(help="A directory.")]


@app.command("set")
@connection.with_client_options
def set_policy(
    path: _Directory,
    age: Annotated[str | None, typer.Option("--age", metavar="AGE", help=history_limits.AGE_HELP)] = None,
    versions: Annotated[str | None, typer.Option(metavar="N", help=history_limits.VERSIONS_HELP)] = None,
    unlimited: Annotated[bool, typer.Option("--unlimited", help="Keep all versions until they are deleted.")] = False,
    yes: Yes = False,
) -> None:
    """Set how long a directory keeps old versions. Requires the admin role for the directory.

    A limit that you omit stays as it is, or is unlimited if no policy applies yet. Lowering a limit permanently deletes
    the versions beyond it, unless the cluster's history retains them.
    """
    if unlimited == (age is not None or versions is not None):
        raise typer.BadParameter("specify either --unlimited, or at least one of --age and --versions")
    if unlimited:
        age = versions = "unlimited"
    given = history_limits.parse_history_options(age, versions)
    path = _require_path(path)
    confirm_lowering(path, given, yes=yes)
    _show(connection.run_with_client(lambda client: change_limits(client, path, given)))


def confirm_lowering(path: str, given: HistoryLimits | None, *, yes: bool) -> None:
    """Ask on a terminal before a policy is lowered, or removed if ``given`` is None. Raises typer.Abort."""
    confirmation = Confirmation(yes=yes)
    if confirmation.is_interactive:
        for warning in connection.run_with_client(lambda client: find_lowered_policy(client, path, given)):
            confirmation.warn(warning)
    confirmation.ask_if_warned()


async def change_limits(client: AsyncClient, path: str, given: HistoryLimits) -> HistoryPolicyStatus:
    policy = history_limits.with_limits((await client.admin.history_policies.show(path)).policy, given)
    notes = await find_policy_below_history(client, path, policy)
    status = await client.admin.history_policies.set(path, policy)
    if not output.is_json_mode():
        for note in notes:
            output.say(f"note: {note}")
    return status


@app.command()
@connection.with_client_options
def show(path: Annotated[str, store_paths.path_argument(help="A file or directory.")]) -> None:
    """Show the history policy that applies to a path, and the versions that are kept below it."""
    _show(connection.run_with_client(lambda client: client.admin.history_policies.show(path)))


@app.command("list")
@connection.with_client_options
def list_policies() -> None:
    """List all history policies, with the number and size of the versions that are kept."""
    found = connection.run_with_client(lambda client: client.admin.history_policies.list())
    rows = [
        (one.path, describe_policy(one.policy), one.kept_files, output.human_bytes(one.kept_bytes), _remark(one))
        for one in found
    ]
    output.result({"policies": found}, *output.format_table(("PATH", "POLICY", "KEPT", "SIZE", ""), rows, right=[2, 3]))


@app.command()
@connection.with_client_options
def delete(path: _Directory, yes: Yes = False) -> None:
    """Delete the history policy of a directory. Requires the admin role for the directory.

    This permanently deletes the versions that neither a policy above the directory nor the cluster's history retains.
    """
    path = _require_path(path)
    present = connection.run_with_client(lambda client: client.admin.history_policies.show(path))
    if present.set_on != path:
        inherited = f", but inherits that of {present.set_on}" if present.set_on else ""
        raise NotFound(f"{path} has no history policy of its own{inherited}")
    confirm_lowering(path, None, yes=yes)
    status = connection.run_with_client(lambda client: client.admin.history_policies.set(path, None))
    output.result(status, f"removed the history policy of {path}")


def _show(status: HistoryPolicyStatus) -> None:
    if output.is_json_mode():
        output.result(status)
        return
    policy = describe_policy(status.policy)
    if status.set_on not in (None, status.path):
        policy += f", inherited from {status.set_on}"
    settings = connection.run_with_client(lambda client: client.admin.cluster.settings())
    rows = [
        ("path", f"{status.path} {_remark(status)}"),
        ("policy", policy),
        ("cluster history", _describe_cluster_history(settings)),
        ("kept", f"{plural(status.kept_files, 'version')}, {output.human_bytes(status.kept_bytes)}"),
    ]
    output.print_lines(*output.align_columns(rows))


def _describe_cluster_history(settings: Settings) -> str:
    return f"{plural(settings.history_versions, 'version')} for {format_duration(settings.history_age_s)}"


def _remark(status: HistoryPolicyStatus) -> str:
    if status.ended_ms is not None:
        return f"(its bucket was deleted at {output.local_time(status.ended_ms)})"
    return "" if status.exists else "(no longer exists)"
