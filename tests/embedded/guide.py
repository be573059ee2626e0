"""Follows docs/how-to/embedding.md in a shell, on free ports."""

import os
import signal
import sys
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

from raftfs.testing.ports import free_block
from tests.docs.conftest import DOCUMENTED_PORTS, BashSession, code_blocks, translate_ports
from tests.embedded.nodes import WAIT_S, child_pids
from tests.support.clusters import wait_until
from tests.support.repository import ROOT


class Reader:
    """A shell in a directory with the example application. Servers are its background jobs."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._first_port = free_block()
        for file in (ROOT / "docs/examples/embedded").glob("*.py"):
            (folder / file.name).write_text(self._to_real_ports(file.read_text()))
        self._shell = BashSession(folder, {"HOME": str(folder), "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin"})
        self._shell_pid = int(self.run("echo $$"))

    def blocks(self, language: str) -> list[str]:
        page = self._to_real_ports((ROOT / "docs/how-to/embedding.md").read_text())
        return [block.text for block in code_blocks(page) if block.language == language]

    def run(self, command: str) -> str:
        output, status = self._shell.run(self._to_real_ports(command))
        assert status == 0, f"{command}\n{output}\n{self.logs()}"
        return output.strip()

    def start(self, command: str) -> int:
        return int(self.run(f"{command} >> server.log 2>&1 & echo $!"))

    def servers(self) -> list[int]:
        """Return the IDs of the running jobs, the oldest first."""
        return [int(pid) for pid in self.run("jobs -pr").split()]

    def exit_status(self, server: int) -> int:
        return self._shell.run(f"wait {server}")[1]

    def stop(self) -> None:
        servers = self.servers()
        for server in servers:
            os.kill(server, signal.SIGTERM)
        assert {self.exit_status(server) for server in servers} == {0}, self.logs()

    def logs(self) -> str:
        return "".join(file.read_text() for file in sorted(self._folder.glob("*.log")))

    def request(self, method: str, target: str, host: str = "127.0.0.1") -> tuple[int, str] | None:
        port = int(self._to_real_ports("7408"))
        with suppress(ConnectionError), closing(HTTPConnection(host, port, WAIT_S)) as connection:
            connection.request(method, target)
            with connection.getresponse() as response:
                return response.status, response.read().decode()
        return None

    def visit(self, host: str = "127.0.0.1") -> int:
        status, body = self.request("POST", "/visits", host)
        assert status == 200, body
        return int(body.removeprefix("visit "))

    def wait_for_health(self, text: str, host: str = "127.0.0.1", status: int = 200) -> None:
        response = None

        def matches() -> bool:
            nonlocal response
            assert child_pids(self._shell_pid), "no server is running"
            response = self.request("GET", "/health", host)
            return response is not None and response[0] == status and text in response[1]

        try:
            wait_until(f"{text!r} from {host}", matches, WAIT_S)
        except AssertionError as error:
            error.add_note(f"last response: {response}\n{self.logs()}")
            raise

    def close(self) -> None:
        _kill_tree(self._shell_pid)
        self._shell.close()

    def _to_real_ports(self, text: str) -> str:
        return translate_ports(text, DOCUMENTED_PORTS.start, self._first_port)


def node_pid(server: int) -> int:
    """The node is the only child in a session of its own."""
    for pid in child_pids(server):
        with suppress(ProcessLookupError):
            if os.getsid(pid) == pid:
                return pid
    raise AssertionError("the server has no node")


def _kill_tree(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGSTOP)  # so that it replaces no worker
        for child in child_pids(pid):
            _kill_tree(child)
        os.kill(pid, signal.SIGKILL)
