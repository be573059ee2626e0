"""Bootable test machines: systemd-nspawn containers that run systemd and sshd, each with its own network and disk.

A machine's root is an overlay over the shared base system, and its data is on a separate mount. Its network namespace
is bridged to the others in one more namespace, the hub, from which the machines are administered. None of this is
visible from outside. ``cut_power`` simulates a power failure: the network is disconnected first, so that no peer is
notified, and then all processes are killed at once.
"""

import os
import shutil
import signal
import subprocess
import time
import uuid
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.deploy.harness import interpreter
from tests.deploy.harness.base_system import ADMINISTRATOR, CACHE, ensure_rootfs
from tests.fault_injection.nemesis.machine import CannotRun, ResourceNaming, RunIdReservation, clean_up, run_program
from tests.fault_injection.nemesis.network import HUB, NamespaceNetwork

TOOL: Final = ResourceNaming(CACHE / "runs", "rfd")
PACKAGE_BY_PROGRAM: Final = {
    "debootstrap": "debootstrap",
    "ip": "iproute2",
    "mkfs.ext4": "e2fsprogs",
    "mount": "mount",
    "nft": "nftables",
    "ss": "iproute2",
    "ssh": "openssh-client",
    "systemd-nspawn": "systemd-container",
}
ADDRESSES: Final = {"n1": 11, "n2": 12, "n3": 13, "f1": 21, "n4": 14, "n5": 15, "n6": 16, "r1": 31, "r2": 32, "r3": 33,
                    "l1": 41, "l2": 42, "l3": 43, "l4": 44, "l5": 45, "l6": 46,
                    "s1": 51, "s2": 52, "s3": 53, "w1": 61, "w2": 62, "w3": 63, "w4": 64,
                    "a1": 71, "a2": 72, "a3": 73, "p1": 81, "p2": 82, "p3": 83, "p4": 84}  # fmt: skip
"""The last octet of each machine's address. The first four match ``deploy/inventories/example-3``, and w1 to w3 match
``example-witness``."""
_SUBNET: Final = "192.0.2"
HUB_ADDRESS: Final = f"{_SUBNET}.1"
DOMAIN: Final = "site.test"
DATA: Final = "/var/lib/raftfs"
"""The mount point of each machine's data disk."""
_BOOT_S_MAX: Final = 120.0
_SHUTDOWN_S_MAX: Final = 60.0
_REBOOT_EXIT: Final = 133
_POLL_S: Final = 0.2
_CGROUPS: Final = Path("/sys/fs/cgroup")
_LOG_LINES: Final = 200


def check_host() -> None:
    """Raise CannotRun if this host lacks a requirement. The message says how to install it."""
    if os.geteuid() != 0:
        raise CannotRun("machines that boot need root")
    if not Path("/dev/fuse").exists():
        raise CannotRun("the machines mount the store, which takes /dev/fuse: modprobe fuse")
    if missing := sorted({package for program, package in PACKAGE_BY_PROGRAM.items() if shutil.which(program) is None}):
        raise CannotRun(f"programs are missing; on Debian: apt install {' '.join(missing)}")


def nspawn_command(name: str, root: Path, *options: str) -> list[str]:
    """Return the command that starts a container on ``root``. ``options``: nspawn options, then the command to run."""
    # A shell joins the container's cgroups before it executes nspawn, so that the container sees them as its own.
    moves = "".join(f"echo $$ > {group}/cgroup.procs && " for group in _create_cgroups(name))
    command = [
        "env",
        "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1",
        "systemd-nspawn",
        "--quiet",
        "--settings=no",
        f"--directory={root}",
        f"--machine={name}",
        "--register=no",
        "--keep-unit",
        "--console=pipe",
        "--resolv-conf=off",
        "--timezone=off",
        "--link-journal=no",
        *options,
    ]
    return ["sh", "-c", f'{moves}exec "$@"', "sh", *command]


def remove_leftovers() -> list[str]:
    """Remove the leftovers of runs that crashed, and return the names of those runs."""
    gone = clean_up(scope=TOOL)
    for run in gone:
        _remove_cgroups(run)
    return gone


