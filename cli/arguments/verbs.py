"""The verbs of ``raftfs NOUN VERB``, and the synonyms that every group accepts."""

from typing import Any, Final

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


class VerbGroup(help_text.CliGroup):
    """A command group that also accepts the synonyms of its verbs."""

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        for verb in (cmd_name, *_SYNONYMS.get(cmd_name, ())):
            if verb in self.commands:
                return self.commands[verb]
        return None
