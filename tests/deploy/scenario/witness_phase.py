"""A phase of the deploy test: two data nodes and a witness with a small disk survive the loss of a data node. The
cluster is deployed from ``example-witness``, and has its own clients and its own history."""

import asyncio
import random
from collections.abc import Set
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from raftfs.errors import NotFound, StorageFull, UnknownOutcome
from raftfs.limits import CHUNK_BYTES, INLINE_BYTES_MAX
from raftfs.server.chunks import hash_chunk
from tests.deploy.harness.fleet import DATA
from tests.deploy.scenario.runner import CheckFailed, PhaseSpec, Scenario, log_progress

_SURVIVOR, _LOST, _WITNESS = "n1", "n2", "n3"
_MACHINES: Final = {_SURVIVOR: "w1", _LOST: "w2", _WITNESS: "w3", "f1": "w1"}
_SPARE: Final = "w4"
_CHUNK_DISK: Final = "/srv/hdd"
_WITNESS_BYTES: Final = 192 * 2**20
_MORE_THAN_FITS: Final = _WITNESS_BYTES // CHUNK_BYTES + 1
"""A number of large files, each of which is one chunk."""
_SETTINGS: Final = {"backfill_period_s": 1.0, "collect_period_s": 2.0}  # so that the witness evicts replicas soon


async def outage_and_replacement(trial: Scenario) -> None:
    """Deploy, lose a data node, fill the witness, replace the lost machine, and read everything from the new one."""
    own = Scenario(trial.fleet, trial.wheels, trial.folder / "witness", trial.report.seed, "example-witness")
    for name, machine in _MACHINES.items():
        own.site.assign(name, machine)
    own.site.machine(_WITNESS).disk_bytes = _WITNESS_BYTES
    await asyncio.to_thread(trial.fleet.boot, sorted({*_MACHINES.values(), _SPARE}))
    steps = _Steps()
    report = await own.run(
        [
            PhaseSpec("deploy", "witness: deploy of the example inventory", steps.deploy),
            PhaseSpec("store", "witness: more data than it holds", steps.store),
            PhaseSpec("lead", "witness: leadership is handed to a data node", steps.hand_over),
            PhaseSpec("outage", "witness: a data node is lost, and the witness fills up", steps.lose_data_node),
            PhaseSpec("replace", "witness: replacement of the data node", steps.replace_data_node),
            PhaseSpec("chunks", "witness: the new chunk disk comes late", steps.delay_chunk_disk),
            PhaseSpec("read", "witness: power off of the other data node", steps.read_without_survivor),
        ]
    )
    if not report.passed:
        raise CheckFailed(report.text())
    log_progress(f"witness: the history is linearizable; operations: {report.outcomes}")
    for name in own.site.members:  # no later phase uses these machines, and CPU is scarce
        await asyncio.to_thread(own.site.machine(name).cut_power)


