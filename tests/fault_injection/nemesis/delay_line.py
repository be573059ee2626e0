"""Adds latency to IP packets in user space, because many kernels are built without netem.

Each host has a TUN device. A packet routed into it is queued for the configured delay, and then written to the
receiver's device, where it arrives like any other packet.
"""

import contextlib
import fcntl
import heapq
import itertools
import os
import selectors
import socket
import struct
import threading
import time
from collections.abc import Mapping
from typing import Final

TUN_DEVICE: Final = "delay0"

_TUNSETIFF: Final = 0x400454CA
_IFF_TUN_WITHOUT_HEADER: Final = 0x1001
_PACKET_BYTES_MAX: Final = 65_536
_SOURCE, _DESTINATION = slice(12, 16), slice(16, 20)  # in an IPv4 header
_IDLE_POLL_S: Final = 0.2


def open_tun_device() -> int:
    """Create the TUN device in this thread's network namespace. It exists until the returned descriptor is closed."""
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    try:
        fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", TUN_DEVICE.encode(), _IFF_TUN_WITHOUT_HEADER))
    except OSError:
        os.close(device)
        raise
    return device


class PacketDelayLine:
    """Forwards IP packets between hosts with a delay, until ``close``. ``devices`` maps addresses to TUN devices."""

    def __init__(self, devices: Mapping[str, int]) -> None:
        self._devices = {socket.inet_aton(address): device for address, device in devices.items()}
        self._delays_s: dict[bytes, float] = {}
        self._queue: list[tuple[float, int, bytes]] = []  # a heap of due time, arrival number and packet
        self._arrival_counter = itertools.count()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, name="delay line", daemon=True)
        self._thread.start()

    def set_delay(self, address: str, delay_s: float) -> None:
        """Set the one-way delay of packets from and to a host. Between two delayed hosts, the longer one applies."""
        self._delays_s[socket.inet_aton(address)] = delay_s

    def close(self) -> None:
        self._closed.set()
        self._thread.join()
        for device in self._devices.values():
            os.close(device)

    def _run(self) -> None:
        with selectors.DefaultSelector() as selector:
            for device in self._devices.values():
                selector.register(device, selectors.EVENT_READ)
            while not self._closed.is_set():
                wait_s = self._queue[0][0] - time.monotonic() if self._queue else _IDLE_POLL_S
                for key, _ in selector.select(wait_s):
                    self._enqueue_packets(key.fd)
                self._deliver_due_packets()

    def _enqueue_packets(self, device: int) -> None:
        with contextlib.suppress(BlockingIOError):
            while packet := os.read(device, _PACKET_BYTES_MAX):
                if packet[0] >> 4 == 4 and packet[_DESTINATION] in self._devices:
                    delay_s = max(self._delays_s.get(packet[end], 0.0) for end in (_SOURCE, _DESTINATION))
                    heapq.heappush(self._queue, (time.monotonic() + delay_s, next(self._arrival_counter), packet))

    def _deliver_due_packets(self) -> None:
        while self._queue and self._queue[0][0] <= time.monotonic():
            packet = heapq.heappop(self._queue)[2]
            os.write(self._devices[packet[_DESTINATION]], packet)
