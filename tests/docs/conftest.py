"""Runs the examples of a Markdown document in order, and compares their output with the document.

- In a ``console`` block, lines that start with ``$ `` are commands (``> `` continues one), and the lines under a
  command are its complete output. ``...`` matches anything within a line or, alone on a line, any number of lines.
- A ``sh`` block is a script that must succeed; its output is not compared.
- A ``python`` block must not raise an exception. All blocks share one namespace, as if they were in one file.
- A command must exit with 0. An expected failure is explicit: ``$ raftfs cat /gone || echo "exit code $?"``.
- ``<!-- not run: reason -->`` on the line before a block skips the block.

Commands run in one bash, with a fresh home and working directory. The documented ports 7400 to 7419 are mapped to a
free range, and mapped back in the output before it is compared.
"""

import json
import os
import re
import selectors
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE

import pytest

from raftfs.testing.layout import ClusterLayout
from raftfs.testing.ports import free_block
from tests.support.host_resources import skip_unsupported

DOCUMENTED_PORTS = range(7400, 7420)
TASK_S_MAX = 120.0

_FENCE = re.compile(r"^(?P<fence>```+)(?P<language>[a-z]*|\{[a-z-]+\})\s*$")
_NOT_RUN = re.compile(r"^<!-- not run: (?P<reason>.+) -->\s*$")


class ExampleFailed(AssertionError):
    """An example does not do what the document shows."""


@dataclass(frozen=True)
class CodeBlock:
    """A fenced code block. ``line`` is the 1-based number of its first line; ``skip_reason`` says why it is not run."""

    language: str
    line: int
    text: str
    skip_reason: str | None


@dataclass(frozen=True)
class ConsoleCommand:
    line: int
    command: str
    expected: str


def code_blocks(text: str) -> list[CodeBlock]:
    """Return all fenced code blocks of a Markdown text."""
    found = []
    lines = iter(enumerate(text.splitlines(), start=1))
    before = ""
    for number, line in lines:
        if fence := _FENCE.match(line):
            body = []
            for _, inner in lines:
                if inner.rstrip() == fence["fence"]:
                    break
                body.append(inner)
            reason = _NOT_RUN.match(before)
            found.append(
                CodeBlock(fence["language"], number + 1, "\n".join(body) + "\n", reason["reason"] if reason else None)
            )
        before = line
    return found


def console_commands(block: CodeBlock) -> list[ConsoleCommand]:
    """Return the commands of a console block, each with its expected output."""
    found: list[tuple[int, list[str], list[str]]] = []
    for number, line in enumerate(block.text.splitlines(), start=block.line):
        if line.startswith("$ "):
            found.append((number, [line[2:]], []))
        elif line.startswith("> ") and found and not found[-1][2]:
            found[-1][1].append(line[2:])
        elif found:
            found[-1][2].append(line)
        else:
            raise ExampleFailed(f"line {number}: a console block begins with a command ($ )")
    return [ConsoleCommand(number, "\n".join(command), "\n".join(shown)) for number, command, shown in found]


def output_matches(expected: str, actual: str) -> bool:
    """Return True if ``actual`` matches ``expected``, in which ``...`` is a wildcard.

    Column widths vary between runs, so consecutive spaces count as one, and trailing spaces are ignored.
    """
    pattern = []
    for line in _normalized_lines(expected):
        if line.strip() == "...":
            pattern.append(r"(?:.*\n)*?")
        else:
            pattern.append(".*?".join(re.escape(part) for part in line.split("...")) + r"\n")
    return re.fullmatch("".join(pattern), "".join(f"{line}\n" for line in _normalized_lines(actual))) is not None


def _normalized_lines(text: str) -> list[str]:
    return [re.sub(" {2,}", " ", line.rstrip()) for line in text.strip("\n").splitlines()]