@dataclass
class _Steps:
    """``files``: the acknowledged files, besides those of the clients."""

    files: dict[str, bytes] = field(default_factory=dict)

    async def deploy(self, trial: Scenario) -> None:
        await trial.site.play_example(trial.example, raftfs_node_settings=_SETTINGS)
        async with trial.site.connect() as client:
            report = await client.admin.cluster.placement()
        if report.copies != 2 or report.witness is None or report.witness.id != _WITNESS:
            raise CheckFailed(f"the placement after site.yml is {report}")
        await trial.start_traffic()
        await trial.wait_for_writes()

    async def store(self, trial: Scenario) -> None:
        chunks = {await self._write(trial, f"/before/{number}", CHUNK_BYTES) for number in range(_MORE_THAN_FITS)}
        await trial.site.wait_healthy()
        await _expect_chunks(trial, chunks, _SURVIVOR, _LOST)

    async def hand_over(self, trial: Scenario) -> None:
        async with trial.site.connect() as client:
            term = (await client.admin.cluster.status()).term
            await client.admin.cluster.transfer(_WITNESS)

            async def has_handed_over() -> bool:
                status = await client.admin.cluster.status()
                return status.term > term and status.leader is not None and status.leader.id != _WITNESS

            await trial.wait_until("the witness has led, and a data node leads again", has_handed_over)
            await client.admin.cluster.transfer(_LOST)  # so that the next step loses the leader

    async def lose_data_node(self, trial: Scenario) -> None:
        """Each large file is stored on the survivor and the witness, until the witness is full."""
        await asyncio.to_thread(trial.site.machine(_LOST).cut_power)
        await trial.wait_for_writes()
        chunks = set[str]()
        try:
            for _ in range(_MORE_THAN_FITS):
                path = f"/during/{len(chunks)}"
                try:
                    chunks.add(await self._write(trial, path, CHUNK_BYTES))
                except UnknownOutcome:  # rejected after a leader change, such as the witness's handover
                    async with trial.site.connect() as client:
                        with suppress(NotFound):
                            await client.remove(path)
        except StorageFull:
            if len(chunks) < _MORE_THAN_FITS // 4:  # the clients write large files, too
                raise
        else:
            raise CheckFailed("more large files were accepted than the witness can hold")
        await _expect_chunks(trial, chunks, _SURVIVOR, _WITNESS)
        async with trial.site.connect() as client:
            if await client.exists(f"/during/{len(chunks)}"):
                raise CheckFailed("the file that was rejected exists")
        for size in (6, INLINE_BYTES_MAX):
            await self._write(trial, f"/full/{size}", size)
        await trial.wait_for_writes()

    async def replace_data_node(self, trial: Scenario) -> None:
        """Replace the lost machine while the witness is full, which then evicts the replicas that it has stored. The
        new machine has a separate chunk disk, which belongs to root."""
        site, hosts = trial.site, trial.example / "hosts.yml"
        address = site.machine(_LOST).address
        site.assign(_LOST, _SPARE)
        hosts.write_text(hosts.read_text().replace(address, site.machine(_LOST).address))
        site.cluster.wipe_counts[_LOST] += 1
        trial.workload.reconnect()
        mount = f"mount --mkdir -t tmpfs -o size=2g,mode=0755 tmpfs {_CHUNK_DISK}"
        await site.run(_LOST, f"{mount} && mkdir -m 700 {_CHUNK_DISK}/lost+found && ln -s {_CHUNK_DISK} {DATA}/chunks")
        await site.play_example(trial.example, "replace_node.yml", raftfs_replace=_LOST, raftfs_node_settings=_SETTINGS)
        own = {hash_chunk(data).hex() for data in self.files.values()}

        async def has_evicted() -> bool:
            return own.isdisjoint(await _list_chunks(trial, _WITNESS))

        await trial.wait_until("the witness has evicted its replicas", has_evicted)
        await site.wait_healthy()

    async def delay_chunk_disk(self, trial: Scenario) -> None:
        site = trial.site
        await site.run(_LOST, "systemctl show --property=After raftfs-node | grep srv-hdd.mount")
        unmount = f"mount --mkdir --bind {_CHUNK_DISK} /mnt/away && umount {_CHUNK_DISK}"
        await site.run(_LOST, f"systemctl stop raftfs-node && {unmount} && systemctl start --no-block raftfs-node")

        async def has_explained() -> bool:
            return "The chunk disk is not mounted" in await site.run(_LOST, "journalctl --identifier=sh")

        await trial.wait_until("the unit reports the missing disk", has_explained)
        await site.run(_LOST, f"mount --bind /mnt/away {_CHUNK_DISK} && umount /mnt/away")
        await site.wait_healthy()

    async def read_without_survivor(self, trial: Scenario) -> None:
        """The new machine has all files, and the witness has space for another outage."""
        site = trial.site
        await asyncio.to_thread(site.machine(_SURVIVOR).cut_power)
        await trial.wait_for_writes()
        await _expect_chunks(trial, {await self._write(trial, "/after", CHUNK_BYTES)}, _LOST, _WITNESS)
        async with site.connect_to(site.cluster.urls[_LOST]) as client:
            if wrong := [path for path, data in self.files.items() if await client.read(path) != data]:
                raise CheckFailed(f"{wrong} are not what was written")
        await asyncio.to_thread(trial.fleet.boot, [_MACHINES[_SURVIVOR]])
        await site.wait_healthy()

    async def _write(self, trial: Scenario, path: str, size: int) -> str:
        """Write a file of random bytes, and return their digest."""
        data = random.randbytes(size)
        async with trial.site.connect() as client:
            await client.write(path, data, parents=True)
        self.files[path] = data
        return hash_chunk(data).hex()


async def _list_chunks(trial: Scenario, name: str) -> set[str]:
    """Return the digests of the chunks on a member's disk."""
    found = f"find {DATA}/chunks/ -ignore_readdir_race -path '*/chunks/??/*' -printf '%f\\n'"
    return {*(await trial.site.run(name, found)).split()}


async def _expect_chunks(trial: Scenario, chunks: Set[str], *names: str) -> None:
    for name in names:
        if missing := chunks - await _list_chunks(trial, name):
            raise CheckFailed(f"{len(missing)} of {len(chunks)} acknowledged chunks are not on the disk of {name}")
