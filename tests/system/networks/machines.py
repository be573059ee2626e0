"""Configures and inspects the network stacks of a ``Site``."""

import json
import subprocess
from typing import Any

from raftfs.testing.processes import raftfs_command
from tests.fault_injection.nemesis.machine import run_program
from tests.fault_injection.nemesis.network import HUB
from tests.system.downloads.site import NODES, Site


def run_on(site: Site, machine: str, *command: str, text: str | None = None) -> str:
    assert site.network is not None
    return run_program(*site.network.netns_exec_prefix(machine), *command, text=text)


def use_cubic(site: Site, *, is_locked: bool = False) -> None:
    """Make CUBIC the default of all routes. ``is_locked``: the kernel rejects any other algorithm."""
    choice = ["congctl", "lock", "cubic"] if is_locked else ["congctl", "cubic"]
    for machine in NODES:
        for route in run_on(site, machine, "ip", "-4", "route", "show").splitlines():
            run_on(site, machine, "ip", "route", "change", *route.split(), *choice)


def drop_incoming(site: Site, machine: str, condition: str) -> None:
    """Silently drop the packets from other servers that match an nftables expression."""
    assert site.network is not None
    rule = f"add rule inet nemesis input iif != lo ip saddr != {site.network.addresses[HUB]} {condition} drop\n"
    run_on(site, machine, "nft", "-f", "-", text=rule)


def list_connections(site: Site, machine: str) -> list[str]:
    """Return a line of ``ss`` for each established connection, with its timer and congestion control."""
    options = ("--tcp", "--numeric", "--options", "--info", "--oneline", "--no-header")
    return run_on(site, machine, "ss", *options, "state", "established").splitlines()


def doctor(site: Site, *endpoints: str) -> dict[str, Any]:
    """Run ``raftfs doctor`` with the named nodes as its endpoints."""
    urls = ",".join(site.url("node", node) for node in endpoints or NODES)
    options = [f"--endpoint={urls}", f"--ca={site.credentials.ca}", f"--token=@{site.credentials.token_file}"]
    done = subprocess.run([*raftfs_command(), "doctor", "--json", *options], capture_output=True, timeout=180)
    report: dict[str, Any] = json.loads(done.stdout)
    assert (done.returncode == 0) == report["ok"]
    return report


def network_findings(report: dict[str, Any]) -> list[dict[str, str]]:
    """Omit the findings about the test machine's own disk."""
    return [finding for finding in report["findings"] if finding["about"] not in ("disk", "fsync")]