class TaskProcess:
    """A subprocess that executes one task at a time, and prints a delimiter and an exit code after each."""

    def __init__(self, command: list[str], folder: Path, environment: dict[str, str]) -> None:
        self._process = subprocess.Popen(
            command, cwd=folder, env=environment, stdin=PIPE, stdout=PIPE, stderr=subprocess.STDOUT
        )

    def execute(self, line: str, mark: str, what: str) -> tuple[str, int]:
        """Send a task, and return its interleaved standard output and error, and its exit code."""
        assert self._process.stdin is not None
        self._process.stdin.write(line.encode() + b"\n")
        self._process.stdin.flush()
        return self._read_until(mark.encode(), what)

    def _read_until(self, mark: bytes, what: str) -> tuple[str, int]:
        assert self._process.stdout is not None
        deadline = time.monotonic() + TASK_S_MAX
        output = b""
        with selectors.DefaultSelector() as selector:
            selector.register(self._process.stdout, selectors.EVENT_READ)
            while (end := re.search(rb"\n%s (\d+)\n" % mark, output)) is None:
                if not selector.select(timeout=max(0.0, deadline - time.monotonic())):
                    raise ExampleFailed(f"no end after {TASK_S_MAX} s of: {what}\n{output.decode()}")
                read = os.read(self._process.stdout.fileno(), 65536)
                if not read:
                    raise ExampleFailed(f"ended the shell: {what}\n{output.decode()}")
                output += read
        return output[: end.start()].decode(errors="replace"), int(end[1])

    def close(self) -> None:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.kill()
        self._process.wait()
        self._process.stdin.close()
        self._process.stdout.close()


class BashSession:
    """A bash process that retains its variables and working directory between commands."""

    def __init__(self, folder: Path, environment: dict[str, str]) -> None:
        self._script = folder / ".command"
        self._bash = TaskProcess(["bash", "--noprofile", "--norc"], folder, environment)
        self.close = self._bash.close

    def run(self, command: str) -> tuple[str, int]:
        self._script.write_text(command + "\n", encoding="utf-8")
        mark = f"end-{time.monotonic_ns()}"
        # Source a file, so that a command that reads standard input does not consume the next command.
        line = f". '{self._script}' </dev/null; printf '\\n{mark} %d\\n' $?"
        return self._bash.execute(line, mark, command)


class PythonSession:
    """A Python interpreter in which the blocks of a document share one namespace."""

    def __init__(self, folder: Path, environment: dict[str, str]) -> None:
        command = [sys.executable, "-W", "error", "-c", _PYTHON_DRIVER]
        self._python = TaskProcess(command, folder, environment)
        self.close = self._python.close

    def run(self, source: str, name: str) -> tuple[str, int]:
        mark = f"end-{time.monotonic_ns()}"
        return self._python.execute(json.dumps([mark, name, source]), mark, name)


_PYTHON_DRIVER = """
import json, sys, traceback
names = {"__name__": "__main__"}
for line in sys.stdin:
    mark, name, source = json.loads(line)
    failed = 0
    try:
        exec(compile(source, name, "exec"), names)
    except BaseException:
        traceback.print_exc(file=sys.stdout)
        failed = 1
    print(f"\\n{mark} {failed}", flush=True)
"""


