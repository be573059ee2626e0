"""The ``slow-link`` and ``delay`` faults really slow traffic down, and end without breaking connections.

Only lower bounds on durations are asserted, which a busy machine cannot violate.
"""

import subprocess
import sys
import time

import pytest

from tests.fault_injection.nemesis.machine import RunIdReservation, check_prerequisites, clean_up
from tests.fault_injection.nemesis.network import NamespaceNetwork

pytestmark = pytest.mark.deep

SERVER = """
import socket
connection, _ = socket.create_server(("", 7000)).accept()
for line in connection.makefile("rb"):
    connection.sendall(b"x" * int(line))
"""

CLIENT = """
import socket, sys, time
while (connection := socket.socket()).connect_ex((sys.argv[1], 7000)):
    time.sleep(0.1)
responses = connection.makefile("rb")
for line in sys.stdin.buffer:
    connection.sendall(line)
    print(len(responses.read(int(line))), flush=True)
"""


@pytest.fixture
def network():
    check_prerequisites()
    claim = RunIdReservation()
    network = NamespaceNetwork(claim.run_id, ["a", "b"])
    try:
        network.up()
        yield network
    finally:
        network.close()
        claim.release()
        clean_up(claim.run_id)


@pytest.fixture
def fetch(network):
    """A function that makes host a fetch a number of bytes from host b, and returns the elapsed seconds."""
    server = [*network.netns_exec_prefix("b"), sys.executable, "-c", SERVER]
    client = [*network.netns_exec_prefix("a"), sys.executable, "-c", CLIENT, network.addresses["b"]]
    with subprocess.Popen(server), subprocess.Popen(client, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:

        def fetch(size):
            start = time.monotonic()
            process.stdin.write(b"%d\n" % size)
            process.stdin.flush()
            assert int(process.stdout.readline()) == size
            return time.monotonic() - start

        fetch(1)
        yield fetch


@pytest.mark.parametrize("host", ["a", "b"])
def test_delay_applies_in_both_directions(network, fetch, host):
    network.toggle_added_latency(host, 0.2, on=True)
    assert fetch(1) >= 0.4
    fetch(1_000_000)
    network.toggle_added_latency(host, 0.2, on=False)
    network.close()
    fetch(1)  # no longer needs the delay line


@pytest.mark.parametrize("host", ["a", "b"])
def test_lowest_bandwidth_limit_applies(network, fetch, host):
    network.toggle_bandwidth_limit(host, 8_000, on=True)
    network.toggle_bandwidth_limit(host, 100_000, on=True)
    assert fetch(1_100_000) >= 1
    network.toggle_bandwidth_limit(host, 8_000, on=False)
    network.toggle_bandwidth_limit(host, 100_000, on=False)
    command = [*network.netns_exec_prefix(host), "tc", "qdisc"]
    queues = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert "tbf" not in queues
