"""A phase of the deploy test: a separate cluster whose members cannot listen on the addresses that they advertise."""

import asyncio
from typing import Final

from tests.deploy.harness.fleet import DOMAIN
from tests.deploy.harness.managed_cluster import ManagedCluster
from tests.deploy.scenario.runner import CheckFailed, Scenario

_NAMED: Final = ("a1", "a2")
_TRANSLATED: Final = "a3"
_PUBLIC_ADDRESS: Final = "198.51.100.73"
_NAT: Final = """nft --file - <<END
table ip gateway {{
    chain inbound {{ type nat hook prerouting priority -100; ip daddr {public} dnat to {private}; }}
    chain outbound {{ type nat hook postrouting priority 100; oif eth0 tcp sport != 22 snat to {public}; }}
}}
END"""


async def advertised_addresses(trial: Scenario) -> None:
    """Two members have names that they resolve to 127.0.1.1. The third is behind NAT, and cannot reach its own public
    address. It also has a frontend, gateways and a mount."""
    members = [*_NAMED, _TRANSLATED]
    await asyncio.to_thread(trial.fleet.boot, members)
    site = ManagedCluster(trial.fleet, trial.wheels, trial.folder / "addresses", "addresses", members=members)
    site.frontends.append(_TRANSLATED)
    private = site.machine(_TRANSLATED).address
    await site.run(_TRANSLATED, _NAT.format(public=_PUBLIC_ADDRESS, private=private))
    for name in _NAMED:
        await site.run(name, f"ip route add {_PUBLIC_ADDRESS} via {private}")
    addresses = {name: f"{name}.{DOMAIN}" for name in _NAMED} | {_TRANSLATED: _PUBLIC_ADDRESS}
    await site.play("site.yml", hosts={name: {"raftfs_address": address} for name, address in addresses.items()})

    await site.run(_TRANSLATED, "echo reached > /mnt/raftfs/file")
    read = "cd /etc/raftfs/tls && raftfs cat /file --no-direct --ca ca.crt --cert node.crt --key node.key --endpoint"
    for client, server in zip(members, [*members[1:], members[0]], strict=True):
        if await site.run(client, f"{read} https://{addresses[server]}:7401") != "reached\n":
            raise CheckFailed(f"{client} reads something else from {server}")
    for port in (7400, 7410, 7420):
        await site.run(_NAMED[0], f"bash -c ': < /dev/tcp/{_PUBLIC_ADDRESS}/{port}'")
    for name in members:  # no later phase uses these machines, and CPU is scarce
        await asyncio.to_thread(site.machine(name).cut_power)
