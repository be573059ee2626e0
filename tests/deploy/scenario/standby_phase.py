"""A phase of the deploy test: a source and a standby cluster on separate machines, so that one can be lost. Each has
one member. The standby has two replicators, one of them on a machine of its own."""

import asyncio
import re
from pathlib import Path
from typing import Final

from raftfs.errors import Forbidden, NotFound
from tests.deploy.harness.controller import PlaybookResult
from tests.deploy.harness.managed_cluster import APPLY_VARIABLES, ManagedCluster
from tests.deploy.scenario.backup_phases import expect_output
from tests.deploy.scenario.runner import CheckFailed, Scenario, log_progress

_FIRST, _SECOND, _REPLICATOR = _MACHINES = ("s1", "s2", "s3")
_TOP: Final = "/tëam's 100% $$"
"""The replicated directory. A shell and systemd would each interpret some characters of its name."""
_LARGE: Final = bytes(range(256)) * 30_000


async def failover_and_failback(trial: Scenario) -> None:
    """Install a standby, rehearse a switchover, lose the source and fail over, then fail back."""
    await asyncio.to_thread(trial.fleet.boot, _MACHINES)
    first = ManagedCluster(trial.fleet, trial.wheels, trial.folder / "site-a", "site-a", members=[_FIRST])
    second = ManagedCluster(
        trial.fleet,
        trial.wheels,
        trial.folder / "site-b",
        "site-b",
        members=[_SECOND],
        replicators=[_SECOND, _REPLICATOR],
    )
    await _install(trial, first, second)
    await _rehearse(trial, first, second)
    await _lose_the_source(first, second)
    await _fail_back(trial, first, second)
    for name in _MACHINES:  # no later phase uses these machines, and CPU is scarce
        await asyncio.to_thread(trial.fleet.machines[name].cut_power)


async def _install(trial: Scenario, first: ManagedCluster, second: ManagedCluster) -> None:
    await first.play("site.yml")
    await _write(first, "large", _LARGE)
    token = await _create_token(first, "second-site", "admin:/")
    second.variables |= {
        "raftfs_other_urls": first.cluster.endpoints,
        "raftfs_other_ca": str(first.trust.folder / "ca.crt"),
        "raftfs_other_token": str(token),
        "raftfs_follow_paths": [_TOP],
        "raftfs_follow_options": ["--rate=50M", "--with=tokens"],
        **APPLY_VARIABLES,
    }
    reader = {"raftfs_other_token": str(await _create_token(first, "reader", "reader:/"))}
    weak, twin, bare = await asyncio.gather(
        second.play("site.yml", variables=reader, must_fail=True),
        second.play("site.yml", variables={"raftfs_cluster_id": first.cluster_id}, must_fail=True),
        second.play("site.yml", "--check"),
    )
    _expect_unchanged(weak, "raftfs_other_token needs admin:/")
    _expect_unchanged(twin, "Each site needs a unique raftfs_cluster_id")
    if "raftfs-replicator.service" not in bare.output:
        raise CheckFailed("--check on bare machines does not say that a replicator would be installed")
    installed = await second.play("site.yml")
    await _expect_replication(trial, first, second, "installed")
    await _expect_file(second, "large", _LARGE)
    again, dry_run = await asyncio.gather(second.play("site.yml"), second.play("site.yml", "--check"))
    expect_output(installed, "raftfs_apply_file is skipped")
    _expect_unchanged(again, "raftfs_apply_file is skipped")
    _expect_unchanged(dry_run)
    if (secret := token.read_text().strip()) in installed.output + bare.output + weak.output:
        raise CheckFailed("a playbook has shown the token of the other site")
    if secret in await second.run(_REPLICATOR, "systemctl cat raftfs-replicator; journalctl --no-pager; ps -efww"):
        raise CheckFailed("the token of the other site is in a unit, a log or a command line")
    await second.run(_REPLICATOR, "systemd-analyze security --threshold=20 raftfs-replicator")


async def _rehearse(trial: Scenario, first: ManagedCluster, second: ManagedCluster) -> None:
    rehearsed = await second.play("rehearse_change.yml")
    expect_output(rehearsed, "site-b is the standby of site-a")
    if (found := re.search(r"site-a rejected writes for at most [0-9.]+ s", rehearsed.output)) is None:
        raise CheckFailed(f"the rehearsal does not say how long writes were refused:\n{rehearsed.output[-2000:]}")
    log_progress(f"in the rehearsal, {found[0]}")
    await _expect_replication(trial, first, second, "rehearsed")


