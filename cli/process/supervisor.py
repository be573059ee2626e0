"""Forks the workers of a server, replaces those that exit or freeze, and represents them to systemd.

The supervisor handles no requests. It has no threads and no event loop, so it can fork safely at any time. Workers
report to it with the notifications that a single process sends to systemd.
"""

import ctypes
import logging
import os
import select
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NoReturn

from raftfs.common.backoff import Backoff
from raftfs.common.workers import Worker, WorkerGroup
from raftfs.common.workers.group import running_as
from raftfs.errors import RaftfsError
from raftfs_cli.process.systemd import SystemdNotifier

log = logging.getLogger("raftfs.workers")

WORKER_FROZEN_S: Final = 30.0  # a worker that sends no heartbeat for this long is killed
WORKER_STOP_S_MAX: Final = 12.0  # so is one that takes longer to stop; its responses may take 10 s
WORKER_BACKOFF_S_MIN: Final = 0.25  # before the second restart in a row; doubled each time
WORKER_BACKOFF_S_MAX: Final = 8.0
WORKERS_DOWN_S_MAX: Final = 30.0  # a server exits if none of its workers runs for this long

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD, signal.SIGCONT)
_TICK_S: Final = 0.25
_STDIN: Final = 0
_MESSAGE_BYTES: Final = 4096
_PR_SET_PDEATHSIG: Final = 1


@dataclass
class _Process:
    """A worker process that has not been reaped. Times are those of ``Supervisor._now_s``."""

    pid: int
    channel: socket.socket
    started_s: float
    heard_s: float
    is_ready: bool = False
    is_reloading: bool = False
    is_killed: bool = False
    status: str = ""


