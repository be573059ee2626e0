"""Dispatches a command line to its command, and turns errors into messages and exit codes. Only the module of the
requested command is imported, except for ``help all``, which lists all commands."""

from collections.abc import Iterator, Mapping
from functools import partial
from importlib import import_module
from itertools import takewhile
from typing import Annotated, Any, Final

import typer

import raftfs
from raftfs_cli import selection
from raftfs_cli.arguments import connection, local_paths, verbs
from raftfs_cli.shell import run_shell
from raftfs_cli.terminal import exit_codes, help_text, help_topics, output
lazy from raftfs_cli.terminal import suggestions

_COMMANDS_BY_HEADING: Final = {
    "Files": {
        "ls": "commands.files.listing.ls",
        "put": "commands.files.transfer.put",
        "get": "commands.files.transfer.get",
        "cat": "commands.files.transfer.cat",
        "cp": "commands.files.manage.cp",
        "mv": "commands.files.manage.mv",
        "rm": "commands.files.manage.rm",
        "mkdir": "commands.files.manage.mkdir",
        "sync": "commands.files.sync.sync",
        "edit": "commands.files.edit.edit",
        "find": "commands.files.listing.find",
        "du": "commands.files.listing.du",
        "tree": "commands.files.listing.tree",
        "stat": "commands.files.listing.stat",
        "diff": "commands.files.diff.diff",
        "share": "commands.files.share.app",
    },
    "Advanced file operations": {
        "append": "commands.files.transfer.append",
        "compose": "commands.files.manage.compose",
        "meta": "commands.files.changes.meta",
        "bucket": "commands.files.buckets.app",
        "quota": "commands.files.changes.quota",
        "tx": "commands.files.changes.tx",
        "watch": "commands.watch.command.watch",
        "lease": "commands.files.leases.app",
    },
    "History and backups": {
        "history": "commands.files.history.app",
        "trash": "commands.files.trash.app",
        "changes": "commands.files.undo.changes",
        "undo": "commands.files.undo.undo",
        "snapshot": "commands.files.history.snapshot_app",
        "history-policy": "commands.files.history_policies.app",
        "lifecycle": "commands.files.lifecycle.app",
        "retention": "commands.files.retention.app",
        "backup": "commands.admin.backup.app",
        "import": "commands.admin.migration.import_",
    },
    "Cluster administration": {
        "dev": "commands.servers.dev.app",
        "connection": "commands.admin.connections.app",
        "cluster": "commands.admin.cluster.app",
        "apply": "commands.admin.apply.apply",
        "doctor": "commands.admin.doctor.doctor",
        "uploads": "commands.admin.uploads.app",
        "replicate": "commands.admin.replicate.app",
        "token": "commands.admin.tokens.app",
        "user": "commands.admin.users.user_app",
        "policy": "commands.admin.users.policy_app",
        "service-account": "commands.admin.users.account_app",
        "certs": "commands.admin.certs.app",
        "kubernetes": "commands.admin.kubernetes.app",
    },
    "Single sign-on": {
        "login": "commands.admin.login.login",
        "logout": "commands.admin.login.logout",
        "whoami": "commands.admin.tokens.whoami",
        "binding": "commands.admin.bindings.app",
    },
    "Other interfaces": {
        "mount": "commands.servers.mount.mount",
        "umount": "commands.servers.mount.umount",
        "shell": "dispatch.shell",
        "help": "dispatch.help_",
        "s3": "commands.servers.s3.app",
        "webdav": "commands.servers.webdav.app",
        "csi": "commands.servers.csi.app",
    },
    "Servers": {
        "serve": "commands.servers.serve.serve",
        "node": "commands.servers.node_and_frontend.node_app",
        "frontend": "commands.servers.node_and_frontend.frontend_app",
    },
}
"""The import path of each command (a function) or command group (a typer app), in the order of ``help all``."""

_HIDDEN_COMMANDS: Final = {
    "alias": "commands.admin.connections.app",
    "ilm": "commands.files.lifecycle.app",
    "mb": "commands.files.buckets.create",
    "rb": "commands.files.buckets.delete",
    "remote": "commands.admin.connections.app",
}
"""The spellings of other tools. They work without a warning, but no help lists them."""

_HINTS_OF_GROUP: Final = {"mb": "bucket", "rb": "bucket"}
"""The aliases whose errors get the hints of another command."""

_COMMAND_PATHS: Final = {
    word: path for panel in (*_COMMANDS_BY_HEADING.values(), _HIDDEN_COMMANDS) for word, path in panel.items()
}
_IN_SHELL: Final = "in shell"
_VISIBLE_COMMANDS: Final = [word for word in _COMMAND_PATHS if word not in _HIDDEN_COMMANDS]


def _import(path: str) -> Any:
    module, name = path.rsplit(".", 1)
    return getattr(import_module(f"raftfs_cli.{module}"), name)


def _with_shared_handling(command: Any) -> Any:
    return local_paths.with_checked_paths(connection.with_hidden_options(command))


def _build_command(word: str, found: Any) -> Any:
    """Return the parser for a function or a typer app, as the root command ``word``."""
    alone = typer.Typer(rich_markup_mode=None)
    panel = next((panel for panel, words in _COMMANDS_BY_HEADING.items() if word in words), None)
    is_hidden = word in _HIDDEN_COMMANDS
    if isinstance(found, typer.Typer):
        for command in found.registered_commands:
            command.cls = help_text.CliCommand
            command.callback = _with_shared_handling(command.callback)
        alone.add_typer(
            found,
            name=word,
            cls=verbs.VerbGroup,
            rich_help_panel=panel,
            hidden=is_hidden,
            callback=connection.group_callback,
        )
    else:
        register = alone.command(word, cls=help_text.CliCommand, rich_help_panel=panel, hidden=is_hidden)
        register(_with_shared_handling(found))
    return typer.main.get_group(alone).commands[word]


