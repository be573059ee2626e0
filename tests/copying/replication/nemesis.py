"""``python -m tests.copying.replication.nemesis``: injects faults into two three-node clusters and the network
between them.

The standby is promoted while it is partitioned from the source and clients keep writing. The old source then fails
back, and the same happens in the other direction. It needs root (docs/design/replication.md).
"""

import argparse
import asyncio
import itertools
import json
import random
import secrets
import shutil
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from raftfs import errors, limits
from raftfs.client import AsyncClient, Slice
from raftfs.copying.replication import read_status
from raftfs.copying.replication.retry_loop import REPLICATOR_LEASE_S
from raftfs.testing.processes import raftfs_command, raftfs_environment, spawn
from tests.copying.replication.standby_checker import EXPECTED_ERRORS, StandbyChecker, add_random_operation, read_tree
from tests.fault_injection.nemesis.faults import Nemesis
from tests.fault_injection.nemesis.machine import RunIdReservation, TmpfsDisk, check_prerequisites, clean_up
from tests.fault_injection.nemesis.network import HUB, NamespaceNetwork
from tests.fault_injection.nemesis.observer import ClusterObserver
from tests.fault_injection.nemesis.schedule import generate_schedule
from tests.fault_injection.nemesis.servers import FRONTENDS, NODE_OPTIONS, ServerProcesses

NODES = ("n1", "n2", "n3")
REPLICATORS = ("r1", "r2")
SITE_FAULTS = (
    *("kill", "kill-all", "freeze", "freeze-majority", "split", "cut-off-leader", "one-way", "break-connections"),
    *("loss", "full-disks", "kill-frontend", "transfer"),
)
REPLICATION_FAULTS = ("cut source", "cut target", "cut answers", "loss", "reset", "kill", "freeze")
TRANSIENT_ERRORS = (
    errors.Unavailable,
    errors.UnknownOutcome,
    errors.DeadlineExceeded,
    errors.StorageFull,
    errors.BadAnswer,
)
RECOVERY_S_MAX = 240
BUCKET = "/bucket"


class SiteNetwork:
    """The part of the network that belongs to one site, addressed by the host names that the nemesis uses."""

    def __init__(self, network: NamespaceNetwork, site: str) -> None:
        self._network = network
        self._names = {HUB: HUB} | {name: site + name for name in (*NODES, *FRONTENDS)}
        self.addresses = {name: network.addresses[host] for name, host in self._names.items()}

    def netns_exec_prefix(self, name):
        return self._network.netns_exec_prefix(self._names[name])

    def add_drop_rules(self, drops):
        self._network.add_drop_rules([(self._names[one], self._names[other]) for one, other in drops])

    def remove_drop_rules(self, drops):
        self._network.remove_drop_rules([(self._names[one], self._names[other]) for one, other in drops])

    def add_packet_loss(self, name, percent):
        self._network.add_packet_loss(self._names[name], percent)

    def break_connections(self, name):
        return self._network.break_connections(self._names[name])


