"""Line editing in ``raftfs shell`` on a real terminal, with the library that this Python uses: readline or libedit."""

import os
import pty
import select
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import raftfs
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.shell import PROMPT

pytestmark = pytest.mark.cluster

UP = "\x1b[A"
LEFT = "\x1b[D"


class Terminal:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._unread = b""

    def type(self, keys: str) -> None:
        os.write(self._descriptor, keys.encode())

    def expect(self, text: str) -> None:
        deadline = time.monotonic() + 120
        while text.encode() not in self._unread:
            assert time.monotonic() < deadline, f"{text!r} is not in {self._unread!r}"
            if select.select([self._descriptor], [], [], 1)[0]:
                self._unread += os.read(self._descriptor, 65536)
        _, _, self._unread = self._unread.partition(text.encode())

    def enter(self, keys: str, output: str) -> None:
        self.type(keys + "\n")
        self.expect(output)
        self.expect(PROMPT)


@contextmanager
def shell(url: str, home: Path) -> Iterator[Terminal]:
    ours, theirs = pty.openpty()
    variables = {"TERM": "xterm", "HOME": str(home), "XDG_STATE_HOME": str(home), "LC_ALL": "C.UTF-8"}
    environment = raftfs_environment() | variables | {"RAFTFS_ENDPOINTS": url}
    process = subprocess.Popen(
        [*raftfs_command(), "shell"], stdin=theirs, stdout=theirs, stderr=theirs, env=environment
    )
    try:
        terminal = Terminal(ours)
        terminal.expect(PROMPT)
        yield terminal
        terminal.type("exit\n")
        assert process.wait(120) == 0
    finally:
        process.kill()
        process.wait()
        os.close(ours)
        os.close(theirs)


@pytest.fixture
def url(cluster: LocalCluster) -> str:
    with raftfs.connect(cluster.url) as fs:
        fs.write("/prompt-directory/größe.txt", b"the contents\n", parents=True)
    return cluster.url


def test_tab_completes_commands_and_paths(url: str, tmp_path: Path) -> None:
    with shell(url, tmp_path) as terminal:
        terminal.enter("cat /prompt-d\tgr\t", "the contents")
        terminal.enter("sta\t/prompt-directory", "directory")
        terminal.enter(f"cat /prompt-directory/größetxt{LEFT * 3}.", "the contents")


def test_shell_ends_with_its_terminal_and_keeps_the_history(url: str, tmp_path: Path) -> None:
    ours, theirs = pty.openpty()
    variables = {"TERM": "xterm", "XDG_STATE_HOME": str(tmp_path), "RAFTFS_ENDPOINTS": url}
    command = ["setsid", "--ctty", *raftfs_command(), "shell"]
    process = subprocess.Popen(
        command, stdin=theirs, stdout=theirs, stderr=theirs, env=raftfs_environment() | variables
    )
    os.close(theirs)
    try:
        with open(ours, "rb", buffering=0):  # closing it hangs up, as a lost SSH connection does
            terminal = Terminal(ours)
            terminal.expect(PROMPT)
            terminal.enter("ls /prompt-directory", ".txt")
        assert process.wait(30) == -signal.SIGHUP
    finally:
        process.kill()
        process.wait()
    assert "prompt-directory" in (tmp_path / "raftfs/shell_history").read_text()


def test_history_is_kept_between_sessions(url: str, tmp_path: Path) -> None:
    with shell(url, tmp_path) as terminal:
        for number in range(1100):  # more than are kept
            terminal.enter(f"# {number}", "\n")
        terminal.enter("cat /prompt-directory/größe.txt", "the contents")
    with shell(url, tmp_path) as terminal:
        terminal.enter(UP * 2, "the contents")
