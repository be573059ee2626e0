"""One of two machines is partitioned for a while: it blocks, and undoes nothing that the other did meanwhile."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.fault_injection.nemesis.machine import CannotRun, RunIdReservation, check_prerequisites, clean_up
from tests.fault_injection.nemesis.network import HUB, NamespaceNetwork
from tests.interfaces.mount.conftest import MountProcess, skip_unless_mountable

pytestmark = pytest.mark.cluster

PORT = 7400
# Forwards connections to a server that listens only on loopback.
RELAY_SCRIPT = """
import asyncio, sys
async def copy(reader, writer):
    while data := await reader.read(1 << 16):
        writer.write(data)
        await writer.drain()
    writer.close()
async def serve(reader, writer):
    there = await asyncio.open_connection("127.0.0.1", int(sys.argv[2]))
    await asyncio.gather(copy(reader, there[1]), copy(there[0], writer), return_exceptions=True)
async def main():
    server = await asyncio.start_server(serve, sys.argv[1], int(sys.argv[3]))
    print(flush=True)
    await server.serve_forever()
asyncio.run(main())
"""
# Locks a file, reports that, writes after a line on standard input, and prints the outcome.
LOCKER_SCRIPT = """
import fcntl, os, sys
file = open(sys.argv[1], "r+b", buffering=0)
fcntl.flock(file, fcntl.LOCK_EX)
print("locked", flush=True)
sys.stdin.readline()
try:
    file.write(sys.argv[2].encode())
    os.fsync(file.fileno())
    fcntl.flock(file, fcntl.LOCK_UN)
except OSError as error:
    print(error.errno, flush=True)
else:
    print("written", flush=True)
"""

# Opens a file, reports that, and appends after a line on standard input. It is a separate process, because a process
# with unsaved data cannot start a program until the data is saved: starting one closes all files.
APPENDER_SCRIPT = """
import sys
with open(sys.argv[1], "a") as file:
    print("open", flush=True)
    sys.stdin.readline()
    file.write(sys.argv[2])
print("written", flush=True)
"""


# Locks a file repeatedly, so that its mount holds the delegation. After a line on standard input, writes under the
# lock.
BUSY_LOCKER_SCRIPT = """
import fcntl, os, select, sys
file = open(sys.argv[1], "r+b", buffering=0)
fcntl.flock(file, fcntl.LOCK_EX)
print("locked", flush=True)
try:
    while not select.select([sys.stdin], [], [], 0.01)[0]:
        fcntl.flock(file, fcntl.LOCK_EX)
    file.write(sys.argv[2].encode())
    os.fsync(file.fileno())
except OSError as error:
    print(error.errno, flush=True)
else:
    print("written", flush=True)
sys.stdin.readline()
"""


class NetworkedMounts(NamedTuple):
    network: NamespaceNetwork
    one: Path
    other: Path


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[NetworkedMounts]:
    skip_unless_mountable()
    try:
        check_prerequisites()
    except CannotRun as error:
        if os.environ.get("RAFTFS_TEST_ALL"):
            raise
        pytest.skip(str(error))
    claim = RunIdReservation()
    network = NamespaceNetwork(claim.run_id, ["one", "other"])
    mounted: list[MountProcess] = []
    try:
        network.up()
        with network.enter_hub_namespace(), LocalCluster(nodes=1) as cluster, cluster.client() as fs:
            while fs.admin.cluster.status().format != FORMAT_VERSION:
                time.sleep(0.05)
            port = cluster.url.rpartition(":")[2]
            address = network.addresses[HUB]
            with subprocess.Popen([sys.executable, "-c", RELAY_SCRIPT, address, port, str(PORT)], stdout=-1) as relay:
                assert relay.stdout is not None
                relay.stdout.readline()
                for host in network.hosts:
                    inside = ["nsenter", f"--net=/run/netns/{network.namespace_name(host)}"]
                    mounted.append(MountProcess(tmp_path / host, f"http://{address}:{PORT}", inside=inside))
                yield NetworkedMounts(network, mounted[0].directory, mounted[1].directory)
                network.heal()
                for one in mounted:
                    one.stop()
                relay.kill()
    finally:
        claim.release()
        clean_up(claim.run_id)


class SteppedProgram:
    """A script that prints one line, and then waits for ``resume``."""

    def __init__(self, script: str, path: Path, text: str) -> None:
        command = [sys.executable, "-c", script, str(path), text]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def read_line(self) -> str:
        assert self._process.stdout is not None
        return self._process.stdout.readline().strip()

    def resume(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write("\n")
        self._process.stdin.flush()

    def assert_clean_exit(self) -> None:
        assert self._process.communicate()[0] == ""
        assert self._process.returncode == 0


def test_partitioned_machine_is_fenced_and_its_append_is_applied_once(machines: NetworkedMounts) -> None:
    (machines.one / "file").write_text("first")
    (machines.one / "delegated").write_text("first")
    (machines.one / "log").write_text("one\n")
    one = SteppedProgram(LOCKER_SCRIPT, machines.one / "file", "FROM ONE")
    assert one.read_line() == "locked"
    other = SteppedProgram(LOCKER_SCRIPT, machines.other / "file", "from other")
    log = SteppedProgram(APPENDER_SCRIPT, machines.one / "log", "one, cut off\n")
    assert log.read_line() == "open"
    busy = SteppedProgram(BUSY_LOCKER_SCRIPT, machines.one / "delegated", "FROM ONE")
    assert busy.read_line() == "locked"
    machines.network.add_drop_rules([(HUB, "one")])
    log.resume()
    waiting = SteppedProgram(LOCKER_SCRIPT, machines.other / "delegated", "from other")
    assert waiting.read_line() == "locked"
    waiting.resume()
    assert waiting.read_line() == "written"
    assert other.read_line() == "locked"  # after the first machine's lease has expired
    other.resume()
    assert other.read_line() == "written"
    with (machines.other / "log").open("a") as file:
        file.write("other\n")
    one.resume()
    busy.resume()
    machines.network.heal()
    assert int(one.read_line()) > 0  # an error: the lock is lost
    assert log.read_line() == "written"
    assert int(busy.read_line()) > 0
    assert (machines.other / "delegated").read_text() == "from other"
    for program in (one, other, log, busy, waiting):
        program.assert_clean_exit()
    assert (machines.one / "file").read_text() == (machines.other / "file").read_text() == "from other"
    # If the append arrived and only the response was lost, it was sent twice but must be applied once.
    assert sorted((machines.other / "log").read_text().splitlines()) == ["one", "one, cut off", "other"]
    (machines.one / "after").write_text("x")
    assert (machines.other / "after").read_text() == "x"
