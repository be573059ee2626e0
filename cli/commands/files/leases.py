"""``raftfs lease``: run a command on only one machine at a time, and show or release leases."""

import asyncio
import contextlib
import ctypes
import os
import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Annotated, Final, NamedTuple

import typer
lazy import psutil

from raftfs.errors import ConfigError, LeaseLost
from raftfs.limits import LEASE_MS_MAX, LEASE_MS_MIN, LEASE_S_DEFAULT
from raftfs_cli import selection
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.arguments.amounts import timeout_parser
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.leases import AsyncLease
lazy from raftfs.client.environment import LEASE_VARIABLE

KILL_GRACE_S: Final = 10.0

_POLL_S: Final = 0.05
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36

app = typer.Typer(help="Use leases (distributed locks) to run a command on one client at a time.")


def _reject_cluster_prefix(name: str) -> str:
    """``job:nightly`` is an ordinary name for a lease, but ``prod:/nightly`` would be held in the wrong cluster."""
    if name.partition(":")[2].startswith("/"):
        store_paths.reject_remote_spelling(name)
    return name


Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the lease; may contain slashes.", callback=_reject_cluster_prefix)
]


@app.command()
@connection.with_client_options
def run(
    name: Name,
    command: Annotated[list[str], typer.Argument(metavar="COMMAND...", help="Command to run, after --.")],
    ttl: Annotated[
        float,
        typer.Option(
            metavar="SECONDS",
            parser=timeout_parser(LEASE_MS_MIN / 1000, LEASE_MS_MAX / 1000),
            help="Time to live, from 0.1s to 1d: if this host fails, others can acquire the lease after this time.",
        ),
    ] = LEASE_S_DEFAULT,
    wait: Annotated[
        float | None,
        typer.Option(metavar="SECONDS", parser=timeout_parser(), help="Stop waiting for the lease after this time."),
    ] = None,
) -> None:
    """Acquire the lease NAME, run a command while holding it, and exit with the command's exit code.

    If the lease is revoked, or cannot be renewed and has a tenth of its TTL left, the command and all its child
    processes receive SIGTERM, and the exit code is 4. SIGKILL follows just before the lease would expire, and after at
    most 10 seconds. The cluster rejects the command's writes once the lease has ended.

    SIGTERM, SIGHUP and SIGQUIT are forwarded to the command, and the lease is released once all its processes have
    exited. On Ctrl-C, the command decides whether to exit.
    """
    if sys.platform != "linux":
        raise ConfigError(
            "`raftfs lease run` requires Linux, where it can track all child processes of the command. On other "
            "systems, use the Python library: `with raftfs.connect().lease(NAME): ...`"
        )

    async def hold(client: AsyncClient) -> int:
        async with client.lease(name, ttl_s=ttl, timeout=wait) as lease:
            return await _run_under_lease(lease, command)

    raise typer.Exit(connection.run_with_client(hold))


