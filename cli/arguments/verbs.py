"""The verbs of ``raftfs NOUN VERB``: the synonyms that every group accepts, and the released forms without a verb."""

from typing import Any, Final

import typer

from raftfs_cli.terminal import help_text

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


class PathOrVerbGroup(VerbGroup):
    """A group with a released form, such as ``share PATH``, that takes a store path where the verb now stands. Only the
    command line decides which is meant: a word that equals a verb is never a path."""

    path_command: Any  # the parser of the released form, whose only argument is named ``path``

    def make_context(self, info_name: str | None, args: list[str], parent: Any = None, **extra: Any) -> Any:
        if args and not self._has_verb_or_help(args, parent):
            context = self.path_command.make_context(info_name, args, parent, **extra)
            self._reject_verb_as_path(context)
            return context
        words = [*args]  # parsing consumes the list
        context = super().make_context(info_name, args, parent, **extra)
        context.meta[_GROUP_ARGS_KEY] = words
        return context

    def _has_verb_or_help(self, args: list[str], parent: Any) -> bool:
        context = self.context_class(self, parent=parent, resilient_parsing=True)
        options, words, _ = self.make_parser(context).parse_args([*args])  # no words follow an unknown option
        if words:
            return self.get_command(context, words[0]) is not None
        help_option = self.get_help_option(context)
        return help_option is not None and help_option.name in options

    def invoke(self, ctx: Any) -> Any:
        try:
            return super().invoke(ctx)
        except typer.TyperException as error:
            if (path := self._parse_as_path(ctx)) is None or self.get_command(ctx, path) is None:
                raise
            problem = error.format_message().removesuffix(".")
            ctx.fail(f"{problem}. {_literal_path_advice(path)}")

    def _parse_as_path(self, ctx: Any) -> str | None:
        """Return the path of a command line that is valid in the released form, or else None."""
        words = ctx.meta[_GROUP_ARGS_KEY]
        try:
            context = self.path_command.make_context(ctx.info_name, words, ctx.parent, help_option_names=[])
        except typer.TyperException:
            return None
        path: str | None = context.params["path"]
        return path

    def _reject_verb_as_path(self, context: Any) -> None:
        """In ``share --public list``, an option of the released form precedes the verb."""
        path = context.params.get("path")
        if path is not None and not context.resilient_parsing and self.get_command(context, path) is not None:
            context.fail(f"{path} is a command, and must precede its options. {_literal_path_advice(path)}")

    def shell_complete(self, ctx: Any, incomplete: str) -> Any:
        return super().shell_complete(ctx, incomplete) or self.path_command.params[0].shell_complete(ctx, incomplete)


def _literal_path_advice(word: str) -> str:
    return f"For the path named {word}, write /{word}"
