"""A virtual network: one namespace per server, joined by a bridge in a "hub" namespace, where the clients run.

It is isolated from the host's network, so its addresses (from the RFC 2544 test block) cannot conflict with others.
nftables drops packets in the receiver's namespace, so connections stay half-open, as when a cable is unplugged. The
token bucket filter of ``tc`` limits bandwidth, and ``delay_line`` adds latency.
"""

import ctypes
import os
import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Final

from tests.fault_injection.nemesis import delay_line
from tests.fault_injection.nemesis.machine import NEMESIS_SCOPE, CannotRun, ResourceNaming, run_program

HUB: Final = "hub"
_CLONE_NEWNET: Final = 0x40000000
_SUBNET: Final = "198.18.7"
_TBF_OPTIONS: Final = ("burst", "64k", "latency", "100ms")
_DELAYED_PACKETS_MAX: Final = 20_000

DropRule = tuple[str, str]
"""(sender, receiver) whose packets are dropped."""


class NamespaceNetwork:
    """One network namespace per host, plus a hub that joins them. ``up`` creates them; ``clean_up`` removes them."""

    def __init__(self, run_id: str, hosts: Iterable[str], scope: ResourceNaming = NEMESIS_SCOPE) -> None:
        self._run_id, self._scope = run_id, scope
        self.hosts = list(hosts)
        self.addresses = {host: f"{_SUBNET}.{number}" for number, host in enumerate([HUB, *self.hosts], start=1)}
        self._drops: Counter[DropRule] = Counter()
        self._loss_percent: Counter[str] = Counter()
        self._rates_kbit: dict[str, list[int]] = {host: [] for host in self.hosts}
        self._delays_s: dict[str, list[float]] = {host: [] for host in self.hosts}
        self._delay_line: delay_line.PacketDelayLine | None = None
        self._shaping_lock = threading.Lock()
        self._can_kill_sockets = True

    def up(self) -> None:
        """Create the network. Raise CannotRun if this machine does not allow it."""
        for host in (HUB, *self.hosts):
            run_program("ip", "netns", "add", self.namespace_name(host))
            self._run_in_namespace(host, "ip", "link", "set", "lo", "up")
        self._run_in_namespace(HUB, "ip", "link", "add", "bridge0", "type", "bridge")
        self._run_in_namespace(HUB, "ip", "address", "add", f"{self.addresses[HUB]}/24", "dev", "bridge0")
        self._run_in_namespace(HUB, "ip", "link", "set", "bridge0", "up")
        for host in self.hosts:
            ends = ("ip", "link", "add", f"to-{host}", "type", "veth", "peer", "name", "eth0")
            self._run_in_namespace(HUB, *ends, "netns", self.namespace_name(host))
            self._run_in_namespace(HUB, "ip", "link", "set", f"to-{host}", "master", "bridge0", "up")
            self._run_in_namespace(host, "ip", "address", "add", f"{self.addresses[host]}/24", "dev", "eth0")
            self._run_in_namespace(host, "ip", "link", "set", "eth0", "up")
            rules = "table inet nemesis {\nchain input {\ntype filter hook input priority -10; policy accept;\n}\n}\n"
            self._run_in_namespace(host, "nft", "-f", "-", text=rules)
        self._can_kill_sockets = self._kernel_can_kill_sockets()

    def netns_exec_prefix(self, host: str) -> list[str]:
        """Return the command prefix that runs a command in the namespace of ``host``."""
        return ["ip", "netns", "exec", self.namespace_name(host)]

    def nsenter_prefix(self, host: str) -> list[str]:
        """Like ``netns_exec_prefix``, but the command also sees the file systems that are mounted later."""
        return ["nsenter", f"--net=/run/netns/{self.namespace_name(host)}"]

    def enter_hub_namespace(self) -> AbstractContextManager[None]:
        """Return a context manager that moves this thread into the hub namespace. Enter it before starting threads."""
        return self._enter_namespace(HUB)

    @contextmanager
    def _enter_namespace(self, host: str) -> Iterator[None]:
        libc = ctypes.CDLL(None, use_errno=True)
        own = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        other = os.open(f"/run/netns/{self.namespace_name(host)}", os.O_RDONLY)
        try:
            if libc.setns(other, _CLONE_NEWNET):
                raise CannotRun(f"setns: {os.strerror(ctypes.get_errno())}")
            yield
        finally:
            libc.setns(own, _CLONE_NEWNET)
            os.close(own)
            os.close(other)

    # Faults may overlap: packets that two faults drop stay dropped until both have ended.

    def add_drop_rules(self, drops: Iterable[DropRule]) -> None:
        drops = list(drops)
        self._drops.update(drops)
        self._apply_drop_rules(drop[1] for drop in drops)

    def remove_drop_rules(self, drops: Iterable[DropRule]) -> None:
        drops = list(drops)
        self._drops.subtract(drops)
        self._apply_drop_rules(drop[1] for drop in drops)

    def add_packet_loss(self, host: str, percent: int) -> None:
        """Add ``percent`` to the packet loss from other servers to ``host``. A negative value undoes this."""
        self._loss_percent[host] += percent
        self._apply_drop_rules([host])

    def toggle_bandwidth_limit(self, host: str, kbit_per_s: int, *, on: bool) -> None:
        """Add or remove a bandwidth limit for a host, in both directions. The lowest of several limits applies."""
        with self._shaping_lock:
            rates = self._rates_kbit[host]
            rates.append(kbit_per_s) if on else rates.remove(kbit_per_s)
            for namespace, device in ((host, "eth0"), (HUB, f"to-{host}")):
                queue = ("tbf", "rate", f"{min(rates)}kbit", *_TBF_OPTIONS) if rates else ()
                self._run_in_namespace(
                    namespace, "tc", "qdisc", "replace" if rates else "del", "dev", device, "root", *queue
                )

    def toggle_added_latency(self, host: str, one_way_s: float, *, on: bool) -> None:
        """Add or remove latency between a host and all other servers. The longest of several delays applies. Delayed
        packets bypass the limits of ``toggle_bandwidth_limit``."""
        with self._shaping_lock:
            line = self._delay_line = self._delay_line or self._start_delay_line()
            delays = self._delays_s[host]
            delays.append(one_way_s) if on else delays.remove(one_way_s)
            line.set_delay(self.addresses[host], max(delays, default=0.0))
            for sender in self.hosts:
                routes = [
                    f"route replace {self.addresses[to]}/32 src {self.addresses[sender]} dev "
                    + (delay_line.TUN_DEVICE if self._delays_s[sender] or self._delays_s[to] else "eth0")
                    for to in self.hosts
                    if to != sender
                ]
                self._run_in_namespace(sender, "ip", "-batch", "-", text="\n".join(routes) + "\n")

    def _start_delay_line(self) -> delay_line.PacketDelayLine:
        devices = {}
        for host in self.hosts:
            try:
                with self._enter_namespace(host):
                    devices[self.addresses[host]] = delay_line.open_tun_device()
                    for device in (
                        "all",
                        "eth0",
                        delay_line.TUN_DEVICE,
                    ):  # packets in flight arrive by the earlier route
                        Path(f"/proc/sys/net/ipv4/conf/{device}/rp_filter").write_text("0", encoding="ascii")
            except OSError as error:
                raise CannotRun(f"the fault `delay` needs TUN devices: {error}") from error
            self._run_in_namespace(
                host, "ip", "link", "set", delay_line.TUN_DEVICE, "txqueuelen", str(_DELAYED_PACKETS_MAX), "up"
            )
        return delay_line.PacketDelayLine(devices)

    def close(self) -> None:
        if self._delay_line is not None:
            self._delay_line.close()
            self._delay_line = None

    def heal(self) -> None:
        self._drops.clear()
        self._loss_percent.clear()
        self._apply_drop_rules(self.hosts)

    def _apply_drop_rules(self, hosts: Iterable[str]) -> None:
        for host in sorted(set(hosts) - {HUB}):
            lines = ["flush chain inet nemesis input"]
            senders = sorted({sender for (sender, to), count in self._drops.items() if to == host and count > 0})
            lines += [f"add rule inet nemesis input ip saddr {self.addresses[sender]} drop" for sender in senders]
            if (percent := min(90, self._loss_percent[host])) > 0:
                others = f"ip saddr != {self.addresses[HUB]} ip saddr {_SUBNET}.0/24"
                lines.append(f"add rule inet nemesis input {others} numgen random mod 100 < {percent} drop")
            self._run_in_namespace(host, "nft", "-f", "-", text="\n".join(lines) + "\n")

    def break_connections(self, host: str) -> int:
        """Reset all TCP connections of a host, so that both ends notice. Return how many there were."""
        where = ("state", "established", "dst", f"{_SUBNET}.0/24")
        if self._can_kill_sockets:
            killed = self._run_in_namespace(host, "ss", "--kill", "--no-header", "--tcp", "--numeric", *where)
            return len(killed.splitlines())
        found = len(self._run_in_namespace(host, "ss", "--no-header", "--tcp", "--numeric", *where).splitlines())
        rule = "add rule inet nemesis input meta l4proto tcp tcp flags & (syn | ack) == ack reject with tcp reset\n"
        self._run_in_namespace(host, "nft", "-f", "-", text=rule)
        self._apply_drop_rules([host])
        return found

    def _kernel_can_kill_sockets(self) -> bool:
        """Return True if the kernel allows ``ss --kill`` to end connections (INET_DIAG_DESTROY)."""
        try:
            self._run_in_namespace(self.hosts[0], "ss", "--kill", "--tcp", "dst", "127.0.0.2")
        except CannotRun:
            return False
        return True

    def namespace_name(self, host: str) -> str:
        return f"{self._scope.prefix}-{self._run_id}-{host}"

    def set_interface_state(self, host: str, *, on: bool) -> None:
        self._run_in_namespace(HUB, "ip", "link", "set", f"to-{host}", "up" if on else "down")

    def _run_in_namespace(self, host: str, *command: str, text: str | None = None) -> str:
        return run_program(*self.netns_exec_prefix(host), *command, text=text)
