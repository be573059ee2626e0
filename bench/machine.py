"""Measures the machine itself beside raftfs, as a figure alone says nothing on another machine."""

from __future__ import annotations

import asyncio
import os
import platform
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from aiohttp import web

from bench.loop import turn_ns

MB = 1_000_000
MIB = 1024 * 1024
_SYNC_S = 3.0
ROOT = Path(__file__).resolve().parents[1]


def describe() -> dict[str, str]:
    """Return some facts about the machine, and how busy it is."""
    return {
        "cores": str(os.cpu_count()),
        "Python": f"{platform.python_version()} ({turn_ns():.0f} ns per iteration of an empty loop)",
        "Linux": platform.release(),
        "load": ", ".join(f"{one:.1f}" for one in os.getloadavg()),
    }


def print_header() -> None:
    """Print the command line and the machine."""
    print(f"command: python {shlex.join(sys.orig_argv[1:])}")
    print(f"machine: {', '.join(f'{name} {value}' for name, value in describe().items())}")


@contextmanager
def scratch(dir: Path | None) -> Iterator[Path]:
    """Make a directory on the disk that is measured, and remove it afterwards. ``dir`` None: in the place for temporary
    files."""
    with tempfile.TemporaryDirectory(prefix="raftfs-bench-", dir=dir) as path:
        yield Path(path)


def syncs_per_second(dir: Path, size_bytes: int) -> float:
    """Return how many appends per second the disk takes, each followed by fdatasync: the most that one log can do."""
    data, count = os.urandom(size_bytes), 0
    fd = os.open(dir / "syncs", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    try:
        begun = time.perf_counter()
        while (elapsed_s := time.perf_counter() - begun) < _SYNC_S:
            os.write(fd, data)
            os.fdatasync(fd)
            count += 1
    finally:
        os.close(fd)
        (dir / "syncs").unlink()
    return count / elapsed_s


def dd_seconds(source: Path, dir: Path, copies: int) -> float:
    """Return the seconds that several ``dd conv=fdatasync`` of one file take at the same time: the price of as many
    durable copies without raftfs."""
    targets = [dir / f"dd-{number}" for number in range(copies)]
    begun = time.perf_counter()
    running = [
        subprocess.Popen(["dd", f"if={source}", f"of={target}", "bs=4M", "conv=fdatasync", "status=none"])
        for target in targets
    ]
    codes = [process.wait() for process in running]
    elapsed_s = time.perf_counter() - begun
    for target in targets:
        target.unlink()
    if any(codes):
        raise RuntimeError(f"dd ended with {codes}")
    return elapsed_s


def copy_seconds(source: Path, dir: Path) -> float:
    """Return the seconds of a ``cp`` that is not synced: the file system's own speed."""
    target = dir / "copy"
    begun = time.perf_counter()
    subprocess.run(["cp", str(source), str(target)], check=True)
    elapsed_s = time.perf_counter() - begun
    target.unlink()
    return elapsed_s


def cpu_seconds(pid: int) -> float:
    """Return the processor time that a process has used."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@contextmanager
def server(module: str, *arguments: str) -> Iterator[str]:
    """Run a module as a program that prints the URL at which it answers. Return that URL."""
    command = [sys.executable, "-m", module, *arguments]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield process.stdout.readline().strip()
        finally:
            process.terminate()


def echo_server() -> AbstractContextManager[str]:
    """Run a plain aiohttp server in a process of its own, which answers each request with its body. Return its URL."""
    return server("bench.machine")


async def _serve_echo() -> None:
    async def echo(request: web.BaseRequest) -> web.StreamResponse:
        return web.Response(body=await request.read(), status=201)

    runner = web.ServerRunner(web.Server(echo))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    host, port = runner.addresses[0]
    print(f"http://{host}:{port}", flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_serve_echo())
