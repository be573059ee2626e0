"""The process of a node that an application has entered with ``with``. It never waits for the application."""

import asyncio
import ctypes
import logging
import os
import queue
import signal
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, NoReturn

import uvloop

from raftfs.common import process_tuning
from raftfs.common.net.loop_errors import log_loop_error
from raftfs.config import NodeConfig
from raftfs.embedded import messages
from raftfs.errors import RaftfsError
from raftfs.server.node import Node

log = logging.getLogger(__name__)

_QUEUED_RECORDS_MAX: Final = 10_000
_PR_SET_PDEATHSIG: Final = 1


class EventSender(logging.Handler):
    """Sends log records and other events to the application, from a thread, because the application may be blocked."""

    def __init__(self, channel: socket.socket) -> None:
        super().__init__()
        self._channel = channel
        self._queue = queue.Queue[bytes]()
        self._dropped_count = 0
        threading.Thread(target=self._send_queued, name="events", daemon=True).start()

    def send(self, event: messages.Event) -> None:
        self._queue.put(messages.encode(event))

    def wait_until_sent(self) -> None:
        self._queue.join()

    def emit(self, record: logging.LogRecord) -> None:
        if self._queue.qsize() >= _QUEUED_RECORDS_MAX:
            self._dropped_count += 1
            return
        try:
            self.format(record)  # sets ``message`` and ``exc_text``
            self.send(messages.Logged(vars(record) | {"msg": record.message, "args": None, "exc_info": None}))
        except Exception:
            self.handleError(record)

    def _send_queued(self) -> None:
        while True:
            with suppress(OSError):  # the application has exited, and so will this process
                self._channel.sendall(self._queue.get())
            if self._dropped_count and self._queue.empty():
                log.warning("dropped %d log records, because the application was too slow", self._dropped_count)
                self._dropped_count = 0
            self._queue.task_done()


def main() -> NoReturn:
    """Run a node. Standard input is the channel, and standard output the request socket."""
    # A service manager signals all processes at once, but the application needs its node until it has finished.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    if sys.platform == "linux":  # unlike the end of the channel, this also ends a process that hangs
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    null = os.open(os.devnull, os.O_RDWR)  # first, so that it becomes standard error if that is closed
    channel = socket.socket(fileno=os.dup(0))
    channel.setblocking(True)
    requests = socket.socket(fileno=os.dup(1))
    requests.setblocking(False)
    os.dup2(null, 0)
    os.dup2(null, 1)

    commands = channel.makefile("rb")
    start: messages.Start = messages.decode(_read_or_exit(commands), messages.Start)
    events = EventSender(channel)
    logging.basicConfig(handlers=[events], force=True)
    for name, level in start.log_levels.items():
        logging.getLogger(name).setLevel(level)

    exit_status = 0
    try:
        process_tuning.raise_open_file_limit()
        process_tuning.tune_malloc()
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner, suppress(asyncio.CancelledError):
            runner.get_loop().set_exception_handler(log_loop_error)
            runner.run(_serve(start, commands, requests, events))
    except Exception as error:
        if not isinstance(error, RaftfsError | OSError):
            log.exception("the node failed")
        events.send(messages.Failed.from_error(error))
        exit_status = 1
    requests.close()
    events.wait_until_sent()
    os._exit(exit_status)  # a thread is still reading the channel


async def _serve(start: messages.Start, commands: BinaryIO, requests: socket.socket, events: EventSender) -> None:
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None
    stop = partial(loop.call_soon_threadsafe, task.cancel)
    threading.Thread(target=_watch_application, args=(commands, stop), name="application", daemon=True).start()

    data_dir = Path(start.config.pop("data_dir"))  # as a string, it might look like a remote path
    config = NodeConfig(data_dir=data_dir, **start.config)
    async with Node(config, probe_delay_s=start.probe_delay_s) as node:
        process_tuning.tune_garbage_collector()
        collecting = asyncio.create_task(process_tuning.collect_garbage_periodically(), name="garbage-collector")
        loop.add_reader(requests.fileno(), _respond, node, requests)
        events.send(messages.Started(node.url))
        try:
            await node.wait()
        finally:
            collecting.cancel()


def _watch_application(commands: BinaryIO, stop: Callable[[], object]) -> None:
    while _read_or_exit(commands) == messages.STOP:
        with suppress(RuntimeError):  # the node has already stopped
            stop()


def _read_or_exit(commands: BinaryIO) -> bytes:
    """Return the next line. If the application has died, exit at once, because its successor needs the lock."""
    with suppress(OSError):
        if line := commands.readline():
            return line
    os._exit(1)


def _respond(node: Node, requests: socket.socket) -> None:
    request, descriptors, _, _ = socket.recv_fds(requests, bufsize=1, maxfds=1)
    for fd in descriptors:
        with socket.socket(fileno=fd) as caller:
            if request == messages.RELOAD_REQUEST:
                node.reload()
            report = messages.Report(node.status(), node.describe())
            with suppress(OSError):  # the caller has given up
                caller.send(messages.encode(report), socket.MSG_DONTWAIT)