async def _lose_the_source(first: ManagedCluster, second: ManagedCluster) -> None:
    """Fail over while the source has a file that no replicator has seen."""
    promote = {"raftfs_promote": second.cluster_id}
    _expect_unchanged(
        await second.play("promote.yml", variables=promote, must_fail=True), "The other site is still available"
    )
    await _control_replicators(second, "stop")
    await _write(first, "last", b"only at the source")
    await asyncio.to_thread(first.machine(_FIRST).cut_power)
    await _control_replicators(second, "start")
    expect_output(await second.play("promote.yml", variables=promote), "site-b now accepts writes")
    await _write(second, "meanwhile", b"only at the target")
    await _expect_file(second, "large", _LARGE)
    await _expect_file(second, "last", None)


async def _fail_back(trial: Scenario, first: ManagedCluster, second: ManagedCluster) -> None:
    await asyncio.to_thread(trial.fleet.boot, [_FIRST])
    await first.wait_healthy()
    expect_output(await second.play("doctor.yml", must_fail=True), "run change_sites.yml -e raftfs_change_to=site-b")
    failback = {"raftfs_change_to": second.cluster_id, "raftfs_failback_auto_merge": False}
    preview = await second.play("change_sites.yml", "--check", variables=failback)
    expect_output(preview, f"would NOT merge the file {_TOP}/last")
    expect_output(await second.play("change_sites.yml", variables=failback), "NOT merged: 1 unreplicated change")
    await _expect_replication(trial, second, first, "returned")
    await _expect_file(second, "last", None)
    await second.play("change_sites.yml", variables=failback | {"raftfs_failback_merge": [f"{_TOP}/last"]})
    await second.play("change_sites.yml", "--limit", _REPLICATOR, variables={"raftfs_change_to": first.cluster_id})
    await _expect_replication(trial, first, second, "changed")
    for site in (first, second):
        await _expect_file(site, "last", b"only at the source")
        await _expect_file(site, "meanwhile", b"only at the target")


async def _create_token(site: ManagedCluster, name: str, grant: str) -> Path:
    file = site.trust.folder / f"{name}.token"
    async with site.connect() as client:
        file.write_text(await client.admin.tokens.create(name, [grant]))
    return file


async def _control_replicators(site: ManagedCluster, action: str) -> None:
    await asyncio.gather(*(site.run(name, f"systemctl {action} raftfs-replicator") for name in site.replicators))


async def _write(site: ManagedCluster, name: str, data: bytes) -> None:
    async with site.connect() as client:
        await client.write(f"{_TOP}/{name}", data, parents=True)


async def _read(site: ManagedCluster, name: str) -> bytes | None:
    async with site.connect() as client:
        try:
            return await client.read(f"{_TOP}/{name}")
        except NotFound:
            return None


async def _expect_file(site: ManagedCluster, name: str, data: bytes | None) -> None:
    if (found := await _read(site, name)) != data:
        raise CheckFailed(f"{name} at {site.cluster_id} is {found!r:.50}, not {data!r:.50}")


async def _expect_replication(trial: Scenario, source: ManagedCluster, target: ManagedCluster, name: str) -> None:
    """Check that the services alone replicate a new file ``name``, and that the standby rejects a write to it."""

    async def has_arrived() -> bool:
        return await _read(target, name) == b"new"

    await _write(source, name, b"new")
    await trial.wait_until(f"{name} has come from {source.cluster_id} to {target.cluster_id}", has_arrived)
    try:
        await _write(target, name, b"other")
    except Forbidden:
        return
    raise CheckFailed(f"the target {target.cluster_id} has taken a write")


def _expect_unchanged(recap: PlaybookResult, text: str = "") -> None:
    """Raise ``CheckFailed`` if a playbook changed something, or its output lacks ``text``."""
    expect_output(recap, text)
    if recap.changed_hosts:
        raise CheckFailed(f"a playbook has changed something: {recap.changed_hosts}\n{recap.output[-2000:]}")
