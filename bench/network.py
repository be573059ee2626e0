"""Simulated networks of three server machines and their clients, on links with a rate limit. They need root.

Each machine is a network namespace that has no name, so it disappears with its processes. The first client is the
benchmark's own namespace. All links have CUBIC as their default congestion control.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from bench import processes, wire

LINK_BYTES_PER_S: Final = 250_000_000 // 8
"""Slow enough that the links are the limit, although all machines share two cores."""

_SHAPING: Final = ("root", "tbf", "rate", f"{LINK_BYTES_PER_S * 8}bit", "burst", "256k", "latency", "20ms")
_SHAPED_DEVICE: Final = "uplink"
_SERVERS: Final = 3
_DEVICE_QUEUE_PACKETS: Final = 5000


class Host(NamedTuple):
    """A machine. ``pid`` is the process that keeps its namespace alive, or None for the benchmark's own namespace."""

    address: str
    pid: int | None = None

    def command(self, program: str, *arguments: object) -> list[object]:
        """Return the command that runs a program on this machine."""
        if self.pid is None:
            return [program, *arguments]
        return ["nsenter", f"--net=/proc/{self.pid}/ns/net", processes.find(program), *arguments]

    def sent_bytes(self) -> int:
        """Return how many bytes one of the ``shaped_hosts`` has sent on its link."""
        devices = Path(f"/proc/{self.pid or 'self'}/net/dev").read_text()
        counters = devices.partition(f"{_SHAPED_DEVICE}:")[2].split()
        return int(counters[8])  # follows the eight counters of received data


@contextmanager
def shaped_hosts() -> Iterator[tuple[list[Host], list[Host]]]:
    """Yield the servers and as many clients. The kernel limits their links, which adds no delay and, unlike
    ``bench.wire``, takes little CPU time from the servers."""
    with ExitStack() as stack:
        switch = Host("", stack.enter_context(_namespace()))
        processes.output(switch.command("ip", "link", "add", "switch", "up", "type", "bridge"))
        hosts = [Host("198.19.0.1")]
        for number in range(1, 2 * _SERVERS):
            hosts.append(Host(f"198.19.0.{number + 1}", stack.enter_context(_namespace())))
        for number, host in enumerate(hosts):
            _plug_in(host, switch, f"port{number}")
        yield hosts[_SERVERS:], hosts[:_SERVERS]


def _plug_in(host: Host, switch: Host, port: str) -> None:
    cable = f"link add {_SHAPED_DEVICE} type veth peer name {port} netns {switch.pid}\n"
    processes.output(host.command("ip", "-batch", "-"), stdin=cable + _configuration(_SHAPED_DEVICE, host.address))
    _use_cubic(host, _SHAPED_DEVICE)
    processes.output(switch.command("ip", "link", "set", port, "master", "switch", "up"))
    # A queueing discipline limits only what a device sends, so each end needs one.
    processes.output(host.command("tc", "qdisc", "add", "dev", _SHAPED_DEVICE, *_SHAPING))
    processes.output(switch.command("tc", "qdisc", "add", "dev", port, *_SHAPING))


@contextmanager
def delayed_hosts(round_trip_ms: int) -> Iterator[list[Host]]:
    """Yield the server machines. Networks with different round-trip times, of up to 255 ms, can exist together."""
    client_address, *addresses = (f"198.18.{round_trip_ms}.{number + 1}" for number in range(_SERVERS + 1))
    device = f"wire{round_trip_ms}"
    with ExitStack() as stack:
        hosts = [Host(address, stack.enter_context(_namespace())) for address in addresses]
        descriptors = {}
        for host in hosts:
            descriptors[host.address] = wire.open_device(device)
            stack.callback(os.close, descriptors[host.address])
            processes.output(["ip", "link", "set", device, "netns", host.pid])
            processes.output(host.command("ip", "-batch", "-"), stdin=_configuration(device, host.address))
            _use_cubic(host, device)
        descriptors[client_address] = wire.open_device(device)
        stack.callback(os.close, descriptors[client_address])
        processes.output(["ip", "-batch", "-"], stdin=_configuration(device, client_address))
        _use_cubic(Host(client_address), device)
        stack.enter_context(_running_wire(descriptors, round_trip_ms / 1000))
        yield hosts


def _use_cubic(host: Host, device: str) -> None:
    """Make CUBIC the default on a link, as in Debian and Ubuntu, whatever the default of this kernel is."""
    for route in processes.output(host.command("ip", "-4", "route", "show", "dev", device)).splitlines():
        words = [word for word in route.split() if word != "linkdown"]  # a state, which cannot be set
        processes.output(host.command("ip", "route", "change", *words, "dev", device, "congctl", "cubic"))


@contextmanager
def _namespace() -> Iterator[int]:
    """Yield the ID of a process in a new network namespace. It exits when its input is closed."""
    command = ["unshare", "--net", "sh", "-c", "echo ready; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        if not process.stdout.readline():
            raise OSError("cannot create a network namespace")
        yield process.pid


def _configuration(device: str, address: str) -> str:
    return (
        "link set lo up\n"
        f"address add {address}/24 dev {device}\n"
        f"link set {device} txqueuelen {_DEVICE_QUEUE_PACKETS} up\n"
    )


@contextmanager
def _running_wire(descriptors: dict[str, int], round_trip_s: float) -> Iterator[None]:
    devices = [f"{descriptor}={address}" for address, descriptor in descriptors.items()]
    command = [sys.executable, "-m", wire.__name__, str(round_trip_s), str(LINK_BYTES_PER_S), *devices]
    with subprocess.Popen(command, cwd=Path(__file__).parents[1], pass_fds=list(descriptors.values())) as process:
        try:
            yield
        finally:
            process.kill()