async def _run_under_lease(lease: AsyncLease, command: list[str]) -> int:
    children, stopped = ProcessTree(), list[int]()

    def stop(number: int) -> None:
        stopped.append(number)
        children.signal_all(number)

    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) is not signal.SIG_IGN:  # ignored under nohup; the command inherits that
            loop.add_signal_handler(number, stop, number)  # installed first, so that no process can be left running
    loop.add_signal_handler(signal.SIGINT, children.forward_sigint)
    environment = {**os.environ, **selection.child_environment(), LEASE_VARIABLE: lease.claim}
    # If this process is killed, nothing renews the lease or reports its loss.
    die_with_parent = partial(ctypes.CDLL(None).prctl, _PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    process = await asyncio.create_subprocess_exec(*command, env=environment, preexec_fn=die_with_parent)
    loop.add_signal_handler(signal.SIGCHLD, children.reap_orphans, process.pid)
    for early in stopped:
        children.signal_all(early)
    ended, lost = asyncio.ensure_future(process.wait()), asyncio.ensure_future(lease.wait_lost())
    try:
        await asyncio.wait((ended, lost), return_when=asyncio.FIRST_COMPLETED)
        if not ended.done():
            raise LeaseLost(f"the lease {lease.name} was lost, so {command[0]} and its child processes were terminated")
    finally:
        lost.cancel()
        if stopped or not ended.done():
            await children.terminate(lease._stop_deadline_s)  # before the lease is released
    code = await ended
    return code if code >= 0 else 128 - code


@app.command("list")
@connection.with_client_options
def list_() -> None:
    """List all leases with their fencing tokens and holders."""
    found = connection.run_with_client(lambda client: client.leases.list())
    rows = [
        (one.name, one.token, one.holder, output.local_time(one.acquired_ms), output.local_time(one.expires_ms))
        for one in found
    ]
    table = output.format_table(("NAME", "TOKEN", "HOLDER", "ACQUIRED", "EXPIRES"), rows, right=[1])
    output.result({"leases": found}, *table)


@app.command()
@connection.with_client_options
def release(name: Name) -> None:
    """Forcibly release a lease. Further writes that its holder makes under the lease are rejected."""
    connection.run_with_client(lambda client: client.leases.release(name))
    output.result({"released": name}, f"released {name}")


class ProcessTree:
    """All descendants of a command. This process becomes a subreaper, so it adopts orphans and can still find them.

    The command stays in this process group, so Ctrl-C, Ctrl-Z, ``fg`` and piped pagers keep working. In its own group
    it would lose the terminal, and that group would still miss shell jobs, which each get a separate group.
    """

    def __init__(self) -> None:
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        self._unrelated_pids = _children_of({os.getpid()}, _scan_processes())

    def reap_orphans(self, command_pid: int) -> None:
        """Reap adopted processes that have exited, except ``command_pid``, which asyncio waits for."""
        processes = _scan_processes()
        for child in _children_of({os.getpid()}, processes) - self._unrelated_pids - {command_pid}:
            if processes[child].has_exited:
                with contextlib.suppress(ChildProcessError):
                    os.waitpid(child, os.WNOHANG)

    def signal_all(self, number: int) -> None:
        for child in self._running_descendants():
            _try_send_signal(child, number)

    async def terminate(self, latest_kill_s: Callable[[], float]) -> None:
        """Send SIGTERM to all descendants, later SIGKILL, and wait for their exit, except those of other users.
        ``latest_kill_s`` returns a monotonic time that may shorten the grace period."""
        kill_s = time.monotonic() + KILL_GRACE_S
        signalled: set[int] = set()
        while running := self._running_descendants():
            grace_s = min(kill_s, latest_kill_s()) - time.monotonic()
            if grace_s > 0:
                signalled |= {child for child in running - signalled if _try_send_signal(child, signal.SIGTERM)}
            else:
                signalled = {child for child in running if _try_send_signal(child, signal.SIGKILL)}
            if not running & signalled:
                break
            await asyncio.sleep(grace_s if 0 < grace_s < _POLL_S else _POLL_S)

    def forward_sigint(self) -> None:
        """Forward SIGINT, unless it came from Ctrl-C, in which case the command has already received it."""
        with contextlib.suppress(OSError), open("/dev/tty", "rb", buffering=0) as terminal:
            if os.tcgetpgrp(terminal.fileno()) == os.getpgrp():
                return
        self.signal_all(signal.SIGINT)

    def _running_descendants(self) -> set[int]:
        processes = _scan_processes()
        found = set[int]()
        parents = _children_of({os.getpid()}, processes) - self._unrelated_pids
        while parents:
            found |= parents
            parents = _children_of(parents, processes)
        return {child for child in found if not processes[child].has_exited}


def _try_send_signal(child: int, number: int) -> bool:
    """Signal a process, and return False if it belongs to another user. A process that has just exited counts as
    signalled, because it may have left children."""
    try:
        os.kill(child, number)
    except ProcessLookupError:
        return True
    except PermissionError:
        return False
    return True


class _ScannedProcess(NamedTuple):
    parent: int
    has_exited: bool


def _scan_processes() -> dict[int, _ScannedProcess]:
    """psutil's ``children`` would miss the descendants of a process that exits during the call."""
    found = {}
    for pid in psutil.pids():
        with contextlib.suppress(psutil.Error):  # it has ended, or is hidden from this user
            process = psutil.Process(pid)
            has_exited = process.status() in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)
            found[pid] = _ScannedProcess(process.ppid(), has_exited)
    return found


def _children_of(parents: set[int], processes: dict[int, _ScannedProcess]) -> set[int]:
    return {child for child, process in processes.items() if process.parent in parents}