class Site:
    """A cluster with its nemesis and a client. ``acknowledged`` has the write-once files that must never be lost."""

    def __init__(self, name: str, servers: ServerProcesses) -> None:
        self.name, self.servers, self.watch = name, servers, ClusterObserver(servers)
        self.nemesis = Nemesis(servers, servers.network, self.watch)
        self.hosts = [name + host for host in servers.names]
        self.urls = ",".join(servers.urls[host] for host in FRONTENDS)
        self.client = AsyncClient(self.urls.split(","))
        self.acknowledged: dict[str, bytes] = {}
        self._numbers = itertools.count()

    async def heal(self) -> None:
        await asyncio.to_thread(self.servers.heal)
        for host in self.servers.names:
            assert await self.watch.wait_until_ready(host, RECOVERY_S_MAX), self.servers.log_tail(host)

    async def inject_faults(self, seed: int, seconds: float) -> None:
        async def later(fault) -> None:
            await asyncio.sleep(fault.at_s)
            await self.nemesis.inject(fault)

        async with asyncio.TaskGroup() as tasks:
            for fault in generate_schedule(seed, NODES, seconds, SITE_FAULTS)[
                ::2
            ]:  # or both sites would rarely be up at once
                tasks.create_task(later(fault))
            tasks.create_task(asyncio.sleep(seconds))

    async def write_once(self) -> None:
        number = next(self._numbers)
        path = f"{BUCKET if number % 2 else '/once'}/{self.name}{number}"
        with suppress(*TRANSIENT_ERRORS):
            await self.client.write(path, path.encode(), parents=True)
            self.acknowledged[path] = path.encode()

    async def run_workload(self, rng: random.Random) -> None:
        while True:
            with suppress(*EXPECTED_ERRORS, *TRANSIENT_ERRORS):
                await self._random_change(rng, rng.random())
            await asyncio.sleep(rng.uniform(0, 0.1))

    async def _random_change(self, rng: random.Random, kind: float) -> None:
        client = self.client
        if kind < 0.2:
            await self.write_once()
        elif kind < 0.21:
            await client.compose("/large", [Slice("/large", 0, limits.CHUNK_BYTES), rng.randbytes(1_500_000)])
        elif kind < 0.225:  # too large for one transaction on the standby
            await client.trash.restore("/many", f"/{rng.choice('cd')}", replace=True)
        else:
            async with client.transaction() as txn:
                for _ in range(rng.choice([1, 1, 1, 2, 4])):
                    add_random_operation(txn, rng)


