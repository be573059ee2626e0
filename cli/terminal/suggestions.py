"""Suggestions for unknown commands, including the command names of other tools."""

from __future__ import annotations

from collections.abc import Collection
from difflib import get_close_matches
from typing import Final

EQUIVALENT_COMMANDS: Final = {
    "status": ("cluster status", "dev status"),
    "delete": ("rm",), "del": ("rm",), "remove": ("rm",), "unlink": ("rm",), "rmdir": ("rm -r",), "purge": ("rm -r",),
    "upload": ("put",), "push": ("put",), "send": ("put",), "write": ("put",),
    "download": ("get",), "pull": ("get",), "fetch": ("get",), "read": ("cat",),
    "copy": ("cp",), "copyto": ("cp",), "clone": ("cp -r",),
    "move": ("mv",), "rename": ("mv",), "ren": ("mv",), "moveto": ("mv",),
    "list": ("ls",), "dir": ("ls",), "ll": ("ls -l",), "lsl": ("ls -l",), "lsd": ("ls",), "lsf": ("ls",),
    "md": ("mkdir",), "mb": ("mkdir",), "rb": ("rm -r",), "touch": ("put", "append"),
    "mirror": ("sync",), "rsync": ("sync",), "size": ("du -s",), "info": ("stat",), "head": ("stat",),
    "link": ("share",), "publish": ("share --public",), "unshare": ("share --revoke",),
    "search": ("find",), "restore": ("undelete", "backup restore"), "versions": ("history",),
    "start": ("dev up",), "up": ("dev up",), "run": ("dev up",), "stop": ("dev down",), "down": ("dev down",),
    "signin": ("login",), "check": ("doctor",), "health": ("doctor",), "version": ("--version",),
}  # fmt: skip


def unknown_command_message(word: str, commands: Collection[str]) -> str:
    message, meant = f"unknown command {word!r}", EQUIVALENT_COMMANDS.get(word.lower())
    if meant is not None:
        return f"{message}: use {_format_alternatives(meant)}"
    close = get_close_matches(word.lower(), commands)
    return f"{message}; did you mean {_format_alternatives(close)}?" if close else message


def _format_alternatives(commands: Collection[str]) -> str:
    return " or ".join(f"`raftfs {command}`" for command in commands)
