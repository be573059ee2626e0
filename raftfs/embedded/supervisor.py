"""Starts, observes and stops a node's child process, in the application."""

import errno
import logging
import os
import select
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftfs.common.disk.fsync import FSYNC_FAILED_EXIT
from raftfs.common.fork_hooks import notice_fork
from raftfs.common.interpreter import python_command
from raftfs.config import NodeConfig
from raftfs.embedded import forks, messages
from raftfs.errors import RaftfsError, Unavailable
from raftfs.server.node_status import NodeStatus

log = logging.getLogger(__name__)

_REQUEST_S_MAX: Final = 5.0
_SEND_RETRY_S: Final = 0.01
_RECEIVE_BYTES: Final = 64 * 1024
_CLOSED_ERRNOS: Final = (
    errno.EBADF,
    errno.ENOTCONN,
    errno.EDESTADDRREQ,
    errno.ECONNREFUSED,
    errno.ECONNRESET,
    errno.EPIPE,
)
_STOP_S_MAX: Final = 30.0
_BOOTSTRAP: Final = "import sys; sys.path[:] = sys.argv[1:]; from raftfs.embedded.child import main; main()"


class _NoResponse(Exception):
    """Not a socket's TimeoutError, which looks the same as that of the application's signal handler."""


class NodeProcess:
    """One run of a node. ``status``, ``describe`` and ``reload`` also work in forks of the application."""

    def __init__(self, config: NodeConfig, probe_delay_s: float) -> None:
        self.url = ""
        self._config = config
        self._probe_delay_s = probe_delay_s
        self._application_pid = os.getpid()
        self._process: subprocess.Popen[bytes] | None = None
        self._failure: Exception | None = None
        self._is_stopping = False
        self._spawn_finished = threading.Event()
        self._start_finished = threading.Event()
        self._exited = threading.Event()
        self._channel, self._child_channel = socket.socketpair()
        self._channel.settimeout(None)
        self._requests, self._child_requests = socket.socketpair(type=socket.SOCK_DGRAM)
        self._requests.setblocking(False)
        self._thread = threading.Thread(target=self._supervise, name=f"raftfs-node-{config.id}", daemon=True)

    def start(self) -> None:
        """Return once the node listens on its ports. Raises the error that has prevented that."""
        forks.handlers.add(self._release_in_fork)
        self._thread.start()
        try:
            self._start_finished.wait()
            if not self.url:
                self.wait()
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Stop the node gracefully. Kill it if that takes too long or is interrupted, which loses no data."""
        if self._is_in_fork:
            self._close_sockets()
            return
        self._is_stopping = True
        self._spawn_finished.wait()
        try:
            if self._process is not None:
                self._end_process(self._process)
        finally:
            with suppress(OSError):  # a fork during the spawn may hold the other end
                self._channel.shutdown(socket.SHUT_RD)
            self._thread.join(_STOP_S_MAX)
            forks.handlers.discard(self._release_in_fork)
            self._close_sockets()

    def wait(self) -> None:
        self._exited.wait()
        if self._failure is not None:
            raise self._failure

    @property
    def loading(self) -> bool:
        return self.status().role == "loading"

    def status(self) -> NodeStatus:
        return self._request(messages.STATUS_REQUEST).status

    def describe(self) -> str:
        return self._request(messages.STATUS_REQUEST).description

    def reload(self) -> None:
        self._request(messages.RELOAD_REQUEST)

    @property
    def _is_in_fork(self) -> bool:
        notice_fork()
        return os.getpid() != self._application_pid

    def _request(self, request: bytes) -> messages.Report:
        if not self._is_in_fork and not self._start_finished.is_set():
            return self._report(NodeStatus.inactive(self._config, "loading", "this node is starting"))
        for _ in range(2):  # if the process exits during the first attempt, the second one shows that
            try:
                response = self._exchange(request)
            except _NoResponse:
                break
            if response is None:
                if not self._is_in_fork and threading.current_thread() is not self._thread:
                    self._exited.wait(_REQUEST_S_MAX)  # for the cause
                return self._report(NodeStatus.stopped(self._config, self._failure))
            if response:
                report: messages.Report = messages.decode(response, messages.Report)
                return report
        raise Unavailable(f"the process of node {self._config.id} does not respond; check its log and its disk")

    def _exchange(self, request: bytes) -> bytes | None:
        """Return the response, which is empty if the node has dropped the request, or None if the node has stopped."""
        ours, theirs = socket.socketpair()
        with ours:
            with theirs:
                if not self._send_request(request, theirs):
                    return None
            return _receive_line(ours)

    def _send_request(self, request: bytes, reply_to: socket.socket) -> bool:
        """Return False if the node has stopped."""
        for _ in range(round(_REQUEST_S_MAX / _SEND_RETRY_S)):
            try:
                socket.send_fds(self._requests, [request], [reply_to.fileno()])
                return True
            except OSError as error:
                if error.errno in _CLOSED_ERRNOS:
                    return False
                if error.errno != errno.EAGAIN:
                    raise
            time.sleep(_SEND_RETRY_S)
        raise _NoResponse

    def _report(self, status: NodeStatus) -> messages.Report:
        return messages.Report(status, status.summarize(self._config))

    def _supervise(self) -> None:
        """Linux kills the process when the *thread* that spawned it ends, so this one lives as long as the node."""
        try:
            process = self._spawn()
            self._receive_events()
            if self._is_in_fork:  # under gevent, threads survive a fork, and raise KeyError if they end there
                threading.Event().wait()
            exit_status = process.wait()
            if self._failure is None and (not self._is_stopping or exit_status == FSYNC_FAILED_EXIT):
                self._failure = self._explain_exit(exit_status)
            if self._failure is not None and self.url:
                log.critical("node %s has stopped: %s", self._config.id, self._failure)
        except Exception as error:
            self._failure = self._failure or error
        finally:
            self._exited.set()
            self._start_finished.set()

    def _spawn(self) -> subprocess.Popen[bytes]:
        try:
            keys = self._config.model_dump(include=set(NodeConfig.model_fields))
            start = messages.encode(messages.Start(keys, self._probe_delay_s, _log_levels()))
            self._process = subprocess.Popen(
                _node_command(),
                stdin=self._child_channel.fileno(),
                stdout=self._child_requests.fileno(),
                start_new_session=True,  # Ctrl-C and Ctrl-Z are meant for the application
            )
            with suppress(ConnectionError):  # the exit status will say more
                self._channel.sendall(start)
            return self._process
        finally:
            self._child_channel.close()
            self._child_requests.close()
            self._spawn_finished.set()

    def _receive_events(self) -> None:
        with suppress(OSError), self._channel.makefile("rb") as lines:
            for line in lines:
                if not line.endswith(b"\n"):  # the process was killed
                    return
                match messages.decode(line, messages.Event):
                    case messages.Logged(record):
                        _log_record(logging.makeLogRecord(record))
                    case messages.Started(url):
                        self.url = url
                        self._start_finished.set()
                    case messages.Failed() as failed:
                        self._failure = failed.to_error()

    def _end_process(self, process: subprocess.Popen[bytes]) -> None:
        try:
            with suppress(OSError):  # it has already exited
                self._channel.sendall(messages.STOP)
            process.wait(_STOP_S_MAX)
        except subprocess.TimeoutExpired:
            log.warning("node %s did not stop within %g s, and is killed", self._config.id, _STOP_S_MAX)
        finally:
            process.kill()
            process.wait()

    def _explain_exit(self, exit_status: int) -> Exception:
        if exit_status == FSYNC_FAILED_EXIT:
            detail = "the node's disk has failed (see standard error); check it before the next start"
            return OSError(errno.EIO, detail, str(self._config.data_dir))
        if exit_status < 0:
            cause = f"was killed by signal {-exit_status}"
        elif exit_status > 0:
            cause = f"exited with status {exit_status} (see standard error)"
        else:  # the application has collected the status itself, as gunicorn does
            cause = "exited unexpectedly"
        return RaftfsError(f"the process of node {self._config.id} {cause}; start the node again")

    def _release_in_fork(self) -> None:
        forks.release(self._channel.fileno())  # its end tells the node that the application has died
        if self._process is not None:
            self._process.returncode = 0  # it is no child of the fork, which would warn that it is still running

    def _close_sockets(self) -> None:
        self._channel.close()
        self._requests.close()


def _receive_line(sock: socket.socket) -> bytes:
    """Return the only line that the other end sends, or nothing if it closes the socket before the line's end."""
    poller = select.poll()
    poller.register(sock, select.POLLIN)
    line = b""
    while not line.endswith(b"\n"):
        if not poller.poll(_REQUEST_S_MAX * 1000):
            raise _NoResponse
        part = sock.recv(_RECEIVE_BYTES)
        if not part:
            return b""
        line += part
    return line


def _node_command() -> list[str]:
    options = ["-E"] if sys.flags.ignore_environment else []
    own_location = Path(__file__).parents[2]  # the path may have changed since raftfs was imported
    return python_command("node", [*options, "-c", _BOOTSTRAP, *map(str, sys.path), str(own_location)])


def _log_levels() -> dict[str, int]:
    """Return the levels of the application's loggers, so that the node sends no record that they would discard."""
    names = [name for name in list(logging.root.manager.loggerDict) if name.startswith("raftfs.")]
    return {name: logging.getLogger(name).getEffectiveLevel() for name in ("", "raftfs", *names)}


def _log_record(record: logging.LogRecord) -> None:
    logger = logging.getLogger(record.name)
    try:
        if logger.isEnabledFor(record.levelno):
            logger.handle(record)
    except Exception:  # a faulty handler must not end the supervisor, and with it the node
        logging.Handler().handleError(record)