class TwoSiteRun:
    """One nemesis run. ``program`` is the command that replicators run as ``raftfs``."""

    def __init__(self, network: NamespaceNetwork, directory: Path, rng: random.Random, program: Sequence[str]) -> None:
        self._network, self._directory, self._rng, self._program = network, directory, rng, program
        self._replicators = {}
        self._unreplicated_objects: dict[str, set[str]] = {}  # by the site that acknowledged them
        self.counts = Counter()

    async def fail_over_and_back(self, a: Site, b: Site, seconds: float) -> None:
        for site in (a, b):
            await site.heal()
            await site.client.admin.cluster.set_settings({"history_versions": limits.HISTORY_VERSIONS_MAX})
        await a.client.buckets.create(BUCKET[1:])
        await a.client.write("/large", self._rng.randbytes(limits.CHUNK_BYTES + 9))
        for first in (0, 600):
            async with a.client.transaction() as txn:
                for number in range(first, first + 600):
                    txn.write(f"/many/{number}", b"%d" % number, parents=True)
        await a.client.copy("/many", "/c")
        await a.client.remove("/many", recursive=True)
        await self._replicate_and_fail_over(a, b, seconds, "run")
        await b.client.copy("/c", "/many")
        await b.client.remove("/many", recursive=True)
        await self._replicate_and_fail_over(b, a, seconds, "failback")
        await self._run("replicate", "failback", "--from", a.urls, "--to", b.urls, "--once")
        objects = await read_tree(a.client, [BUCKET])
        for unreplicated in self._unreplicated_objects.values():
            assert unreplicated.isdisjoint(objects), "a failback has changed a bucket"
        await self._run("replicate", "failback", "--from", a.urls, "--to", b.urls, "--merge", BUCKET, "--once")
        found = await read_tree(a.client)
        assert found == await read_tree(b.client), "the sites differ in the end"
        for snapshot in await a.client.snapshots.list():  # what the first failback has preserved was never merged
            if snapshot.name.startswith("returned-at-"):
                preserved = await read_tree(a.client, [BUCKET], snapshot.revision)
                found |= {path: preserved[path] for path in self._unreplicated_objects[a.name] & preserved.keys()}
        lost = [path for path, data in (a.acknowledged | b.acknowledged).items() if found.get(path, [0])[-1] != data]
        assert not lost, f"acknowledged writes are lost: {lost[:5]}"
        self.counts["acknowledged"] = len(a.acknowledged) + len(b.acknowledged)
        assert not (odd := [*a.watch.violations, *b.watch.violations, *a.servers.crashes, *b.servers.crashes]), odd

    async def _replicate_and_fail_over(self, source: Site, target: Site, seconds: float, verb: str) -> None:
        """Replicate under faults, cut the replicators off from the source, and promote the standby."""
        checker, words = StandbyChecker(source.client, target.client), ["--from", source.urls, "--to", target.urls]
        for host in REPLICATORS:
            self._start_replicator(host, [verb, *words] if host == REPLICATORS[0] else ["run", *words, "--jobs", "2"])
            await self._wait_for_status(target, lambda status: status.is_read_only)
        async with asyncio.TaskGroup() as tasks:
            clients = [source.run_workload(random.Random(self._rng.random())) for _ in range(2)]
            working = [tasks.create_task(work) for work in (*clients, self._sample_forever(checker))]
            sites = [site.inject_faults(self._rng.randrange(2**32), seconds) for site in (source, target)]
            await asyncio.gather(*sites, self._inject_replication_faults(source, target, seconds, words))
            await asyncio.gather(source.heal(), target.heal())
            wanted = await source.client.revision()
            await self._wait_for_status(target, lambda status: (status.marker.revision or 0) >= wanted)
            await asyncio.sleep(self._rng.uniform(0, 2))
            self._network.add_drop_rules(cut := _pairs_between(REPLICATORS, source.hosts))
            for _ in range(5):
                await source.write_once()
                await asyncio.sleep(0.1)
            for task in working:
                task.cancel()
        output = json.loads(await self._run("replicate", "promote", "--to", target.urls, "--json"))
        self._network.remove_drop_rules(cut)
        for process in self._replicators.values():
            assert await asyncio.to_thread(process.wait_gone, RECOVERY_S_MAX), (
                "a replicator goes on after the promotion"
            )
        expected = await read_tree(source.client, revision=output["revision"])
        assert await read_tree(target.client) == expected, "the promoted target is not what it has said"
        unreplicated = source.acknowledged.keys() - expected.keys()
        self._unreplicated_objects[source.name] = {path for path in unreplicated if path.startswith(BUCKET)}
        assert self._unreplicated_objects[source.name], "the link was cut in vain"
        await checker.check()
        await target.write_once()
        self.counts += Counter({"markers compared": len(checker.seen), "looks while hidden": checker.times_hidden})
        assert len(checker.seen) >= 10, "too little to judge by"

    async def _sample_forever(self, checker: StandbyChecker) -> None:
        while True:
            with suppress(*TRANSIENT_ERRORS):
                await checker.sample()
            await asyncio.sleep(0.02)

    async def _wait_for_status(self, site: Site, predicate) -> None:
        async with asyncio.timeout(RECOVERY_S_MAX):
            while True:
                assert all(process.alive for process in self._replicators.values()), "a replicator has ended"
                with suppress(*TRANSIENT_ERRORS):
                    if predicate(await read_status(site.client)):
                        return
                await asyncio.sleep(0.1)

    def _start_replicator(self, host: str, words: Sequence[str]) -> None:
        self._replicators = {name: one for name, one in self._replicators.items() if one.alive}
        program = [*self._network.netns_exec_prefix(host), *self._program]
        self._replicators[host] = spawn(
            ["replicate", *words], log=self._directory / f"{host}.log", exit_pipe=None, program=program
        )

    async def _run(self, *words: str) -> bytes:
        command = [*self._program, *words]
        with (self._directory / "commands.log").open("a") as log:
            process = await asyncio.create_subprocess_exec(*command, stdout=-1, stderr=log, env=raftfs_environment())
        try:
            output, _ = await asyncio.wait_for(process.communicate(), RECOVERY_S_MAX)
        finally:
            with suppress(ProcessLookupError):
                process.kill()
        assert process.returncode == 0, f"{' '.join(words)} has failed"
        return output

    async def _inject_replication_faults(
        self, source: Site, target: Site, seconds: float, words: Sequence[str]
    ) -> None:
        loop, rng = asyncio.get_running_loop(), self._rng
        ends_s, kinds = loop.time() + seconds, itertools.cycle(rng.sample(REPLICATION_FAULTS, len(REPLICATION_FAULTS)))
        while loop.time() < ends_s:
            await asyncio.sleep(rng.uniform(1, 4))
            assert all(process.alive for process in self._replicators.values()), "a replicator has ended"
            kind = next(kinds)
            await self._inject_fault(kind, source, target, words)
            self.counts[f"link: {kind}"] += 1

    async def _inject_fault(self, kind: str, source: Site, target: Site, words: Sequence[str]) -> None:
        network, lasts_s = self._network, self._rng.uniform(1, 6)
        drops = {
            "cut source": _pairs_between(REPLICATORS, source.hosts),
            "cut target": _pairs_between(REPLICATORS, target.hosts),
            "cut answers": list(itertools.product(target.hosts, REPLICATORS)),
        }.get(kind, [])
        victims = [*self._replicators.values()]
        network.add_drop_rules(drops)
        if kind == "freeze":  # for longer than the lease, so that it resumes while its successor runs
            victims, lasts_s = await self._lease_holders(target), REPLICATOR_LEASE_S + lasts_s
        for process in victims if kind in ("kill", "freeze") else ():
            process.send(signal.SIGKILL if kind == "kill" else signal.SIGSTOP)
        for host in REPLICATORS:
            network.add_packet_loss(host, 20 * (kind == "loss"))
            if kind == "reset":
                network.break_connections(host)
        await asyncio.sleep(lasts_s)
        network.remove_drop_rules(drops)
        for host in REPLICATORS:
            network.add_packet_loss(host, -20 * (kind == "loss"))
            if kind == "kill":
                self._start_replicator(host, ["run", *words])
        for process in victims if kind == "freeze" else ():
            process.send(signal.SIGCONT)

    async def _lease_holders(self, target: Site) -> list:
        """Return the replicator processes that hold the lease, or none if that cannot be determined."""
        with suppress(*TRANSIENT_ERRORS):
            holders = " ".join(lease.holder for lease in await target.client.leases.list(timeout=2))
            return [process for process in self._replicators.values() if str(process.pid) in holders]
        return []


