"""One side's processes: three nodes, an S3 gateway, a frontend and the load generator."""

import json
import os
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any, Final

import tomli_w

from bench import machine, processes, servers
from bench.deployment import Deployment
from bench.network import Host
from bench.releases.code import Code
from bench.releases.workloads import Addresses
from bench.run import VerificationError, verify
from raftfs.common.net import certificates
from raftfs.testing.processes import raftfs_command

_CATCH_UP_S_MAX: Final = 120.0


class Cluster(Deployment):
    """The gateway and the frontend run on the machine ``entry``, and the load generator on ``client``. The servers use
    four ports from ``port`` on."""

    def __init__(self, code: Code, hosts: list[Host], directory: Path, *, port: int, entry: int, client: Host) -> None:
        super().__init__(hosts, directory, port=port)
        self._code = code
        self._entry = entry
        self._client_host = client
        self._frontend_address = f"{hosts[entry].address}:{port + 3}"
        self._commands: dict[str, list[object]] = {}
        self._urls = {f"n{number}": url for number, url in enumerate(self.urls)}
        self._urls["gateway"] = f"https://{hosts[entry].address}:{self._s3_port}"
        self._urls["frontend"] = f"https://{self._frontend_address}"
        self._servers: dict[str, subprocess.Popen[bytes]] = {}
        self._stopped_cpu_s = 0.0
        self._driver: subprocess.Popen[bytes] | None = None

    @contextmanager
    def running(self) -> Iterator[None]:
        """Start the processes without waiting for them, so that both sides start at once."""
        self._write_configuration()
        addresses = Addresses(self.urls, self._urls["gateway"], self._urls["frontend"], str(self._directory))
        driver = [sys.executable, "-P", "-m", "bench.releases.driver", json.dumps(asdict(addresses))]
        try:
            for name in self._commands:
                self._start(name)
            self._driver = self._spawn(
                self._client_host.command(*driver), stdin=subprocess.PIPE, stdout=subprocess.PIPE
            )
            yield
        except Exception:
            for path in sorted(self._directory.glob("*.log")):
                print(f"{path}:\n{path.read_text(errors='replace')[-600:]}", file=sys.stderr)
            raise
        finally:
            for process in filter(None, [self._driver, *self._servers.values()]):
                with process:
                    process.kill()

    def wait_until_ready(self) -> None:
        self._wait_for(self._servers)
        self.pin_leader()
        self.call("connect")
        self.verify_code()

    def verify_code(self) -> None:
        assert self._driver is not None
        for pid in (*self._pids(), self._driver.pid):
            self._code.verify_process(pid)

    def call(self, method: str, **arguments: object) -> Any:
        """Call a method of ``driver.Driver``."""
        assert self._driver is not None
        assert self._driver.stdin is not None
        assert self._driver.stdout is not None
        self._driver.stdin.write(json.dumps([method, arguments]).encode() + b"\n")
        self._driver.stdin.flush()
        reply = self._driver.stdout.readline()
        if not reply:
            raise VerificationError(f"the load generator of {self._code.name} failed; see its traceback above")
        return json.loads(reply)

    def cpu_time_s(self) -> float:
        """Return the CPU time of all servers so far, including those that were restarted."""
        return self._stopped_cpu_s + machine.cpu_time_s(self._pids())

    def pin_leader(self) -> bool:
        """Make the first node the leader. Return True if it already was."""
        was_leader = self._first_node_leads()
        if not was_leader:
            processes.wait_for(self._transfer_leadership, "the first node's leadership")
        return was_leader

    def wait_until_caught_up(self) -> None:
        """Wait until all nodes have applied the log. ``cluster.wait`` takes seconds longer, to account for chunks."""
        with self._client() as client:

            def applied_indexes() -> list[int]:
                return [member.applied_index or 0 for member in client.admin.cluster.status().members]

            target = max(applied_indexes())
            processes.wait_for(lambda: min(applied_indexes()) >= target, "the slowest node", interval_s=0.05)

    def restart_in_turn(self, nodes: Sequence[int]) -> None:
        """Restart these nodes as the manual's rolling restart does."""
        for node in nodes:
            self.restart([node])
            with self._client() as client:
                client.admin.cluster.wait(timeout=_CATCH_UP_S_MAX)

    def restart(self, nodes: Sequence[int]) -> None:
        """Stop these nodes together as a service manager does, start them, and wait until they have caught up."""
        names = [f"n{number}" for number in nodes]
        for name in names:
            self._servers[name].terminate()
        for name in names:
            process = self._servers[name]
            processes.wait_for(partial(_has_exited, process.pid), f"the shutdown of {name}", interval_s=0.05)
            self._stopped_cpu_s += machine.cpu_time_s([process.pid])
            verify(process.wait() == 0, f"{name} of {self._code.name} exited with status {process.returncode}")
            self._start(name)
        self._wait_for(names)
        for name in names:
            self._code.verify_process(self._servers[name].pid)
        self.wait_until_caught_up()

    def _pids(self) -> list[int]:
        return [pid for server in self._servers.values() for pid in machine.with_children(server.pid)]

    def _wait_for(self, names: Iterable[str]) -> None:
        for name in names:
            is_ready = partial(servers.succeeds, f"{self._urls[name]}/readyz", self._ca)
            processes.wait_for(is_ready, f"{name} of {self._code.name}", interval_s=0.1)

    def _start(self, name: str) -> None:
        with (self._directory / f"{name}.log").open("ab") as log:
            self._servers[name] = self._spawn(self._commands[name], stdout=log, stderr=log)

    def _spawn(self, command: list[object], **streams: Any) -> subprocess.Popen[bytes]:
        variables = {"PATH": os.environ["PATH"], "HOME": str(self._directory)}
        variables |= self.environment | self._code.environment
        return subprocess.Popen(list(map(str, command)), cwd=self._directory, env=variables, **streams)

    def _write_configuration(self) -> None:
        certificates.make_ca(self._directory)
        program = raftfs_command()
        for number, host in enumerate(self._hosts):
            self._commands[f"n{number}"] = host.command(*program, "node", "run", "--config", self._configure(number))
        entry = self._hosts[self._entry]
        self._commands["gateway"] = entry.command(*program, *self._gateway_arguments(self._entry))
        certificate = certificates.issue(self._directory, "frontend", hosts=[entry.address])
        tls = {"cert": str(certificate), "key": str(certificate.with_suffix(".key")), "ca": str(self._ca)}
        path = self._directory / "frontend.toml"
        settings = {"listen": self._frontend_address, "nodes": self.urls, "tls": tls, "nodes_tls": tls}
        path.write_text(tomli_w.dumps(settings))
        self._commands["frontend"] = entry.command(*program, "frontend", "run", "--config", path)


def _has_exited(pid: int) -> bool:
    """This leaves the process a zombie, whose CPU time can still be read."""
    return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
