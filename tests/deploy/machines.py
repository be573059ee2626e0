"""Machines to try playbooks on by hand: ``python -m tests.deploy.machines up --detach``, then ``inventory``, ``ssh``,
``cut``, ``boot``, ``run`` and at the end ``down``. Needs root; everything is removed again."""

import argparse
import json
import os
import signal
import socket
import socketserver
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from raftfs.errors import NotFound, RaftfsError
from tests.deploy.harness import interpreter
from tests.deploy.harness.base_system import ADMINISTRATOR
from tests.deploy.harness.fleet import ADDRESSES, TOOL, Fleet, remove_leftovers
from tests.fault_injection.nemesis.machine import is_run_alive

NODES: Final = ("n1", "n2", "n3")
FRONTENDS: Final = ("f1",)
ALL: Final = tuple(ADDRESSES)
_DEFAULT: Final = " ".join([*NODES, *FRONTENDS])
_UP_S_MAX: Final = 1200.0
_CANNOT_RUN: Final = 2

Groups = Mapping[str, Mapping[str, Mapping[str, Any]]]
"""The groups of an inventory, with their hosts and each host's variables."""


def main(arguments: Sequence[str] | None = None) -> int:
    args = _parser().parse_args(arguments)
    try:
        return int(args.do(args) or 0)
    except RaftfsError as error:
        print(f"machines: {error}", file=sys.stderr)
        return _CANNOT_RUN


def render_inventory(groups: Groups, ssh_config: Path, variables: Mapping[str, Any]) -> str:
    """Return an Ansible inventory in JSON, which is valid YAML. ``variables`` apply to all hosts."""
    common = {
        "ansible_user": ADMINISTRATOR,
        "ansible_become": True,
        "ansible_ssh_common_args": f"-F {ssh_config}",
        # Persistent SSH connections ignore network namespaces: another run's would lead to that run's machines.
        "ansible_control_path_dir": str(ssh_config.parent / "kept"),
        "ansible_python_interpreter": interpreter.PROGRAM,
    }
    children = {group: {"hosts": hosts} for group, hosts in groups.items()}
    return json.dumps({"all": {"vars": common | dict(variables), "children": children}}, indent=2) + "\n"


class _RunInfo(msgspec.Struct):
    """The details of an active run that later commands need. The prefix ``inside`` runs a command in the hub."""

    folder: str
    pid: int
    addresses: dict[str, str]
    ssh_config: str
    inside: list[str]

    @property
    def name(self) -> str:
        return Path(self.folder).name


class _ControlServer(socketserver.UnixStreamServer):
    """Accepts the requests of later commands: ``boot NAME`` and ``cut NAME``."""

    fleet: Fleet


class _ControlHandler(socketserver.StreamRequestHandler):
    server: _ControlServer

    def handle(self) -> None:
        word, name = self.rfile.readline().decode().split()
        try:
            if word == "boot":
                self.server.fleet.boot([name])
            else:
                self.server.fleet.machines[name].cut_power()
            self.wfile.write(b"done\n")
        except (RaftfsError, AssertionError, KeyError) as error:
            self.wfile.write(f"failed: {error!r}\n".encode())


def _up(args: argparse.Namespace) -> int:
    if args.detach:
        return _detach(args)
    remove_leftovers()
    signal.signal(signal.SIGTERM, _raise_interrupt)
    fleet = Fleet(ALL)
    with suppress(KeyboardInterrupt):
        try:
            _boot_and_serve(fleet, args.names)
        finally:
            fleet.close()
    return 0


def _boot_and_serve(fleet: Fleet, names: Sequence[str]) -> None:
    """Boot machines, and serve control requests until interrupted."""
    fleet.boot(names)
    with _ControlServer(str(fleet.folder / "orders"), _ControlHandler) as orders:
        orders.fleet = fleet
        addresses = {name: machine.address for name, machine in fleet.machines.items()}
        run = _RunInfo(str(fleet.folder), os.getpid(), addresses, str(fleet.ssh_config), fleet.hub_prefix)
        (fleet.folder / "run.json").write_bytes(msgspec.json.encode(run))
        print(f"machines: run {fleet.run} is up: {', '.join(names)}", flush=True)
        orders.serve_forever()