class Supervisor:
    """Runs ``work`` in each worker of ``group``. It gets the notifier to report to, and returns the exit code."""

    def __init__(self, group: WorkerGroup, work: Callable[[SystemdNotifier], int], exit_with_stdin: bool) -> None:
        self._group = group
        self._work = work
        self._watches_stdin = exit_with_stdin
        self._manager = SystemdNotifier()
        self._frozen_s = self._manager.watchdog_s or WORKER_FROZEN_S
        self._processes: dict[int, _Process] = {}  # by worker number
        self._start_at_s = {0: 0.0}  # the first worker starts alone, so that a startup error is printed only once
        self._backoffs = [
            Backoff(WORKER_BACKOFF_S_MIN, WORKER_BACKOFF_S_MAX, first_at_once=True) for _ in range(group.count)
        ]
        self._signal_reader, self._signal_writer = socket.socketpair()
        self._lifeline_reader, self._lifeline_writer = os.pipe()
        self._now_s = 0.0
        """A clock that stands still while this process does, so that suspending a whole server kills no worker."""
        self._served_s = 0.0  # when a worker was last ready
        self._is_ready = False
        self._is_reloading = False
        self._stop_by_s: float | None = None
        self._exit_code = 0
        self._failure: str | None = None

    def run(self) -> int:
        """Supervise until a signal arrives or a worker fails at startup, and return the exit code. Raises RaftfsError
        if the workers cannot be kept running."""
        self._signal_writer.setblocking(False)
        signal.set_wakeup_fd(self._signal_writer.fileno())
        for number in _SIGNALS:
            signal.signal(number, lambda *_: None)  # the number arrives on the wakeup socket
        while self._stop_by_s is None or self._processes:
            self._start_due_workers()
            self._wait_for_events()
            self._reap_workers()
            self._kill_unresponsive_workers()
            if self._stop_by_s is None:
                self._report_state()
        signal.set_wakeup_fd(-1)
        if self._failure is not None:
            raise RaftfsError(self._failure)
        return self._exit_code

    # --- events --------------------------------------------------------------------------------------------------

    def _wait_for_events(self) -> None:
        descriptors = [self._signal_reader.fileno(), *(each.channel.fileno() for each in self._processes.values())]
        if self._watches_stdin:
            descriptors.append(_STDIN)
        before_s = time.monotonic()
        readable, _, _ = select.select(descriptors, [], [], _TICK_S)
        self._now_s += min(time.monotonic() - before_s, _TICK_S)
        for number, process in self._processes.items():
            if process.channel.fileno() in readable:
                self._receive_notification(number, process)
        if self._signal_reader.fileno() in readable:
            for number in self._signal_reader.recv(_MESSAGE_BYTES):
                self._on_signal(signal.Signals(number))
        if self._watches_stdin and _STDIN in readable and not os.read(_STDIN, _MESSAGE_BYTES):
            self._watches_stdin = False
            log.info("standard input was closed: stopping")
            self._stop()

    def _receive_notification(self, number: int, process: _Process) -> None:
        try:
            message = process.channel.recv(_MESSAGE_BYTES).decode(errors="replace")
        except OSError:  # the worker has exited, and is about to be reaped
            return
        process.heard_s = self._now_s
        for line in message.splitlines():
            name, _, value = line.partition("=")
            if name == "STATUS":
                process.status = value
            elif name == "READY":
                if number == 0 and not self._is_ready and not process.is_ready:
                    self._start_at_s = dict.fromkeys(range(1, self._group.count), 0.0)
                process.is_ready = True
                process.is_reloading = False

    def _on_signal(self, number: signal.Signals) -> None:
        match number:
            case signal.SIGTERM | signal.SIGINT if self._stop_by_s is not None:  # skip the graceful shutdown
                log.warning("%s received again: exiting immediately", number.name)
                self._signal_workers(signal.SIGKILL)
                os._exit(128 + number)
            case signal.SIGTERM | signal.SIGINT:
                log.info("%s: stopping", number.name)
                self._stop()
            case signal.SIGHUP if self._stop_by_s is None:
                self._reload()
            case signal.SIGCONT:
                self._signal_workers(number)

    def _reload(self) -> None:
        for process in self._processes.values():
            process.is_reloading = process.is_ready  # a starting worker ignores the signal, and polls the files later
        self._signal_workers(signal.SIGHUP)
        if self._is_ready:
            self._is_reloading = True
            self._manager.notify_reloading()

    def _stop(self) -> None:
        if self._stop_by_s is not None:
            return
        self._stop_by_s = self._now_s + WORKER_STOP_S_MAX
        self._manager.notify_stopping()
        for sock in self._group.sockets:
            sock.close()  # otherwise new connections would be queued instead of refused
        self._signal_workers(signal.SIGTERM)
        self._signal_workers(signal.SIGCONT)

    def _fail(self, reason: str) -> None:
        self._failure = reason
        self._stop()

    def _signal_workers(self, number: int) -> None:
        for process in self._processes.values():
            with suppress(ProcessLookupError):
                os.kill(process.pid, number)

    def _report_state(self) -> None:
        ready = [process for _, process in sorted(self._processes.items()) if process.is_ready]
        if not self._is_ready and len(ready) == self._group.count:
            self._is_ready = True
            self._manager.notify_ready()
        if self._is_reloading and not any(process.is_reloading for process in ready):
            self._is_reloading = False
            self._manager.notify_ready()
        if ready or not self._is_ready:
            self._served_s = self._now_s
        elif self._now_s - self._served_s > WORKERS_DOWN_S_MAX:
            self._fail(f"no worker could be started for {WORKERS_DOWN_S_MAX:g} s; see the log above")
            return
        if self._is_ready:
            status = next((process.status for process in ready if process.status), "starting")
            self._manager.send_status_and_ping(f"{status}; {len(ready)} of {self._group.count} workers")

    # --- worker processes ----------------------------------------------------------------------------------------

    def _start_due_workers(self) -> None:
        for number, due_s in list(self._start_at_s.items()):
            if self._stop_by_s is not None or due_s > self._now_s:
                continue
            del self._start_at_s[number]
            if self._is_ready:
                self._group.restarts[number] += 1
            try:
                self._processes[number] = self._fork(number)
            except OSError as error:  # out of memory, processes or file descriptors
                self._restart_or_fail(number, f"cannot start worker {number}: {error.strerror}")
            else:
                log.info("started worker %d (pid %d)", number, self._processes[number].pid)

    def _fork(self, number: int) -> _Process:
        channel, worker_channel = socket.socketpair(type=socket.SOCK_DGRAM)
        channel.setblocking(False)
        worker_channel.setblocking(False)
        # Until the child has replaced the wakeup socket, a signal for it would be taken for one of the supervisor's.
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        try:
            pid = os.fork()
            if pid == 0:
                channel.close()
                self._run_worker(number, worker_channel)
        except OSError:
            channel.close()
            raise
        finally:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)
            worker_channel.close()
        return _Process(pid, channel, started_s=self._now_s, heard_s=self._now_s)

    def _run_worker(self, number: int, channel: socket.socket) -> NoReturn:
        code = 1
        try:
            signal.set_wakeup_fd(-1)
            for each in _SIGNALS:
                signal.signal(each, signal.SIG_IGN if each == signal.SIGHUP else signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)
            self._close_supervisor_descriptors()
            _exit_with_supervisor(self._lifeline_reader)
            with running_as(Worker(self._group, number)):
                code = self._work(SystemdNotifier.for_worker(channel, self._frozen_s))
        except Exception:
            log.exception("worker %d failed", number)
        finally:
            os._exit(code)  # never return into the supervisor's loop

    def _close_supervisor_descriptors(self) -> None:
        os.close(self._lifeline_writer)
        self._manager.close()
        self._signal_reader.close()
        self._signal_writer.close()
        for process in self._processes.values():
            process.channel.close()

    def _reap_workers(self) -> None:
        for number, process in list(self._processes.items()):
            pid, status = os.waitpid(process.pid, os.WNOHANG)
            if pid == 0:
                continue
            del self._processes[number]
            process.channel.close()
            self._group.reset_gauges(number)
            if self._stop_by_s is None:
                self._on_unexpected_exit(number, process, os.waitstatus_to_exitcode(status))

    def _on_unexpected_exit(self, number: int, process: _Process, code: int) -> None:
        if code > 0 and not self._is_ready:  # the worker has printed the reason
            self._exit_code = code
            self._stop()
            return
        if self._now_s - process.started_s > WORKER_BACKOFF_S_MAX:
            self._backoffs[number].reset()
        reason = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
        self._restart_or_fail(number, f"worker {number} (pid {process.pid}) {reason}")

    def _restart_or_fail(self, number: int, problem: str) -> None:
        if not self._is_ready:
            self._fail(problem)
            return
        delay_s = self._backoffs[number].advance()
        log.error("%s; restarting it%s", problem, f" in {delay_s:g} s" if delay_s else "")
        self._start_at_s[number] = self._now_s + delay_s

    def _kill_unresponsive_workers(self) -> None:
        for number, process in self._processes.items():
            if self._stop_by_s is not None:
                deadline_s = self._stop_by_s
            elif process.is_ready:
                deadline_s = process.heard_s + self._frozen_s
            else:
                deadline_s = process.started_s + WORKER_FROZEN_S
            if self._now_s > deadline_s and not process.is_killed:
                log.error("worker %d (pid %d) does not respond: killing it", number, process.pid)
                process.is_killed = True
                process.is_ready = False
                os.kill(process.pid, signal.SIGKILL)


def _exit_with_supervisor(lifeline: int) -> None:
    """End this worker when the supervisor is killed, so that it does not keep the port. ``lifeline`` is a pipe that
    only the supervisor has open for writing."""

    def exit_at_end_of_file() -> None:
        os.read(lifeline, 1)
        os._exit(1)

    if sys.platform == "linux":  # this also ends a frozen worker
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    threading.Thread(target=exit_at_end_of_file, name="supervisor-watch", daemon=True).start()