class _LazyCommands(Mapping[str, Any]):
    """Maps command names to typer commands, importing each on first use."""

    def __init__(self) -> None:
        self._loaded: dict[str, Any] = {}

    def __getitem__(self, word: str) -> Any:
        if word not in self._loaded:
            self._loaded[word] = _build_command(word, _import(_COMMAND_PATHS[word]))
        return self._loaded[word]

    def __iter__(self) -> Iterator[str]:
        return iter(_COMMAND_PATHS)

    def __len__(self) -> int:
        return len(_COMMAND_PATHS)


class _RootGroup(help_text.CliGroup):
    def __init__(self, **settings: Any) -> None:
        super().__init__(**{**settings, "commands": _LazyCommands()})

    def list_commands(self, ctx: Any) -> list[str]:
        return list(self.commands)

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        rest = super().parse_args(ctx, args)
        if ctx.obj == _IN_SHELL:  # these options are the session's defaults, which a line may override
            ctx.meta[help_text.GIVEN_OPTIONS_KEY].clear()
        return rest

    def format_help(self, ctx: Any, formatter: Any) -> None:
        formatter.write(help_topics.OVERVIEW)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if args[0] not in self.commands and not args[0].startswith("-") and not ctx.resilient_parsing:
            ctx.fail(suggestions.unknown_command_message(args[0], _VISIBLE_COMMANDS))
        return super().resolve_command(ctx, args)


app = typer.Typer(
    name="raftfs",
    cls=_RootGroup,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _show_version(requested: bool) -> None:
    if requested:
        output.print_lines(f"raftfs {raftfs.__version__}")
        raise typer.Exit


@app.callback()
@connection.with_connection_options
def _global_options(
    context: typer.Context,
    version: Annotated[
        bool, typer.Option("--version", "-V", callback=_show_version, is_eager=True, help="Print the version and exit.")
    ] = False,
    json: output.Json = False,
) -> None:
    """A distributed, strongly consistent file store, replicated with Raft. To try it, start a local cluster with
    `raftfs dev up`."""
    word = context.invoked_subcommand or ""
    output.set_command_name(_HINTS_OF_GROUP.get(word, word))


@connection.with_client_options
def shell() -> None:
    """Run commands interactively or from a pipe. Type HELP to list them.

    The shell accepts the raftfs commands, and the FTP-style commands LIST, UPLD, UPLD+, DWLD, DELF, CONN and QUIT.
    """
    if selection.credential_options():
        selection.pin_current_cluster()  # the credentials must not follow a change of the cluster
    options = connection.global_options_as_arguments()
    run_line = partial(run, in_shell=True)
    raise typer.Exit(run_shell(run_line, _VISIBLE_COMMANDS, connection.endpoints(), options, aliases=_HIDDEN_COMMANDS))


def _complete_help_subject(incomplete: str) -> list[str]:
    return [word for word in ("all", *help_topics.TOPICS, *_VISIBLE_COMMANDS) if word.startswith(incomplete)]


def help_(
    context: typer.Context,
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[TOPIC|COMMAND...]",
            autocompletion=_complete_help_subject,
            help="A command, or one of these topics: all (every command), connection (how to select a cluster), "
            "exit-codes, mc and rclone (the equivalents of their commands).",
        ),
    ] = None,
) -> None:
    """Show the help of a command or a topic."""
    root = context.find_root()
    match words:
        case ["all"]:
            text = help_text.format_command_list(root, without=connection.HEADING)
        case ["connection"]:
            options = help_text.format_options(root, heading=connection.HEADING)
            text = f"{_help_of_command(root, words)}\n\n{options}"
        case [name] if name in help_topics.TOPICS:
            text = help_text.format_topic(root, help_topics.TOPICS[name])
        case _:
            text = _help_of_command(root, words or [])
    output.print_lines(*text.splitlines())


def _help_of_command(context: Any, words: list[str]) -> str:
    """Return the help of the command that the first words name. Its arguments, if any follow, are ignored."""
    for word in words:
        if not isinstance(context.command, help_text.CliGroup):
            break
        name, command, _ = context.command.resolve_command(context, [word])
        assert command is not None, "an unknown word raises a usage error"
        context = command.context_class(command, info_name=name, parent=context)
    return str(context.get_help())


def run(arguments: list[str], *, in_shell: bool = False) -> int:
    """Run one command line and return its exit code. Errors are printed on standard error."""
    connection.clear_recorded_options()
    output.set_json_mode(False)
    output.set_command_name("")
    if arguments and ":/" in arguments[0] and not arguments[0].startswith("-"):
        arguments = ["mount", *arguments]  # mount(8) passes these arguments for an /etc/fstab entry of type fuse.raftfs
    if len(arguments) > 1 and arguments[0] == "help" and not arguments[1].startswith("-"):
        # As in `raftfs help ls -l`, any options belong to the command that is named.
        arguments = list(takewhile(lambda word: not word.startswith("-"), arguments))
    try:
        code = app(args=arguments, prog_name="raftfs", standalone_mode=False, obj=_IN_SHELL if in_shell else None)
    except Exception as error:
        return output.report_error(error)
    return code if isinstance(code, int) else exit_codes.OK
