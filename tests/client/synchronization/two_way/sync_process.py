"""Runs each ``sync_both`` of the model in its own process, which can be killed or paused at any file operation.

Starting Python for each run would be too slow, so one process imports raftfs and forks. Requests and results are lines
of JSON.
"""

import asyncio
import itertools
import json
import os
import signal
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import Any

import raftfs.client.export_pages
import raftfs.client.synchronization.two_way  # noqa: F401 - imported once, before the forks
from raftfs import AsyncClient, errors

_FILE_AUDIT_EVENTS = {"open", "os.link", "os.mkdir", "os.remove", "os.rename", "os.rmdir", "os.scandir"}

SyncRunner = Callable[[dict[str, Any], Callable[[], None]], dict[str, Any]]


@contextmanager
def forking_sync_runner() -> Iterator[SyncRunner]:
    """Yield a function that runs one sync, given a request and a callback to call while the run is paused."""
    command, root = (
        [sys.executable, "-m", "tests.client.synchronization.two_way.sync_process"],
        Path(__file__).parents[4],
    )
    with subprocess.Popen(command, cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def exchange(message: object) -> Any:
            print(json.dumps(message), file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())

        def sync(request: dict[str, Any], while_paused: Callable[[], None]) -> dict[str, Any]:
            if (result := exchange(request)) == "paused":
                while_paused()
                result = exchange("continue")
            return result

        yield sync


def _install_interrupt_hook(request: dict[str, Any]) -> None:
    """Kill or pause this process just before its n-th operation on a file below ``request["home"]``."""
    numbers = itertools.count(1)

    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if (
            event in _FILE_AUDIT_EVENTS
            and str(arguments[0]).startswith(request["home"])
            and next(numbers) == request["at"]
        ):
            if request["interruption"] == "kill":
                os.kill(os.getpid(), signal.SIGKILL)
            print(json.dumps("paused"), flush=True)
            sys.stdin.readline()

    sys.addaudithook(hook)


async def _sync(request: dict[str, Any]) -> dict[str, Any]:
    os.environ["XDG_STATE_HOME"] = f"{request['home']}/state"
    if request["hides_links"]:
        os.lstat = os.stat
    if request["interruption"]:
        _install_interrupt_hook(request)
    async with AsyncClient(request["url"], deadline_s=120) as client:
        try:
            done = await client.sync.both(f"{request['home']}/folder", request["top"], **request["options"])
        except errors.Diverged:
            return {"outcome": "diverged"}
        except errors.RaftfsError as error:
            return {"outcome": "stopped" if "--max-delete" in str(error) else "failed", "error": repr(error)}
    return {"outcome": "done", **asdict(done)}


def main() -> None:
    for line in sys.stdin:
        if child := os.fork():
            if os.WIFSIGNALED(os.waitpid(child, 0)[1]):
                print(json.dumps({"outcome": "killed"}), flush=True)
            continue
        try:
            result = asyncio.run(_sync(json.loads(line)))
        except Exception:
            result = {"outcome": "failed", "error": traceback.format_exc()}
        print(json.dumps(result), flush=True)
        os._exit(0)


if __name__ == "__main__":
    main()
