"""Asks before a command destroys more than its user may expect. Scripts are never asked, so they keep working."""

import os
import sys
from contextlib import suppress
from typing import Annotated

import typer

from raftfs.common.amounts import OnBareM
from raftfs_cli import selection
from raftfs_cli.terminal import output

Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation on a terminal.")]


def continue_question() -> str:
    """Return the question that ends a confirmation. It names the connection, which may be an unseen default."""
    name = selection.selected_connection()
    return "Continue?" if name is None else f"Continue on connection {name}?"


class Confirmation:
    """Prints a command's warnings, and then asks once for all of them. ``yes`` skips the question."""

    def __init__(self, *, yes: bool) -> None:
        self.is_interactive = not yes and not output.is_json_mode() and os.isatty(0)
        self._warnings: list[str] = []

    def warn(self, warning: str) -> None:
        self._warnings.append(f"raftfs: warning: {warning}")
        output.say(self._warnings[-1])

    def warn_about(self, name: str) -> OnBareM:
        """Return a function that warns about the value of the option or setting ``name``."""
        return lambda warning: self.warn(f"{name}: {warning}")

    def ask_if_warned(self) -> None:
        """Raises typer.Abort if the user declines."""
        if not (self.is_interactive and self._warnings):
            return
        question = continue_question()
        if not sys.stderr.isatty():  # otherwise, the command would seem to hang
            with suppress(OSError):
                os.write(0, output.printable("\n".join([*self._warnings, f"{question} [y/N]: "])).encode())
        typer.confirm(question, abort=True, err=True)
