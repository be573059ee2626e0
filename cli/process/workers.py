"""Runs a frontend or gateway in one process, or in several workers that share its port."""

import sys
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from raftfs.common.http.server import bind_for_workers
from raftfs.common.workers import WorkerGroup, worker_index
from raftfs_cli.process.resources import choose_worker_count
from raftfs_cli.process.serving import ManagedServer, serve, set_up_logging
from raftfs_cli.process.startup import is_cli_process
from raftfs_cli.process.supervisor import Supervisor
from raftfs_cli.process.systemd import SystemdNotifier


class ProcessOptions(NamedTuple):
    """``name`` is the server's command, and its name in the log. ``workers`` is 0 for the default number."""

    name: str
    listen: str
    workers: int
    log_format: str
    exit_with_stdin: bool
    log_level: str = "INFO"


def serve_in_workers[Server: ManagedServer](
    create_server: Callable[[], Server], end: Callable[[Server], Awaitable[object]], options: ProcessOptions
) -> None:
    """Like ``serve``, but each worker runs its own server. The caller must not have started any thread, and must leave
    the creation of clients to ``create_server``. Raises ConfigError, RaftfsError and OSError."""
    count = choose_worker_count(options.workers)
    if count == 1 or not is_cli_process():  # another program's process is not ours to fork
        serve(create_server(), end, options.exit_with_stdin)
        return
    group = WorkerGroup(count, bind_for_workers(options.listen))

    def work(supervisor: SystemdNotifier) -> int:
        set_up_logging(options.log_level, options.log_format, options.name)
        try:
            server = create_server()
            if group.restarts[worker_index()]:
                server.reload()  # the supervisor's certificates may be months old
            serve(server, end, exit_with_stdin=False, supervisor=supervisor)
        except Exception as error:
            from raftfs_cli.terminal import output  # slow to import

            return output.report_fast_path_error(options.name, error)
        return 0

    if code := Supervisor(group, work, options.exit_with_stdin).run():
        sys.exit(code)