class ExampleRunner:
    """Runs the examples of documents in ``folder``. Every local cluster in it is stopped at the end."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._port = free_block()
        home = folder / "home"
        home.mkdir()
        inherited = ("LANG", "LC_ALL", "TMPDIR", "RAFTFS_WORKERS")
        self._environment = {name: os.environ[name] for name in inherited if name in os.environ} | {
            "HOME": str(home),
            "XDG_STATE_HOME": str(home / "state"),
            "PATH": f"{Path(sys.executable).parent}:/usr/local/bin:/usr/bin:/bin",
            "RAFTFS_ENDPOINTS": f"http://127.0.0.1:{self._port}",
            "TERM": "dumb",
            "NO_COLOR": "1",
            "COLUMNS": "120",
        }
        self._closing = ExitStack()
        self._shell = BashSession(folder, self._environment)
        self._closing.callback(self._shell.close)
        self._python: PythonSession | None = None
        self._closing.callback(self.stop_clusters)

    def run(self, text: str, name: str) -> None:
        """Run all blocks of a document. Raise ``ExampleFailed`` with the line of the first example that fails."""
        # A page may unset the variable, and commands would then use the default port instead of the mapped one.
        self._shell.run(f"export RAFTFS_ENDPOINTS=${{RAFTFS_ENDPOINTS:-{self._environment['RAFTFS_ENDPOINTS']}}}")
        for block in code_blocks(text):
            if block.skip_reason is not None:
                continue
            if block.language == "console":
                for step in console_commands(block):
                    self.run_command(step.command, step.expected, f"{name}:{step.line}")
            elif block.language in ("sh", "shell", "bash"):
                self.run_command(block.text, "...", f"{name}:{block.line}")
            elif block.language == "python":
                self._run_python_block(block, name)

    @contextmanager
    def make_run(self) -> Iterator[None]:
        """Run the command of ``make run``, whose cluster the README's examples use, as in another terminal."""
        self.run_command("raftfs dev up > make-run.log 2>&1 & make_run=$!", "", "make run")
        try:
            self.run_command("until grep -qs Ctrl-C make-run.log; do sleep 0.1; done", "", "make run")
            yield
        finally:
            self.run_command("kill $make_run; wait $make_run", "", "make run")

    @contextmanager
    def local_cluster(self, name: str, options: str) -> Iterator[None]:
        """Run a new cluster in the directory ``name``, and export the variables that ``raftfs dev up`` prints."""
        where = f"the cluster {name}"
        self.run_command(f"raftfs dev up --detach --dir {name} {options} > {name}.log", "", where)
        try:
            self.run_command(f"sed -n 's/.*export /export /p' {name}.log > {name}.env && . ./{name}.env", "", where)
            yield
        finally:
            self.run_command(f"unset $(sed 's/export //; s/=.*//' {name}.env)", "", where)
            self.run_command(f"raftfs dev down --dir {name}", "...", where)

    def run_command(self, command: str, expected: str, where: str) -> None:
        output, code = self._shell.run(self._to_real_ports(command))
        printed = self._to_documented_ports(output)
        if code != 0:
            raise ExampleFailed(f"{where}: exit code {code} of: {command}\n{printed}")
        if not output_matches(expected, printed):
            raise ExampleFailed(f"{where}: {command}\n--- the document shows\n{expected}\n--- it prints\n{printed}")

    def _run_python_block(self, block: CodeBlock, name: str) -> None:
        if self._python is None:
            self._python = PythonSession(self.folder, self._environment)
            self._closing.callback(self._python.close)
        # Leading blank lines make the line numbers of a traceback match the document.
        source = "\n" * (block.line - 1) + self._to_real_ports(block.text)
        output, code = self._python.run(source, name)
        if code != 0:
            raise ExampleFailed(f"{name}:{block.line}: the Python block fails\n{output}")

    def _to_real_ports(self, text: str) -> str:
        text = re.sub(r"raftfs dev up(?!.* --port)", f"raftfs dev up --port {DOCUMENTED_PORTS.start}", text)
        return translate_ports(text, DOCUMENTED_PORTS.start, self._port)

    def _to_documented_ports(self, text: str) -> str:
        return translate_ports(text, self._port, DOCUMENTED_PORTS.start)

    def close(self) -> None:
        self._closing.close()

    def stop_clusters(self) -> None:
        for cluster in self.folder.iterdir():
            if ClusterLayout.exists(cluster):
                self._shell.run(f"raftfs dev down --dir '{cluster}'")


def translate_ports(text: str, old: int, new: int) -> str:
    """Return ``text`` with the port range that starts at ``old`` mapped to the range that starts at ``new``."""
    ports = {str(old + offset): str(new + offset) for offset in range(len(DOCUMENTED_PORTS))}
    return re.sub(r"(?<![\w.])\d{4,5}(?![\w.]*\d)", lambda found: ports.get(found[0], found[0]), text)


@pytest.fixture
def examples(tmp_path: Path) -> Iterator[Callable[..., ExampleRunner]]:
    """A factory of ``ExampleRunner`` objects, which are all closed at the end of the test."""
    with ExitStack() as stack:

        def make() -> ExampleRunner:
            runner = ExampleRunner(tmp_path)
            stack.callback(runner.close)
            return runner

        yield make


def require_mounts() -> None:
    if shutil.which("fusermount3") is None or not os.access("/dev/fuse", os.R_OK | os.W_OK):
        skip_unsupported(
            "what the documentation says of mounts: it takes /dev/fuse, and fusermount3 of the package fuse3"
        )


def unmount_below(folder: Path) -> None:
    for line in Path("/proc/self/mounts").read_text().splitlines():
        if Path(where := line.split()[1]).is_relative_to(folder):
            subprocess.run(["umount", "--lazy", where], check=True)


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    """A temporary directory in which everything is unmounted after the test."""
    require_mounts()
    yield tmp_path
    unmount_below(tmp_path)
