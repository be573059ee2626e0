"""A file that is discarded without a visible exception is reported on standard error, whatever a program filters."""

import subprocess
import sys

from raftfs import Client
from raftfs.testing.processes import raftfs_environment

PROGRAM = """
import asyncio, contextlib, io, logging, sys, threading
import fsspec, raftfs

logging.disable()
url, top = sys.argv[1:]
client = raftfs.connect(url)
filesystem = fsspec.filesystem("raftfs", endpoints=url)
still_open = []


def write_in_generator(opener, path):
    with opener(path, "w") as file:
        yield file.write("a")


for name, opener in ("client", client.open), ("fsspec", filesystem.open):
    opener(f"{top}/{name}-dropped", "w").write("a")
    next(write_in_generator(opener, f"{top}/{name}-generator"))
    with contextlib.suppress(SystemExit), opener(f"{top}/{name}-exit", "w"):
        sys.exit()
    with contextlib.suppress(SystemExit), io.TextIOWrapper(opener(f"{top}/{name}-wrapper", "wb"), "utf-8"):
        sys.exit()
    still_open.append(opener(f"{top}/{name}-daemon", "wb"))
    with contextlib.suppress(KeyError), opener(f"{top}/{name}-failed", "w"):
        raise KeyError
    with opener(f"{top}/{name}-saved", "w") as file:
        file.write("a")
threading.Thread(target=lambda files: threading.Event().wait(), args=[still_open], daemon=True).start()

with contextlib.suppress(SystemExit), filesystem.transaction:
    filesystem.pipe(f"{top}/transaction", b"a")
    sys.exit()


async def main():
    async with raftfs.AsyncClient(url) as fs:
        outliving = await fs.open(f"{top}/async-dropped", "w")
        await outliving.write("a")
        with contextlib.suppress(SystemExit):
            async with fs.open(f"{top}/async-exit", "w") as file:
                await file.write("a")
                sys.exit()


asyncio.run(main())
"""


def test_each_discarded_file_is_named_once(blocking: Client, server_url: str, folder: str) -> None:
    blocking.mkdir(folder)
    command = [sys.executable, "-W", "ignore", "-c", PROGRAM, server_url, folder]
    done = subprocess.run(command, env=raftfs_environment(), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    lines = done.stderr.splitlines()
    assert all(line.startswith("raftfs: error: ") for line in lines), done.stderr
    named = [line.partition(f"{folder}/")[2].split()[0] for line in lines]
    ways = ("dropped", "generator", "exit", "wrapper", "daemon")
    expected = [f"{name}-{way}" for name in ("client", "fsspec") for way in ways]
    assert sorted(named) == sorted([*expected, "transaction", "async-dropped", "async-exit"])
    assert [entry.name for entry in blocking.list(folder)] == ["client-saved", "fsspec-saved"]
