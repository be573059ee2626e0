"""The nodes and frontends of a run, each a process in its own network namespace. Nodes also have their own clocks.
An S3 gateway shares the namespace of the node whose files it reads, and keeps running when that node is down.

A server that exits unexpectedly is recorded and restarted, as a supervisor would do.
"""

import math
import random
import re
import signal
import ssl
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import tomli_w

from raftfs.config import FrontendConfig, NodeConfig
from raftfs.testing.processes import ParentExitPipe, Process, raftfs_command, spawn, stop_processes
from tests.fault_injection.nemesis import clock
from tests.fault_injection.nemesis.credentials import Credentials
from tests.fault_injection.nemesis.machine import TmpfsDisk, find_libfaketime, wipe_disk
from tests.fault_injection.nemesis.network import NamespaceNetwork

FRONTENDS: Final = ("f1", "f2")
_CLIENT_PORT: Final = 7401
_PEER_PORT: Final = 7411
_S3_PORT: Final = 7410
_WORKERS: Final = 2  # of each frontend and gateway
_STOP_S_MAX: Final = 15.0
_FULL_DISK_GRACE_S: Final = 3.0
"""How long after a full disk has been freed a node's exit is still attributed to it."""
_LOG_TAIL_LINES: Final = 25
_SPARE_CHANCE: Final = 0.03
_WORKER_PROBLEM: Final = re.compile(r"worker \d+ \(pid (?P<pid>\d+)\) (exited|was killed)|internal error|is corrupt")
_FROZEN_WORKER: Final = re.compile(r"worker \d+ \(pid (\d+)\) does not respond")

NODE_OPTIONS: Final[dict[str, Any]] = {
    "insecure": True,
    "chunk_grace_s": 20.0,
    "collect_period_s": 5.0,
    "backfill_period_s": 2.0,
}
"""Short periods, so that chunks are deleted and fetched again during a run."""

SMALL_LOG_OPTIONS: Final[dict[str, Any]] = {
    **NODE_OPTIONS,
    "journal_segment_bytes": 64 * 1024,
    "journal_segments_kept": 2,
}
"""Small log segments, so that a run has many new files, database checkpoints and state snapshots."""


