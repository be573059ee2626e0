"""A process that imports raftfs once, and forks for each command, because starting Python would take most of the time.

It reads a ``Launch`` from each line of standard input, and prints a line for each event of the command:
``started PID``, ``stopped 0`` when it has stopped itself at the point of its fault, and ``exited STATUS``.
"""

import gc
import importlib
import itertools
import os
import pkgutil
import signal
import sys
import threading
from typing import Any, Final

import msgspec

_FILE_EVENTS: Final = frozenset(
    {
        "open",
        "os.chmod",
        "os.link",
        "os.mkdir",
        "os.remove",
        "os.rename",
        "os.rmdir",
        "os.symlink",
        "os.truncate",
        "os.utime",
        "sqlite3.connect",
    }
)
_PRELOADED_PACKAGES: Final = ("raftfs.client", "raftfs.copying.backup", "raftfs_cli.commands.files")


class Launch(msgspec.Struct):
    arguments: list[str]
    environment: dict[str, str]
    output: str  # the file for standard output and standard error
    trace: str  # the file that gets a line for each operation on ``disk``
    disk: str
    stop_at: int | None  # the number of the operation before which the process stops itself
    stop_delay_s: float  # stopping a little later also reaches the points between two operations
    planted_bug: str | None  # ``module:function``


def _watch_file_operations(launch: Launch) -> None:
    numbers = itertools.count(1)
    trace = os.open(launch.trace, os.O_WRONLY | os.O_APPEND)

    def stop() -> None:
        signal.raise_signal(signal.SIGSTOP)

    def on_event(event: str, arguments: tuple[Any, ...]) -> None:
        if event not in _FILE_EVENTS or not any(str(path).startswith(launch.disk) for path in arguments[:2]):
            return
        os.write(trace, f"{event} {str(arguments[0]).removeprefix(launch.disk)!a}\n".encode())
        if next(numbers) != launch.stop_at:
            return
        if launch.stop_delay_s:
            timer = threading.Timer(launch.stop_delay_s, stop)
            timer.daemon = True
            timer.start()
        else:
            stop()

    sys.addaudithook(on_event)


def _become_command(launch: Launch) -> None:
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    output = os.open(launch.output, os.O_WRONLY | os.O_APPEND)
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.environ.update(launch.environment)
    os.umask(0o022)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background jobs ignore it
    if launch.planted_bug is not None:
        pkgutil.resolve_name(launch.planted_bug)()
    _watch_file_operations(launch)
    sys.argv = ["raftfs", *launch.arguments]
    pkgutil.resolve_name("raftfs_cli.main:main")()


def _preload() -> None:
    importlib.import_module("raftfs_cli.dispatch")
    for name in _PRELOADED_PACKAGES:
        for module in pkgutil.walk_packages(importlib.import_module(name).__path__, f"{name}."):
            importlib.import_module(module.name)
    gc.freeze()  # or each command's collections would copy all of this memory


def main() -> None:
    _preload()
    for line in sys.stdin:
        pid = os.fork()
        if not pid:
            _become_command(msgspec.json.decode(line, type=Launch))
            return
        print("started", pid, flush=True)
        while os.WIFSTOPPED(status := os.waitpid(pid, os.WUNTRACED)[1]):
            print("stopped", 0, flush=True)
        print("exited", os.waitstatus_to_exitcode(status), flush=True)


if __name__ == "__main__":
    main()
