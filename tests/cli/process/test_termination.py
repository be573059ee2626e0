"""A command that receives a termination signal cleans up partial files, and its parent sees the signal."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from aiohttp import web

from raftfs import limits
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.scripted_server import ScriptedServer, never_respond

pytestmark = pytest.mark.cluster


async def serve_half_a_file(request: web.BaseRequest) -> web.StreamResponse:
    """Respond to HEAD normally, but stall halfway through a GET, and also on a range request for the rest."""
    headers = {"ETag": '"r5"', "Raftfs-Revision": "9", "Raftfs-Created-Ms": "1", "Raftfs-Modified-Ms": "2"}
    rest = "Range" in request.headers
    headers |= {"Content-Length": "500", "Content-Range": "bytes 500-999/1000"} if rest else {"Content-Length": "1000"}
    response = web.StreamResponse(status=206 if rest else 200, headers=headers | {"Raftfs-Type": "file"})
    await response.prepare(request)
    if request.method != "HEAD":
        if not rest:
            await response.write(bytes(500))
        await asyncio.Event().wait()
    return response


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGINT])
async def test_terminated_download_leaves_no_partial_file(tmp_path: Path, number: signal.Signals) -> None:
    async with ScriptedServer([serve_half_a_file]) as server:
        words = [*raftfs_command(), "get", "--quiet", "--endpoint", server.url, "/f", f"{tmp_path}/f"]
        running = await asyncio.create_subprocess_exec(*words, env=raftfs_environment(), stderr=subprocess.DEVNULL)
        while not list(tmp_path.iterdir()):  # noqa: ASYNC110  # another process creates it
            await asyncio.sleep(0.01)
        running.send_signal(number)
        code = await running.wait()
    assert code == (130 if number == signal.SIGINT else -number)
    assert list(tmp_path.iterdir()) == []


async def accept_endless_put(request: web.BaseRequest) -> web.StreamResponse:
    """Read a PUT body of any length without responding, and respond to other requests with 404."""
    if request.method == "PUT":
        return await never_respond(request)
    return web.Response(status=404, headers={"Raftfs-Error": "not_found"})


@pytest.mark.parametrize("source", ["-", "/dev/stdin", "pipe"])
async def test_sigterm_ends_a_put_that_is_waiting_for_input(tmp_path: Path, source: str) -> None:
    """The process must die by the signal: a thread still blocked on input would force an exit with another code."""
    os.mkfifo(tmp_path / "pipe")
    pipe = os.open(tmp_path / "pipe", os.O_RDWR)
    async with ScriptedServer([accept_endless_put]) as server:
        words = [*raftfs_command(), "put", "--endpoint", server.url, source, "/f"]
        running = await asyncio.create_subprocess_exec(
            *words, env=raftfs_environment(), cwd=tmp_path, stdin=pipe, stderr=subprocess.DEVNULL
        )
        await asyncio.to_thread(os.write, pipe, bytes(limits.WRITTEN_PART_BYTES + 1))  # enough to start a request
        while not any(seen.body for seen in server.seen):  # noqa: ASYNC110 - another process sends it
            await asyncio.sleep(0.01)
        running.send_signal(signal.SIGTERM)
        assert await running.wait() == -signal.SIGTERM
    os.close(pipe)


PROGRAM = """
import signal, sys, time
from raftfs_cli.process import startup, termination
{before}
startup.mark_cli_process()
with termination.cleanup_on_signal():
    try:
        print("ready", flush=True)
        while True:
            time.sleep(0.1)
    finally:
        print("cleaned up", flush=True)
"""


def start_program(before: str = "") -> subprocess.Popen[str]:
    program = subprocess.Popen(
        [sys.executable, "-c", PROGRAM.format(before=before)],
        env=raftfs_environment(),
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert program.stdout is not None
    assert program.stdout.readline() == "ready\n"
    return program


def test_sigterm_runs_cleanup_outside_the_event_loop() -> None:
    with start_program() as program:
        program.terminate()
        out, err = program.communicate(timeout=60)
    assert (program.returncode, out, err) == (-signal.SIGTERM, "cleaned up\n", "")


def test_ignored_signal_stays_ignored() -> None:
    """nohup ignores SIGHUP in this way."""
    with start_program("signal.signal(signal.SIGHUP, signal.SIG_IGN)") as program:
        os.kill(program.pid, signal.SIGHUP)
        program.terminate()
        program.communicate(timeout=60)
    assert program.returncode == -signal.SIGTERM
