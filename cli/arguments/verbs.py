"""The verbs of ``raftfs NOUN VERB``: the synonyms that every group accepts, and the released forms without a verb."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from raftfs.errors import Forbidden
from raftfs_cli import selection
from raftfs_cli.arguments import connection
from raftfs_cli.terminal import help_text, output

if TYPE_CHECKING:
    from raftfs.client import AsyncClient

_DELETING_VERBS: Final = ("delete", "remove", "revoke")
_SYNONYMS: Final[dict[str, tuple[str, ...]]] = {
    "ls": ("list",),
    "show": ("status",),
    "info": ("show", "status"),
    "create": ("set",),
    "add": ("create", "set"),
    "edit": ("set",),
    "delete": _DELETING_VERBS,
    "remove": _DELETING_VERBS,
    "revoke": _DELETING_VERBS,
    "rm": _DELETING_VERBS,
}
"""The verbs that a word stands for in a group that has no verb of that name. The first one that exists wins."""

_GROUP_ARGS_KEY: Final = "raftfs.group_words"


class VerbGroup(help_text.CliGroup):
    """A command group that also accepts the synonyms of its verbs."""

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        for verb in (cmd_name, *_SYNONYMS.get(cmd_name, ())):
            if verb in self.commands:
                return self.commands[verb]
        return None


class PathForm(NamedTuple):
    """A released command, such as ``share PATH``, that takes a store path where its group now has the verb."""

    command: Callable[..., None]  # its only argument is named ``path``
    exists: Callable[[AsyncClient, str], Awaitable[bool]]  # whether the command would find something at a path


class PathOrVerbGroup(VerbGroup):
    """A group with a ``PathForm``. A first argument that equals a verb is still a path if the whole command line is
    valid in that form and the path exists, so that a script which worked with an earlier release keeps its meaning."""

    path_form: PathForm
    path_command: Any  # the parser of ``path_form.command``

    def make_context(self, info_name: str | None, args: list[str], parent: Any = None, **extra: Any) -> Any:
        if args and not self._has_verb_or_help(args, parent):
            return self.path_command.make_context(info_name, args, parent, **extra)
        words = [*args]  # parsing consumes the list
        context = super().make_context(info_name, args, parent, **extra)
        context.meta[_GROUP_ARGS_KEY] = words
        return context

    def _has_verb_or_help(self, args: list[str], parent: Any) -> bool:
        context = self.context_class(self, parent=parent, resilient_parsing=True)
        options, words, _ = self.make_parser(context).parse_args([*args])  # no words follow an unknown option
        if words:
            return self.get_command(context, words[0]) is not None
        help_option = self.get_help_option(context)  # its name differs between releases of click
        return help_option is not None and help_option.name in options

    def invoke(self, ctx: Any) -> Any:
        """The server is asked only here, so that parsing and completion need no connection."""
        words = ctx.meta[_GROUP_ARGS_KEY]
        try:
            as_path = self.path_command.make_context(ctx.info_name, words, ctx.parent, help_option_names=[])
        except output.UsageError:
            return self._invoke_verb(ctx)
        path = as_path.params["path"]
        if path is None or not self._exists(path):
            return self._invoke_verb(ctx)
        with as_path:
            return self.path_command.invoke(as_path)

    def _invoke_verb(self, ctx: Any) -> Any:
        selection.clear_paths()  # the verb was tried as a path of the current cluster
        return super().invoke(ctx)

    def _exists(self, path: str) -> bool:
        try:
            return connection.run_with_client(lambda client: self.path_form.exists(client, path))
        except Forbidden:  # the released form would have failed too
            return False

    def shell_complete(self, ctx: Any, incomplete: str) -> Any:
        return super().shell_complete(ctx, incomplete) or self.path_command.params[0].shell_complete(ctx, incomplete)
