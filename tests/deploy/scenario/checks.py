"""Checks that several phases of the deploy test share."""

import asyncio
import ssl
from collections.abc import Iterator, Mapping, Set
from contextlib import contextmanager

from tests.deploy.harness.controller import PlaybookResult
from tests.deploy.harness.managed_cluster import CLIENT_PORT, FRONTEND_PORT, CheckFailed, ManagedCluster
from tests.deploy.scenario.runner import Scenario

_PORTS = {"frontend": FRONTEND_PORT, "s3": 7410, "webdav": 7420}


def expect_rejected(recap: PlaybookResult, what: str, reason: str) -> None:
    """Raise ``CheckFailed`` unless the run was rejected for this reason before it changed anything."""
    if reason not in " ".join(recap.output.split()):  # Ansible wraps long messages
        raise CheckFailed(f"{what} was refused, but not because of {reason!r}:\n{recap.output[-2000:]}")
    if recap.changed_hosts:
        raise CheckFailed(f"{what} was refused after something was changed: {recap.changed_hosts}")


async def invocations(site: ManagedCluster) -> dict[str, str]:
    """Return systemd's ID of the latest start of each service on the running machines, by "SERVICE on HOST"."""
    services = {host: ["node"] for host in site.members} | {host: [*_PORTS, "mount"] for host in site.frontends}
    found = {}
    for host, names in services.items():
        if site.machine(host).is_on:
            units = " ".join(f"raftfs-{name}" for name in names)
            shown = await site.run(host, f"systemctl show --property=InvocationID {units}")
            found |= {f"{name} on {host}": one for name, one in zip(names, shown.split(), strict=True)}
    return found


async def expect_restarted(site: ManagedCluster, before: Mapping[str, str], expected: Set[str]) -> None:
    """Exactly these services have restarted since ``invocations`` returned ``before``."""
    now = await invocations(site)
    restarted = {name for name in before if now[name] != before[name]}
    if restarted != expected:
        raise CheckFailed(f"{sorted(restarted)} were restarted, instead of {sorted(expected)}")


async def node_python(site: ManagedCluster, host: str) -> str:
    """Return the directory in which the interpreter of a running node is installed, such as /usr."""
    program = await site.run(host, "readlink /proc/$(systemctl show --property=MainPID --value raftfs-node)/exe")
    return program.rpartition("/bin/")[0]


async def expect_current_certificates(site: ManagedCluster) -> None:
    """Each running server presents the certificate that the controller has for it."""
    servers = [(host, host, CLIENT_PORT) for host in site.members if site.machine(host).is_on]
    servers += [(f"{name}-{host}", host, port) for host in site.frontends for name, port in _PORTS.items()]
    for name, host, port in servers:
        served = await asyncio.to_thread(ssl.get_server_certificate, (site.machine(host).address, port), timeout=30)
        if served != (site.trust.folder / f"{name}.crt").read_text():
            raise CheckFailed(f"{name} does not serve its current certificate")


@contextmanager
def following_ca_changes(trial: Scenario) -> Iterator[None]:
    """Keep the clients' trusted CAs in step with the administrator's."""

    async def refresh() -> None:
        while True:
            if trial.site.trust.refresh():
                trial.workload.reconnect()
            await asyncio.sleep(0.2)

    refreshing = asyncio.create_task(refresh())
    try:
        yield
    finally:
        refreshing.cancel()
