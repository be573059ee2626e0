"""Forwards IP packets between TUN devices with a delay and a rate limit, because many kernels are built without netem.

``python -m bench.wire ROUND_TRIP_S BYTES_PER_S DESCRIPTOR=ADDRESS...`` runs until it is killed. It is a process of its
own, so that the load generator cannot delay it. The devices pass TCP segments of up to 64 KiB, like a network card with
segmentation offload; with packets of 1,500 bytes, Python could not fill the links.
"""

import fcntl
import heapq
import itertools
import os
import select
import socket
import struct
import sys
import time
from dataclasses import dataclass
from typing import Final, NamedTuple

_TUNSETIFF: Final = 0x400454CA
_TUNSETOFFLOAD: Final = 0x400454D0
_DEVICE_FLAGS: Final = 0x5001  # IFF_TUN, IFF_NO_PI and IFF_VNET_HDR
_OFFLOADS: Final = 0x03  # TUN_F_CSUM and TUN_F_TSO4
_OFFLOAD_HEADER_BYTES: Final = 10  # precedes the IP header
_DESTINATION: Final = slice(_OFFLOAD_HEADER_BYTES + 16, _OFFLOAD_HEADER_BYTES + 20)
_PACKET_BYTES_MAX: Final = _OFFLOAD_HEADER_BYTES + 65_536
_QUEUE_S_MAX: Final = 0.05


def open_device(name: str) -> int:
    """Create a TUN device in this network namespace. It exists until all copies of the descriptor are closed."""
    descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(descriptor, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _DEVICE_FLAGS))
    fcntl.ioctl(descriptor, _TUNSETOFFLOAD, _OFFLOADS)
    return descriptor


@dataclass
class Link:
    """One direction of a machine's connection to the switch."""

    bytes_per_s: float
    busy_until_s: float = 0.0

    def transmit(self, size: int, now_s: float) -> float | None:
        """Return when the link starts to transmit a packet, or None if its queue is full and drops the packet."""
        start_s = max(now_s, self.busy_until_s)
        if start_s - now_s > _QUEUE_S_MAX:
            return None
        self.busy_until_s = start_s + size / self.bytes_per_s
        return start_s


class _Port(NamedTuple):
    descriptor: int
    outgoing: Link
    incoming: Link


class _Packet(NamedTuple):
    due_s: float
    number: int  # keeps the order of packets that are due at the same time
    data: bytes
    receiver: _Port
    has_passed_incoming_link: bool


class Wire:
    """A switch with a full-duplex link to each machine. ``descriptors`` maps IPv4 addresses to TUN devices."""

    def __init__(self, descriptors: dict[str, int], round_trip_s: float, bytes_per_s: float) -> None:
        self._delay_s = round_trip_s / 2
        self._ports = {
            socket.inet_aton(address): _Port(descriptor, Link(bytes_per_s), Link(bytes_per_s))
            for address, descriptor in descriptors.items()
        }
        self._in_flight: list[_Packet] = []  # a heap
        self._numbers = itertools.count()

    def run(self) -> None:
        senders = {port.descriptor: port for port in self._ports.values()}
        while True:
            wait_s = max(0.0, self._in_flight[0].due_s - time.monotonic()) if self._in_flight else None
            readable, _, _ = select.select(senders, [], [], wait_s)  # epoll would round up to a millisecond
            for descriptor in readable:
                self._accept(senders[descriptor])
            self._deliver_due_packets()

    def _accept(self, sender: _Port) -> None:
        data = os.read(sender.descriptor, _PACKET_BYTES_MAX)
        receiver = self._ports.get(data[_DESTINATION])
        if receiver is None or sender.outgoing.transmit(len(data), time.monotonic()) is None:
            return
        due_s = sender.outgoing.busy_until_s + self._delay_s
        heapq.heappush(self._in_flight, _Packet(due_s, next(self._numbers), data, receiver, False))

    def _deliver_due_packets(self) -> None:
        while self._in_flight and self._in_flight[0].due_s <= time.monotonic():
            packet = heapq.heappop(self._in_flight)
            if packet.has_passed_incoming_link:
                os.write(packet.receiver.descriptor, packet.data)
                continue
            # The sender's link has already charged the transmission time, so only competing packets add a wait.
            start_s = packet.receiver.incoming.transmit(len(packet.data), packet.due_s)
            if start_s is not None:
                heapq.heappush(self._in_flight, packet._replace(due_s=start_s, has_passed_incoming_link=True))


def main(round_trip_s: str, bytes_per_s: str, *devices: str) -> None:
    descriptors = {}
    for device in devices:
        descriptor, _, address = device.partition("=")
        descriptors[address] = int(descriptor)
    os.nice(-10)  # a real network does not wait for the servers' CPU
    Wire(descriptors, float(round_trip_s), float(bytes_per_s)).run()


if __name__ == "__main__":
    main(*sys.argv[1:])
