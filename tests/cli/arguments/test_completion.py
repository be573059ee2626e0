"""Tab completion in real shells, with paths that exist only in the store."""

import os
import pty
import re
import select
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftfs.testing.processes import raftfs_command
from tests.cli.conftest import Raftfs
from tests.support.host_resources import skip_unsupported

PROMPT = "ready> "
WAIT_S_MAX = 60.0
SHELLS = {
    "bash": ["bash", "-i"],
    "zsh": ["zsh", "-i"],
    "fish": ["fish", "-i", "-C", f"function fish_prompt; echo -n '{PROMPT}'; end"],
}


class Terminal:
    """A pseudo-terminal for typing into a program and reading its output."""

    def __init__(self, terminal: int) -> None:
        self._terminal, self.shown = terminal, ""

    def expect(self, pattern: str) -> None:
        """Wait until ``pattern`` appears in the output that follows the previous match."""
        ends_s = time.monotonic() + WAIT_S_MAX
        while (found := re.search(pattern, self.shown)) is None:
            ready = select.select([self._terminal], [], [], max(0.0, ends_s - time.monotonic()))[0]
            assert ready, f"{pattern!r} was never shown, but {self.shown!r}"
            self.shown += os.read(self._terminal, 65536).decode(errors="replace")
        self.shown = self.shown[found.end() :]

    def type(self, text: str) -> None:
        os.write(self._terminal, text.encode())


@contextmanager
def run_in_terminal(command: list[str], home: Path) -> Iterator[Terminal]:
    """Start a program in a pseudo-terminal, and wait for its prompt."""
    environment = os.environ | {
        "HOME": str(home),
        "XDG_CONFIG_HOME": str(home / ".config"),
        "TERM": "xterm",
        "PS1": PROMPT,
        "COLUMNS": "200",
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    ours, theirs = pty.openpty()
    command = ["setsid", "--ctty", *command]  # the shell needs a controlling terminal for job control
    with subprocess.Popen(command, env=environment, cwd=home, stdin=theirs, stdout=theirs, stderr=theirs) as child:
        os.close(theirs)
        try:
            terminal = Terminal(ours)
            terminal.expect("(ready|raftfs)> ")
            yield terminal
            terminal.type("exit\r")
            child.wait(WAIT_S_MAX)
        finally:
            child.kill()
            os.close(ours)


@pytest.fixture
def only(raftfs: Raftfs, home: Path) -> str:
    """A store directory whose only content is a subdirectory with one five-byte file."""
    top = f"/{home.name}"
    (home / "five").write_text("12345")
    assert raftfs("put", "five", f"{top}/deep/well-known.txt").code == 0
    return top


@pytest.mark.sample(1)
@pytest.mark.parametrize("name", SHELLS)
def test_shells_complete_commands_options_and_store_paths(name: str, only: str, home: Path) -> None:
    if shutil.which(name) is None:
        skip_unsupported(f"completion in {name}, which is not installed")
    (home / ".bashrc").write_text(f"PS1='{PROMPT}'\n")  # overrides the prompt from Debian's system-wide bashrc
    with run_in_terminal(SHELLS[name], home) as shell:
        shell.type("raftfs --install-completion\r")
        shell.expect("completion installed in")
    with run_in_terminal(SHELLS[name], home) as shell:
        if name == "zsh":
            shell.type("raftfs \t\x15")  # the first TAB only loads the completion; then clear the line
        shell.type(f"raftfs sta\t --consis\t stale {only}/de\twe\t\r")
        shell.expect(r"size\W+5\b")
        shell.type(f"raftfs stat raftfs:{only}/de\twe\t\r")
        shell.expect(r"size\W+5\b")


def test_raftfs_shell_completes_paths_and_saves_its_history(only: str, home: Path) -> None:
    with run_in_terminal([*raftfs_command(), "shell"], home) as shell:
        shell.type(f"sta\t{only}/de\twe\t\r")
        shell.expect(r"size\W+5\b")
        shell.type(f"put fi\t{only}/\r")  # a local file
        shell.type(f"ls {only}\r")
        shell.expect(r"deep/\s+five")
    with run_in_terminal([*raftfs_command(), "shell"], home) as shell:
        shell.type("\x10\x10\x10\x10\r")  # four lines up
        shell.expect(r"size\W+5\b")