def _pairs_between(some: Sequence[str], others: Sequence[str]) -> list[tuple[str, str]]:
    return [*itertools.product(some, others), *itertools.product(others, some)]


def run(seed: int, seconds: float, directory: Path, script: Path | None = None) -> Counter:
    """Return event counts. Raises AssertionError on a violation. ``script`` replaces the replicator program."""
    check_prerequisites()
    claim, servers = RunIdReservation(), {}
    network = NamespaceNetwork(
        claim.run_id, [*(site + host for site in "ab" for host in (*NODES, *FRONTENDS)), *REPLICATORS]
    )
    program = raftfs_command() if script is None else [sys.executable, "-P", str(script)]

    async def work() -> Counter:
        sites, one = (
            [Site(*item) for item in servers.items()],
            TwoSiteRun(network, directory, random.Random(seed), program),
        )
        try:
            await one.fail_over_and_back(*sites, seconds)
        except ExceptionGroup as failed:
            raise failed.exceptions[0] from failed
        finally:
            for site in sites:
                await site.watch.close()
                await site.client.close()
        return one.counts + sites[0].nemesis.injected + sites[1].nemesis.injected

    try:
        network.up()
        with network.enter_hub_namespace():
            for site in "ab":
                (directory / site).mkdir(parents=True)
                disks = {name: TmpfsDisk(claim.directory / f"{site}{name}") for name in NODES}
                places, options = (
                    {name: disk.mountpoint for name, disk in disks.items()},
                    NODE_OPTIONS | {"cluster_id": site},
                )
                servers[site] = ServerProcesses(
                    directory / site, SiteNetwork(network, site), places, None, disks=disks, options=options
                )
            return asyncio.run(work())
    finally:
        for one in servers.values():
            one.close()
        claim.release()
        clean_up(claim.run_id)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.copying.replication.nemesis", description=__doc__)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(2**31))
    parser.add_argument("--seconds", type=float, default=90, help="of faults, in each direction")
    given, directory = parser.parse_args(), Path(tempfile.mkdtemp(prefix="raftfs-sites-"))
    print(f"seed {given.seed}; the logs of a run that fails stay in {directory}", flush=True)
    counts = run(given.seed, given.seconds, directory)
    print("clean:", ", ".join(f"{name} {count}" for name, count in sorted(counts.items())))
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
