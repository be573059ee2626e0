"""Suggestions for unknown commands, including the command names of other tools."""

from collections.abc import Collection
from difflib import get_close_matches
from typing import Final

_SIMILARITY_MIN: Final = 0.75  # two swapped letters of four; less would suggest unrelated commands

_WORDS_BY_EQUIVALENT: Final = {
    ("ls",): "list dir lsd lsf",
    ("ls -l",): "ll lsl",
    ("ls --json",): "lsjson",
    ("put",): "upload push send write pipe rcat",
    ("put", "append"): "touch",
    ("get",): "download pull fetch",
    ("cat",): "read head tail",
    ("cp",): "copy copyto",
    ("cp -r",): "clone",
    ("mv",): "move moveto rename ren",
    ("rm",): "delete deletefile del remove unlink",
    ("rm -r",): "rmdir purge",
    ("mkdir",): "md",
    ("sync",): "mirror rsync",
    ("sync --both",): "bisync",
    ("find",): "search",
    ("du -s",): "size ncdu",
    ("stat",): "info",
    ("umount",): "unmount",
    ("share create",): "link presign",
    ("share create --public",): "publish",
    ("share delete",): "unshare",
    ("history list",): "versions",
    ("snapshot list",): "snapshots",
    ("snapshot restore",): "rollback restore",
    ("history delete",): "forget",
    ("trash restore",): "undelete",
    ("trash empty",): "cleanup",
    ("lifecycle set",): "expire rule",
    ("retention hold",): "legalhold",
    ("replicate",): "replication follow",
    ("bucket list",): "buckets",
    ("bucket set --public",): "anonymous",
    ("bucket set --versioning",): "versioning",
    ("bucket set --cors-origin ORIGIN",): "cors",
    ("bucket set --tag KEY=VALUE", "meta"): "tag",
    ("bucket set --notifications FILE", "watch"): "event",
    ("connection",): "config configure context profile",
    ("connection list",): "listremotes",
    ("login",): "signin",
    ("token create --s3",): "accesskey",
    ("token create --personal",): "key",
    ("cluster", "user", "policy"): "admin",
    ("cluster status",): "ping ready",
    ("cluster status", "dev status"): "status",
    ("cluster capacity",): "df about",
    ("cluster bench",): "bench",
    ("cluster fsck",): "fsck",
    ("cluster recover",): "recover",
    ("doctor",): "check health",
    ("import",): "migrate",
    ("serve",): "server",
    ("dev up",): "start up run",
    ("dev down",): "stop down",
    ("--version",): "version",
}

EQUIVALENT_COMMANDS: Final = {word: meant for meant, words in _WORDS_BY_EQUIVALENT.items() for word in words.split()}
"""The raftfs equivalents of likely guesses, such as the commands of mc, rclone, restic, the AWS CLI or a shell."""


def unknown_command_message(word: str, commands: Collection[str]) -> str:
    """Name the equivalent of another tool's command, or else those of ``commands`` that are spelled similarly."""
    message = f"unknown command {word!r}"
    if meant := EQUIVALENT_COMMANDS.get(word.lower()):
        return f"{message}: use {_format_alternatives(meant)}"
    if close := get_close_matches(word.lower(), commands, cutoff=_SIMILARITY_MIN):
        return f"{message}; did you mean {_format_alternatives(close)}?"
    return message


def _format_alternatives(commands: Collection[str]) -> str:
    return " or ".join(f"`raftfs {command}`" for command in commands)
