"""Phases of the deploy test: maintenance with a dead machine, a wrong setting, and reboots."""

import asyncio
from typing import Final

from tests.deploy.scenario import checks
from tests.deploy.scenario.backup_phases import expect_output
from tests.deploy.scenario.interfaces import use_all_interfaces
from tests.deploy.scenario.runner import CheckFailed, Scenario

_FOREIGN_ADDRESS: Final = "192.0.2.250:7401"


async def dead_machine(trial: Scenario) -> None:
    """While the first host is dead, the others get new certificates and settings, but no second member stops."""
    site = trial.site
    dead = site.members[0]
    await asyncio.to_thread(site.machine(dead).cut_power)
    await trial.wait_for_writes()
    before = await checks.invocations(site)
    limit = ("--limit", f"!{dead}")
    unlimited, reboot = await asyncio.gather(
        site.play("site.yml", must_fail=True), site.play("reboot.yml", *limit, must_fail=True)
    )
    checks.expect_rejected(unlimited, "a run for all hosts", "To maintain the other hosts, add --limit")
    checks.expect_rejected(reboot, "a reboot", "would lose its quorum")

    old = (site.trust.folder / "frontend-f1.crt").read_text()
    await site.play("rotate_certs.yml", *limit)
    if (site.trust.folder / "frontend-f1.crt").read_text() == old:
        raise CheckFailed("the certificates were not renewed")
    await checks.expect_current_certificates(site)
    await checks.expect_restarted(site, before, set())

    site.variables["raftfs_frontend_trusted_proxies"] = ["192.0.2.200"]
    site.variables["raftfs_trusted_proxies"] = ["192.0.2.200"]
    expect_output(await site.play("site.yml", *limit, must_fail=True), "was not restarted, because the cluster")
    await checks.expect_restarted(site, before, {"frontend on f1"})
    await trial.wait_for_writes()

    await asyncio.to_thread(trial.fleet.boot, [site.machine_names[dead]])
    before = await checks.invocations(site)
    await site.play("site.yml")
    await checks.expect_restarted(site, before, {f"node on {name}" for name in site.members})


async def wrong_setting(trial: Scenario) -> None:
    """A setting with which no node starts is rolled back on all members. One member's firewall is turned off and on."""
    site = trial.site
    only_nodes = ("--limit", "raftfs_nodes")
    wrong = {"raftfs_node_settings": {"client_listen": _FOREIGN_ADDRESS}}
    expect_output(await site.play("site.yml", *only_nodes, variables=wrong, must_fail=True), "was rolled back")
    for name in site.members:
        await site.run(name, f"! grep {_FOREIGN_ADDRESS} /etc/raftfs/node.toml")
    await site.wait_healthy()
    await site.play("site.yml", "--limit", "n2", variables={"raftfs_firewall": False})
    await site.run("n2", "! nft list table inet raftfs && ! systemctl is-enabled raftfs-firewall")
    await site.play("site.yml", "--limit", "n2")
    await site.run("n2", "nft list table inet raftfs")


async def rolling_reboot(trial: Scenario) -> None:
    """Every machine reboots once, and only while all other members run."""
    site = trial.site
    hosts = [*site.members, *site.frontends]
    rebooted = []
    playing = asyncio.create_task(site.play("reboot.yml"))
    try:
        while not playing.done():
            for name in hosts:
                if site.machine(name).awaits_reboot:
                    for other in set(site.members) - {name}:
                        await site.run(other, "systemctl is-active raftfs-node")
                    await asyncio.to_thread(site.machine(name).finish_reboot)
                    rebooted.append(name)
            await asyncio.sleep(0.2)
        await playing
    finally:
        playing.cancel()
    if sorted(rebooted) != sorted(hosts):
        raise CheckFailed(f"the machines that rebooted are {rebooted}")
    await use_all_interfaces(trial, "rebooted")