class ServerProcesses:
    """All server processes of a run.

    ``roots`` maps each node, a host of ``network``, to the parent of its data directory. FRONTENDS are hosts too. The
    cluster starts with all nodes except ``spare``, which may be added later. ``nodes`` are the current members, which
    faults can target. ``disks`` can be filled. ``node_script`` is a Python file that runs instead of
    ``raftfs``, to test that the nemesis detects a broken node; ``gateway_script`` is the same for the gateways.
    ``gateways`` maps each S3 gateway to its node. With ``has_gateways``, every initial node has one. With
    ``is_secure``, the nodes and frontends use TLS and access control; the S3 ports never use TLS.
    """

    def __init__(
        self,
        directory: Path,
        network: NamespaceNetwork,
        roots: Mapping[str, Path],
        node_script: Path | None,
        *,
        spare: str | None = None,
        disks: Mapping[str, TmpfsDisk] | None = None,
        options: Mapping[str, Any] = NODE_OPTIONS,
        has_gateways: bool = False,
        gateway_script: Path | None = None,
        is_secure: bool = False,
    ) -> None:
        self.directory, self.network, self.spare = directory, network, spare
        self.initial_nodes = [name for name in roots if name != spare]
        self.nodes = list(self.initial_nodes)
        addresses = {name: network.addresses[name] for name in [*roots, *FRONTENDS]}
        scheme = "https" if is_secure else "http"
        self.urls = {name: f"{scheme}://{address}:{_CLIENT_PORT}" for name, address in addresses.items()}
        self._credentials = Credentials(directory / "credentials", addresses) if is_secure else None
        self.tls: ssl.SSLContext | bool = True
        self.headers: Mapping[str, str] = {}
        self.client_options: dict[str, Any] = {}
        """The arguments with which the library connects as an administrator."""
        if self._credentials is not None:
            self.tls = self._credentials.tls
            self.use_token(self._credentials.root_token)
            self.client_options = {"ca": self._credentials.ca, "token": self._credentials.root_token}
        self.peers = {name: f"{network.addresses[name]}:{_PEER_PORT}" for name in roots}
        self.gateways = {f"s3-{node}": node for node in self.initial_nodes if has_gateways}
        for name, node in self.gateways.items():
            self.urls[name] = f"http://{network.addresses[node]}:{_S3_PORT}"
        self.wipe_counts: Counter[str] = Counter()
        self.crashes: list[str] = []
        self._roots, self._disks, self._options = roots, disks or {}, options
        self._node_script = node_script
        self._gateway_script = gateway_script
        self._killed_workers: set[int] = set()
        self._exit_pipe = ParentExitPipe()
        self._processes: dict[str, Process] = {}
        self._stopped: set[str] = set(self.urls)
        self._being_wiped: set[str] = set()
        self._clock_offsets_s: dict[str, int] = {}
        self._start_lock = threading.RLock()
        self._full_until: dict[str, float] = {}
        for name in [*roots, *FRONTENDS]:
            self._write_config(name)
            if name in self.peers:
                self.set_clock_offset(name, 0)

    @property
    def is_secure(self) -> bool:
        return self._credentials is not None

    def use_token(self, token: str) -> None:
        """Set the token of the HTTP clients that start from now on."""
        self.headers = {"Authorization": f"Bearer {token}"}

    @property
    def names(self) -> list[str]:
        """The names of the members and frontends. Each is a host of the network, and serves the HTTP API."""
        return [*self.nodes, *FRONTENDS]

    @property
    def all_names(self) -> list[str]:
        """The names of all servers that should currently be running."""
        return [*self.names, *self.gateways]

    def pick_server(self, rng: random.Random) -> str:
        """Return a random member or frontend, or occasionally the spare node even if it is a non-member."""
        return self.spare if self.spare and rng.random() < _SPARE_CHANCE else rng.choice(self.names)

    def data_dir(self, node: str) -> Path:
        return self._roots[node] / "data"

    def log_path(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def start(self, name: str) -> None:
        """Start a server, unless it is already running or being wiped."""
        with self._start_lock:
            if name in self._being_wiped:
                return
            self._stopped.discard(name)
            if not ((process := self._processes.get(name)) and process.alive):
                self._processes[name] = self._spawn(name)

    def _spawn(self, name: str) -> Process:
        if name in self.gateways:
            program = [*self.network.nsenter_prefix(self.gateways[name]), *_raftfs_or(self._gateway_script)]
            arguments = self._gateway_arguments(name)
        elif name in self.peers:
            program = [*self.network.netns_exec_prefix(name), *self._node_command(name)]
            arguments = ["node", "run", "--config", str(self._config_file(name))]
        else:
            program = [*self.network.netns_exec_prefix(name), *raftfs_command()]
            arguments = ["frontend", "run", "--config", str(self._config_file(name)), f"--workers={_WORKERS}"]
        return spawn(arguments, log=self.log_path(name), exit_pipe=self._exit_pipe, program=program)

    def _gateway_arguments(self, name: str) -> list[str]:
        listen = self.urls[name].removeprefix("http://")
        endpoints = ",".join(self.urls[node] for node in self.initial_nodes)
        data_dir = self.data_dir(self.gateways[name])
        options = [f"--listen={listen}", f"--endpoint={endpoints}", f"--node-data-dir={data_dir}"]
        options.append("--local-read-concurrency=1")
        if self._credentials is not None:
            options += [f"--ca={self._credentials.ca}", f"--token=@{self._credentials.token_file}"]
        return ["s3", "run", "--insecure", f"--workers={_WORKERS}", *options]

    def workers(self, name: str) -> list[Process]:
        """Return the running workers of a frontend or gateway."""
        return self._processes[name].children()

    def kill_worker(self, worker: Process) -> None:
        self._killed_workers.add(worker.pid)
        worker.send(signal.SIGKILL)

    def find_worker_problems(self, *, disks_hang: bool) -> list[str]:
        """Return the log lines about workers that failed by themselves, which their supervisors otherwise hide. If
        ``disks_hang``, a gateway's worker may freeze in a local read, and its supervisor then replaces it."""
        problems = []
        for name in self._processes.keys() - self.peers.keys():
            text = self.log_path(name).read_text(encoding="utf-8", errors="replace")
            expected = set(self._killed_workers)
            if disks_hang and name in self.gateways:
                expected.update(map(int, _FROZEN_WORKER.findall(text)))
            for line in text.splitlines():
                found = _WORKER_PROBLEM.search(line)
                if found and int(found["pid"] or 0) not in expected:
                    problems.append(f"{name} logged: {line}")
        return problems

    def kill(self, names: Sequence[str]) -> None:
        """Send SIGKILL to all named servers, and then wait until they have exited."""
        self._terminate(names, signal.SIGKILL)

    def stop(self, name: str) -> bool:
        """Stop a server with SIGTERM. Return False if it did not exit in time and had to be killed."""
        return self._terminate([name], signal.SIGTERM)

    def kill_and_power_off_disks(self, names: Sequence[str], power_off: Callable[[], object]) -> None:
        """Send SIGKILL, call ``power_off``, then wait for the exits: a process blocked on its disk cannot exit."""
        self._terminate(names, signal.SIGKILL, power_off)

    def kill_and_wipe(self, name: str) -> None:
        """Kill a node and delete all its data. It stays stopped until ``start``."""
        with self._start_lock:
            self._being_wiped.add(name)
        try:
            self.kill([name])
            wipe_disk(self._roots[name])
            self.wipe_counts[name] += 1
        finally:
            self._being_wiped.discard(name)

    def _terminate(self, names: Sequence[str], signum: int, then: Callable[[], object] = lambda: None) -> bool:
        with self._start_lock:
            self._stopped.update(names)
            running = [self._processes[name] for name in names if name in self._processes]
        for process in running:
            process.send(signum)
            process.send(signal.SIGCONT)
        then()
        exited = [process.wait_gone(_STOP_S_MAX) for process in running]
        for process, has_exited in zip(running, exited, strict=True):
            if not has_exited:
                process.send(signal.SIGKILL)
                process.wait_gone(_STOP_S_MAX)
        return all(exited)

    def freeze(self, name: str) -> None:
        self._processes[name].send(signal.SIGSTOP)

    def thaw(self, name: str) -> None:
        self._processes[name].send(signal.SIGCONT)

    def fill_disk(self, name: str) -> None:
        self._full_until[name] = math.inf
        self._disks[name].exhaust_free_space()

    def restore_free_space(self, name: str) -> None:
        self._disks[name].restore_free_space()
        if name in self._full_until:
            self._full_until[name] = time.monotonic() + _FULL_DISK_GRACE_S

    def limit_free_space(self, name: str, free_bytes: int | None) -> None:
        """Leave a node only ``free_bytes`` of free space. None removes the limit."""
        self._disks[name].limit_free_space(free_bytes)

    def pack_file_usage_bytes(self, name: str) -> int:
        total = 0
        for pack in (self.data_dir(name) / "state.db-packs").glob("*"):
            with suppress(FileNotFoundError):
                total += pack.stat().st_blocks * 512
        return total

    def set_clock_offset(self, name: str, ahead_s: int) -> None:
        """Set a node's wall clock ``ahead_s`` seconds ahead (behind if negative). Its monotonic clock is unaffected."""
        new = self.directory / f"{name}.clock.new"
        new.write_text(f"{ahead_s:+d}\n", encoding="utf-8")
        new.replace(self._clock_file(name))
        self._clock_offsets_s[name] = ahead_s

    def clock_offset_s(self, name: str) -> int:
        return self._clock_offsets_s[name]

    def restart_crashed_servers(self) -> None:
        """Restart servers that exited unexpectedly, and record them unless a fault explains the exit."""
        for name in list(self._processes):
            with self._start_lock:  # not while another thread starts the server
                process = self._processes[name]
                if name in self._stopped or process.alive:
                    continue
                process.wait_gone(0)
                had_full_disk = time.monotonic() <= self._full_until.get(name, -math.inf)
                if not had_full_disk and not self._lost_worker_at_startup(name):
                    self.crashes.append(f"{name} ended by itself; the end of its log:\n{self.log_tail(name)}")
                self.start(name)

    def _lost_worker_at_startup(self, name: str) -> bool:
        """A supervisor exits if a worker dies before all were ready."""
        last_line = self.log_tail(name).rpartition("\n")[2]
        found = _WORKER_PROBLEM.search(last_line)
        return found is not None and int(found["pid"] or 0) in self._killed_workers

    def heal(self) -> None:
        """End all server faults: reset the clocks, free the disks, and resume or start every process."""
        for name in self.peers:
            if name in self._disks:
                self.restore_free_space(name)
            self.set_clock_offset(name, 0)
        for process in self._processes.values():
            process.send(signal.SIGCONT)
        for name in self.all_names:
            self.start(name)

    def grep_node_logs(self, pattern: str) -> list[str]:
        logs = [self.log_path(name) for name in self.peers if name in self._processes]
        lines = (line for log in logs for line in log.read_text(encoding="utf-8", errors="replace").splitlines())
        return [line for line in lines if re.search(pattern, line)]

    def log_tail(self, name: str) -> str:
        lines = self.log_path(name).read_text(encoding="utf-8", errors="replace").splitlines()
        return "\n".join(lines[-_LOG_TAIL_LINES:])

    def close(self) -> None:
        """Stop all servers. Idempotent."""
        self._stopped.update(self.urls)
        stop_processes(list(self._processes.values()), _STOP_S_MAX)
        self._exit_pipe.close()

    def _node_command(self, name: str) -> list[str]:
        program = _raftfs_or(self._node_script)
        return [*clock.faketime_command_prefix(find_libfaketime(), self._clock_file(name)), *program]

    def _clock_file(self, name: str) -> Path:
        return self.directory / f"{name}.clock"

    def _config_file(self, name: str) -> Path:
        return self.directory / f"{name}.toml"

    def _write_config(self, name: str) -> None:
        if name in FRONTENDS:
            listen = self.urls[name].partition("://")[2]
            values = {"listen": listen, "nodes": [self.urls[node] for node in self.initial_nodes], "insecure": True}
            if self._credentials is not None:
                values |= self._credentials.frontend_settings(name)
        else:
            known = self.initial_nodes if name in self.initial_nodes else [*self.initial_nodes, name]
            members = [{"id": node, "peer": self.peers[node], "url": self.urls[node]} for node in known]
            data_dir = str(self.data_dir(name))
            values = {"id": name, "cluster_id": "nemesis", "data_dir": data_dir, **self._options, "members": members}
            if self._credentials is not None:
                values |= self._credentials.node_settings(name, list(FRONTENDS))
        self._config_file(name).write_text(tomli_w.dumps(values), encoding="utf-8")
        (FrontendConfig if name in FRONTENDS else NodeConfig).load(self._config_file(name))


def _raftfs_or(script: Path | None) -> list[str]:
    return raftfs_command() if script is None else [sys.executable, "-P", str(script.resolve())]