class FleetMachine:
    """One machine of a fleet. It is powered off until ``boot`` is called. Its data disk is a directory of the host,
    unless ``disk_bytes`` is set before the first boot: then it is an ext4 file system of that size."""

    def __init__(self, name: str, fleet: Fleet) -> None:
        self.name, self.address = name, f"{_SUBNET}.{ADDRESSES[name]}"
        self._fleet = fleet
        self.folder = fleet.folder / name
        self.root = self.folder / "root"
        self.disk_bytes: int | None = None
        self._nspawn: subprocess.Popen[bytes] | None = None

    @property
    def is_on(self) -> bool:
        return self._nspawn is not None and self._nspawn.poll() is None

    @property
    def awaits_reboot(self) -> bool:
        """True if the machine has shut down to reboot. systemd-nspawn leaves the new start to its caller."""
        return self._nspawn is not None and self._nspawn.poll() == _REBOOT_EXIT

    def finish_reboot(self) -> None:
        self._reap_and_unmount()
        self.boot()

    def boot(self) -> None:
        """Power the machine on without waiting for it (see ``Fleet.wait_until_up``). The first boot provisions it."""
        if self.is_on:
            return
        parts = {part: self.folder / part for part in ("upper", "work", "root", "data")}
        is_new = not self.folder.exists()
        for part in parts.values():
            part.mkdir(parents=True, exist_ok=True)
        layers = f"lowerdir={self._fleet.rootfs},upperdir={parts['upper']},workdir={parts['work']}"
        run_program("mount", "-t", "overlay", "-o", layers, f"{TOOL.prefix}-disk", str(self.root))
        if is_new:
            self._provision()
        # The namespace outlives the machine, but the machine's firewall rules must not.
        run_program(*self._fleet.network.netns_exec_prefix(self.name), "nft", "flush", "ruleset")
        self._fleet.network.set_interface_state(self.name, on=True)
        self._nspawn = self._start()

    def cut_power(self) -> None:
        """Simulate a power failure, which also disconnects the network."""
        assert self._nspawn is not None
        self._fleet.network.set_interface_state(self.name, on=False)
        for pid in (*child_pids(self._nspawn.pid), self._nspawn.pid):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self._reap_and_unmount()

    def shut_down(self) -> None:
        """Shut down cleanly, or cut the power if that times out."""
        if self._nspawn is None:
            return
        self._nspawn.terminate()  # nspawn asks the system inside to power off
        try:
            self._nspawn.wait(_SHUTDOWN_S_MAX)
        except subprocess.TimeoutExpired:
            self.cut_power()
        else:
            self._reap_and_unmount()

    def run(self, command: str, *, check: bool = True, timeout_s: float = 120.0) -> subprocess.CompletedProcess[str]:
        """Run a shell command on the machine as root, over SSH. May raise subprocess.CalledProcessError."""
        remote = f"sudo -n sh -c {_quote(command)}"
        return subprocess.run(
            [*self._fleet.ssh(self.name), remote],
            capture_output=True,
            text=True,
            stdin=subprocess.DEVNULL,
            timeout=timeout_s,
            check=check,
        )

    def is_up(self) -> bool:
        """Return True if SSH login works and the system has finished booting."""
        try:
            state = self.run("systemctl is-system-running", check=False, timeout_s=10).stdout.strip()
        except subprocess.TimeoutExpired:
            return False
        return state in ("running", "degraded")

    def journal(self) -> str:
        """Return the last lines of the machine's journal, even if the machine is off."""
        folder = self.folder / "upper/var/log/journal"
        where = ("--directory", str(folder), "--no-pager", f"--lines={_LOG_LINES}")
        return run_program("journalctl", *where, check=False) if folder.exists() else ""

    def _start(self) -> subprocess.Popen[bytes]:
        fleet = self._fleet
        options = [
            "--boot",
            f"--hostname={self.name}",
            "--capability=CAP_NET_ADMIN",  # for the machine's own firewall
            f"--network-namespace-path=/run/netns/{fleet.network.namespace_name(self.name)}",
            f"--bind={self.folder / 'data'}:{DATA}",
            "--bind=/dev/fuse",
        ]
        with (self.folder / "console.log").open("ab") as log:
            return subprocess.Popen(
                nspawn_command(f"{TOOL.prefix}-{fleet.run}-{self.name}", self.root, *options),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def _reap_and_unmount(self) -> None:
        assert self._nspawn is not None
        self._nspawn.wait(_SHUTDOWN_S_MAX)
        self._nspawn = None
        run_program("umount", "--lazy", str(self.root))

    def _provision(self) -> None:
        """Write what an installer would: host names, host keys and the administrator's key. Add Ansible's Python, and
        the data disk."""
        etc, home = self.root / "etc", self.root / "home" / ADMINISTRATOR / ".ssh"
        (etc / "hostname").write_text(f"{self.name}\n")
        # Debian's installer maps the machine's own name to loopback. The other lines stand in for DNS.
        addresses = {name: machine.address for name, machine in self._fleet.machines.items()} | {self.name: "127.0.1.1"}
        lines = [f"{address} {name}.{DOMAIN} {name}\n" for name, address in addresses.items()]
        (etc / "hosts").write_text("".join(["127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n", *lines]))
        (etc / "machine-id").write_text(f"{uuid.uuid4().hex}\n")
        shutil.copy(self._fleet.host_key(self.name), etc / "ssh/ssh_host_ed25519_key")
        shutil.copy(f"{self._fleet.host_key(self.name)}.pub", etc / "ssh/ssh_host_ed25519_key.pub")
        home.mkdir(mode=0o700)
        shutil.copy(f"{self._fleet.key}.pub", home / "authorized_keys")
        owner = (self.root / "home" / ADMINISTRATOR).stat()
        for path in (home, home / "authorized_keys"):
            os.chown(path, owner.st_uid, owner.st_gid)
        interpreter.install(self.root)
        if self.disk_bytes is not None:
            image = str(self.folder / "disk.img")
            run_program("mkfs.ext4", "-q", "-m", "0", "-b", "4096", image, f"{self.disk_bytes // 1024}k")
            run_program("mount", "-o", "loop", image, str(self.folder / "data"))


class Fleet:
    """A set of machines on one network, all initially off but with addresses assigned. ``close`` removes everything."""

    def __init__(self, names: Sequence[str]) -> None:
        check_host()
        self.rootfs = ensure_rootfs()
        self._claim = RunIdReservation(TOOL)
        self.run, self.folder = self._claim.run_id, self._claim.directory
        try:
            self.network = NamespaceNetwork(self.run, names, TOOL)
            self.network.up()
            self.key = self.folder / "administrator"
            _generate_key(self.key)
            for name in names:
                _generate_key(self.host_key(name))
            self.machines = {name: FleetMachine(name, self) for name in names}
            self._add_addresses()
            self._write_ssh_config()
        except BaseException:
            self.close()
            raise

    def host_key(self, name: str) -> Path:
        return self.folder / f"host-{name}"

    @property
    def ssh_config(self) -> Path:
        """The configuration file for ``ssh -F`` from the hub."""
        return self.folder / "ssh_config"

    @property
    def hub_prefix(self) -> list[str]:
        """The prefix that makes a command run in the hub's network namespace."""
        return self.network.netns_exec_prefix(HUB)

    def ssh(self, name: str) -> list[str]:
        return [*self.hub_prefix, "ssh", "-F", str(self.ssh_config), name]

    def boot(self, names: Iterable[str]) -> None:
        """Power machines on, and wait until they are up. May raise CannotRun."""
        names = list(names)
        for name in names:
            self.machines[name].boot()
        for name in names:
            self.wait_until_up(name)

    def wait_until_up(self, name: str) -> None:
        """Raise CannotRun if the machine does not come up."""
        machine, end = self.machines[name], time.monotonic() + _BOOT_S_MAX
        while not machine.is_up():
            if not machine.is_on or time.monotonic() > end:
                console = (machine.folder / "console.log").read_text(errors="replace")
                raise CannotRun(f"the machine {name} does not come up\n{console}\n{machine.journal()}")
            time.sleep(_POLL_S)

    def close(self) -> None:
        """Cut the power of all machines, and remove everything that was created. Idempotent."""
        for machine in getattr(self, "machines", {}).values():
            if machine.is_on:
                machine.cut_power()
        self._claim.release()
        clean_up(self.run, TOOL)
        _remove_cgroups(self.run)

    def _add_addresses(self) -> None:
        """Add addresses from the documentation range, which the example inventory uses, besides the network's own."""
        interfaces = [(HUB, "bridge0", HUB_ADDRESS)]
        interfaces += [(name, "eth0", machine.address) for name, machine in self.machines.items()]
        for host, device, address in interfaces:
            run_program(*self.network.netns_exec_prefix(host), "ip", "address", "add", f"{address}/24", "dev", device)

    def _write_ssh_config(self) -> None:
        known = self.folder / "known_hosts"
        keys = {name: Path(f"{self.host_key(name)}.pub").read_text().rsplit(maxsplit=1)[0] for name in self.machines}
        known.write_text("".join(f"{one.address} {keys[name]}\n" for name, one in self.machines.items()))
        common = (
            f"Host *\n  User {ADMINISTRATOR}\n  IdentityFile {self.key}\n  IdentitiesOnly yes\n"
            f"  UserKnownHostsFile {known}\n  GlobalKnownHostsFile /dev/null\n  StrictHostKeyChecking yes\n"
            "  BatchMode yes\n  ConnectTimeout 10\n  ServerAliveInterval 5\n  LogLevel ERROR\n"
        )
        hosts = [f"Host {name}\n  HostName {one.address}\n" for name, one in self.machines.items()]
        self.ssh_config.write_text("".join([*hosts, common]))


def _quote(text: str) -> str:
    return "'" + text.replace("'", "'\\''") + "'"


def _generate_key(path: Path) -> None:
    run_program("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", path.name, "-f", str(path))


def child_pids(pid: int) -> list[int]:
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            if int(stat.read_text().rpartition(")")[2].split()[1]) == pid:
                found.append(int(stat.parent.name))
    return found


def _cgroup_hierarchies() -> list[Path]:
    """Return the hierarchies in which systemd needs a group: cgroup v2, and systemd's named hierarchy of cgroup v1."""
    lines = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    return [
        Path(where)
        for _, where, kind, options, *_ in lines
        if Path(where).is_relative_to(_CGROUPS)
        and (kind == "cgroup2" or (kind == "cgroup" and "name=systemd" in options.split(",")))
    ]


def _create_cgroups(name: str) -> list[Path]:
    groups = [hierarchy / name for hierarchy in _cgroup_hierarchies()]
    for group in groups:
        group.mkdir(exist_ok=True)
    return groups


def _remove_cgroups(run: str) -> None:
    """Remove a run's cgroups, leaves first. Groups that still contain a process remain."""
    for hierarchy in _cgroup_hierarchies():
        for top in hierarchy.glob(f"{TOOL.prefix}-{run}-*"):
            for folder, _, _ in os.walk(top, topdown=False):
                with suppress(OSError):
                    Path(folder).rmdir()
