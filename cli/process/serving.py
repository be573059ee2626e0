"""Runs one server in the foreground: logging, start-up, signal handling, systemd notifications and shutdown."""

import asyncio
import contextlib
import json
import logging
import os
import signal
import threading
import time
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Any, Final, Protocol, Self

lazy import uvloop

from raftfs.common import process_tuning
from raftfs.common.workers import current_worker, worker_index
from raftfs.errors import RaftfsError
from raftfs_cli.process.systemd import SystemdNotifier
from raftfs_cli.terminal.journald import StderrHandler
lazy from raftfs.common.net.loop_errors import log_loop_error

log = logging.getLogger("raftfs")


_SHUTDOWN_S_MAX: Final = 10.0


class ManagedServer(Protocol):
    """A node, frontend, gateway or mount that serves inside its ``async with`` block. ``loading`` is True while it
    reads its data at start-up."""

    loading: bool

    async def __aenter__(self) -> Self: ...

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...

    def describe(self) -> str:
        """Return a one-line, human-readable status."""

    def reload(self) -> None:
        """Reload the certificate files on SIGHUP. If they are invalid, log an error and keep the old certificates."""


def serve[Server: ManagedServer](
    server: Server,
    end: Callable[[Server], Awaitable[object]],
    exit_with_stdin: bool,
    supervisor: SystemdNotifier | None = None,
) -> None:
    """Run ``server`` until the coroutine ``end(server)`` returns or a signal arrives. A worker reports to its
    ``supervisor`` instead of systemd."""
    process_tuning.raise_open_file_limit()
    process_tuning.tune_malloc()
    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            runner.get_loop().set_exception_handler(log_loop_error)
            runner.run(_run_until_signal(server, end, exit_with_stdin, supervisor))
    except RaftfsError, OSError:
        raise
    except Exception:
        log.exception("the server failed")  # include the traceback, because this goes to a log
        raise


async def _run_until_signal[Server: ManagedServer](
    server: Server,
    end: Callable[[Server], Awaitable[object]],
    exit_with_stdin: bool,
    supervisor: SystemdNotifier | None,
) -> None:
    """Run the server until it exits or a signal arrives, then stop it gracefully. A signal also aborts start-up."""
    task = asyncio.current_task()
    assert task is not None
    stopping = asyncio.Event()
    with contextlib.closing(supervisor or SystemdNotifier()) as manager:

        def stop(number: signal.Signals) -> None:
            if stopping.is_set() and supervisor is not None:
                return  # Ctrl-C and systemd signal every process, and the supervisor forwards the signal too
            if stopping.is_set():  # skip the graceful shutdown
                log.warning("%s received again: exiting immediately", number.name)
                os._exit(128 + number)
            log.info("%s: stopping", number.name)
            stopping.set()
            task.cancel()

        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, stop, number)
        asyncio.get_running_loop().add_signal_handler(
            signal.SIGHUP, log.info, "SIGHUP: ignored, because the server is still starting"
        )
        if exit_with_stdin:  # after the signal handlers are installed, because standard input may already be closed
            threading.Thread(target=_stop_on_stdin_eof, name="stdin-watch", daemon=True).start()
        starting = asyncio.create_task(manager.extend_timeout(lambda: server.loading, server.describe), name="start")
        try:
            async with server as running:
                starting.cancel()
                await _serve_and_notify_systemd(manager, running, end)
        except asyncio.CancelledError:
            if not stopping.is_set():
                raise


async def _serve_and_notify_systemd[Server: ManagedServer](
    manager: SystemdNotifier, running: Server, end: Callable[[Server], Awaitable[object]]
) -> None:
    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, _reload_certificates, manager, running)
    manager.notify_ready()
    process_tuning.tune_garbage_collector()
    reporting = asyncio.create_task(manager.send_status_and_pings(running.describe), name="service-manager")
    collecting = asyncio.create_task(process_tuning.collect_garbage_periodically(), name="garbage-collector")
    try:
        await end(running)
    finally:
        reporting.cancel()
        collecting.cancel()
        manager.notify_stopping()


def _reload_certificates(manager: SystemdNotifier, running: ManagedServer) -> None:
    log.info("SIGHUP: reloading certificate files")
    with manager.reloading():
        running.reload()


def _stop_on_stdin_eof() -> None:
    while os.read(0, 4096):
        pass
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(_SHUTDOWN_S_MAX)
    os._exit(1)  # the parent is gone, so nothing else would kill a hung server


class _JsonLogFormatter(logging.Formatter):
    """Formats each log record as one line of JSON. Values that the caller passed in ``extra`` become fields."""

    _STANDARD_FIELDS = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}

    def __init__(self, server: str) -> None:
        super().__init__()
        self._server = server

    def format(self, record: logging.LogRecord) -> str:
        fields: dict[str, Any] = {
            "time_ms": int(record.created * 1000),
            "level": record.levelname,
            "server": self._server,
            "logger": record.name,
            "message": record.getMessage(),
        }
        if current_worker() is not None:
            fields["worker"] = worker_index()
        fields |= {key: value for key, value in vars(record).items() if key not in self._STANDARD_FIELDS}
        if record.exc_info:
            fields["traceback"] = self.formatException(record.exc_info)
        return json.dumps(fields, default=str, ensure_ascii=False)


def set_up_logging(level: str, log_format: str, server: str) -> None:
    handler = StderrHandler()
    if log_format == "json":
        handler.setFormatter(_JsonLogFormatter(server))
    else:
        if current_worker() is not None:
            server += f"/{worker_index()}"
        template = f"%(asctime)s.%(msecs)03d %(levelname)-7s {server} %(name)s: %(message)s"
        handler.setFormatter(logging.Formatter(template, "%Y-%m-%d %H:%M:%S"))
    logging.basicConfig(level=level, handlers=[handler], force=True)
    logging.logThreads = logging.logProcesses = logging.logMultiprocessing = False  # no log format uses these fields
    logging.captureWarnings(True)
    logging.getLogger("raftfs.audit").setLevel(logging.INFO)  # regardless of the configured level