def _detach(args: argparse.Namespace) -> int:
    TOOL.root.mkdir(parents=True, exist_ok=True)
    log = TOOL.root.parent / f"up-{os.getpid()}.log"
    with log.open("wb") as out:
        command = [sys.executable, "-m", "tests.deploy.machines", "up", *args.names]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=out, start_new_session=True)
    end = time.monotonic() + _UP_S_MAX
    while time.monotonic() < end and process.poll() is None:
        if "is up" in log.read_text():
            print(log.read_text(), end="")
            return 0
        time.sleep(0.2)
    print(log.read_text(), end="", file=sys.stderr)
    return 1


def _down(args: argparse.Namespace) -> None:
    for run in _active_runs(args.run):
        os.kill(run.pid, signal.SIGTERM)
        while Path(run.folder).exists():
            time.sleep(0.1)
        print(f"machines: run {run.name} is gone")


def _print_inventory(args: argparse.Namespace) -> None:
    run = _single_run(args.run)
    groups = {
        f"raftfs_{group}": {name: {"ansible_host": run.addresses[name]} for name in names}
        for group, names in (("nodes", args.nodes), ("frontends", args.frontends), ("backups", args.backups))
    }
    print(render_inventory(groups, Path(run.ssh_config), {}), end="")


def _ssh(args: argparse.Namespace) -> int:
    run = _single_run(args.run)
    return subprocess.call([*run.inside, "ssh", "-F", run.ssh_config, args.name, *args.command])


def _run_in_hub(args: argparse.Namespace) -> int:
    return subprocess.call([*_single_run(args.run).inside, *args.command])


def _send_control_request(args: argparse.Namespace) -> int:
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(Path(_single_run(args.run).folder) / "orders"))
        client.sendall(f"{args.word} {args.name}\n".encode())
        reply = client.makefile().readline()
    print(reply, end="")
    return 0 if reply == "done\n" else 1


def _clean_up(args: argparse.Namespace) -> None:
    print("cleaned up:", ", ".join(remove_leftovers()) or "nothing was left over")


def _active_runs(name: str | None) -> list[_RunInfo]:
    """Return the active run called ``name``, or all active runs if ``name`` is None."""
    paths = [path for path in sorted(TOOL.root.glob("*/run.json")) if is_run_alive(path.parent.name, TOOL)]
    return [msgspec.json.decode(path.read_bytes(), type=_RunInfo) for path in paths if name in (None, path.parent.name)]


def _single_run(name: str | None) -> _RunInfo:
    found = _active_runs(name)
    if len(found) != 1:
        raise NotFound(f"{len(found)} runs are up: {', '.join(run.name for run in found)}; --run says which")
    return found[0]


def _raise_interrupt(number: int, frame: object) -> None:
    raise KeyboardInterrupt


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.deploy.machines", description=__doc__)
    parser.add_argument("--run", help="which run, if several are up")
    commands = parser.add_subparsers(required=True)

    def command(name: str, do: Callable[[argparse.Namespace], int | None], text: str) -> argparse.ArgumentParser:
        found = commands.add_parser(name, help=text)
        found.set_defaults(do=do, word=name)
        return found

    up = command("up", _up, "boot machines, and keep them until Ctrl-C")
    up.add_argument("names", nargs="*", default=[*NODES, *FRONTENDS], help=f"of {' '.join(ALL)}; default {_DEFAULT}")
    up.add_argument("--detach", action="store_true", help="keep them in the background, until `down`")
    command("down", _down, "remove the machines")
    command("cleanup", _clean_up, "remove what a run that was killed has left behind")
    for name, text in (("boot", "switch a machine on, and wait until it is up"), ("cut", "cut a machine's power")):
        command(name, _send_control_request, text).add_argument("name", choices=ALL)
    found = command("inventory", _print_inventory, "print an Ansible inventory")
    found.add_argument("--nodes", nargs="+", default=NODES, choices=ALL, metavar="NAME")
    found.add_argument("--frontends", nargs="*", default=FRONTENDS, choices=ALL, metavar="NAME")
    found.add_argument("--backups", nargs="*", default=[], choices=ALL, metavar="NAME")
    found = command("ssh", _ssh, "log in, or run a command, as the administrator (who may use sudo)")
    found.add_argument("name", choices=ALL)
    found.add_argument("command", nargs=argparse.REMAINDER)
    found = command(
        "do", _run_in_hub, "run a command of this machine in the machines' network, e.g. ansible-playbook or curl"
    )
    found.add_argument("command", nargs=argparse.REMAINDER)
    return parser


if __name__ == "__main__":
    sys.exit(main())
