"""The implementation of each fault kind: how it is injected and how it is healed."""

import asyncio
import random
import signal
import statistics
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from raftfs.common.thread_pool import to_thread
from raftfs.testing.processes import Process
from tests.fault_injection.nemesis.clock import is_clock_offset_detectable
from tests.fault_injection.nemesis.full_store import FullStoreFault
from tests.fault_injection.nemesis.membership import MembershipFaults
from tests.fault_injection.nemesis.network import HUB, DropRule, NamespaceNetwork
from tests.fault_injection.nemesis.observer import ClusterObserver
from tests.fault_injection.nemesis.schedule import CLOCK_STEPS_S, Fault, FaultKind
from tests.fault_injection.nemesis.servers import FRONTENDS, ServerProcesses
from tests.fault_injection.slow_disk import FAST, HARD_DISK, TEN_MB_PER_S, DiskModel, SlowDisk

READY_S_MAX: Final = 20.0
_RESET_INTERVAL_S: Final = 0.3
_LOSS_PERCENT: Final = (5, 30)
_RATES_KBIT_PER_S: Final = (2_000, 20_000, 100_000)
_ONE_WAY_DELAYS_S: Final = (0.01, 0.05, 0.15)
_DISK_MODELS: Final = {
    "a hard disk": HARD_DISK,
    "10 MB/s": TEN_MB_PER_S,
    "100 ms per request": DiskModel(latency_s=0.1),
    "300 ms per flush": DiskModel(flush_s=0.3),
}

_CLOCK_POLL_S: Final = 0.5
_WORKER_POLL_S: Final = 0.2


class Nemesis:
    """Injects faults. ``injected`` counts those that took effect, and ``log`` describes each one with its targets."""

    def __init__(
        self,
        servers: ServerProcesses,
        network: NamespaceNetwork,
        observer: ClusterObserver,
        slow_disks: Mapping[str, SlowDisk] | None = None,
    ) -> None:
        self._slow_disks = slow_disks or {}
        self._servers, self._network, self._observer = servers, network, observer
        self._membership = MembershipFaults(servers, observer)
        self._full_store = FullStoreFault(servers)
        self._clock_complaints: list[str] = []
        self._worker_complaints: list[str] = []
        self._steps_seen, self._steps_unseen = 0, 0
        self.injected: Counter[str] = Counter()
        self.log: list[str] = []

    @property
    def complaints(self) -> list[str]:
        """Messages that describe the errors observed during faults, and the faults that had no effect."""
        found = [*self._membership.complaints, *self._full_store.complaints, *self._clock_complaints]
        found += self._worker_complaints
        if self.injected["replace"] and not self._membership.rejections:
            found.append("members were emptied, and not one was seen to be refused under its old name")
        if self._steps_unseen and not self._steps_seen:
            found.append("clocks were set, and no node was seen to have another time")
        return found

    async def inject(self, fault: Fault) -> None:
        """Inject a fault, wait for its duration, and heal it. The fault is healed even if this call is cancelled."""
        node = fault.node
        if node == "leader":
            node = await self._observer.find_newest_leader() or random.Random(fault.seed).choice(self._servers.nodes)
        rng = random.Random(fault.seed)
        handlers: dict[FaultKind, Callable[[str, Fault, random.Random], Awaitable[str | None]]] = {
            "kill": self._kill_node_or_minority,
            "kill-all": self._kill_all_nodes,
            "freeze": self._freeze_node,
            "freeze-majority": self._freeze_majority,
            "split": self._partition_off_minority,
            "cut-off-leader": self._isolate_leader,
            "cut-off-node": self._isolate_node,
            "one-way": self._partition_one_way,
            "bridge": self._partition_with_bridge,
            "break-connections": self._break_connections,
            "loss": self._inject_packet_loss,
            "slow-link": self._limit_bandwidth,
            "delay": self._add_latency,
            "full-disk": self._fill_one_disk,
            "full-disks": self._fill_majority_disks,
            "fill-store": self._fill_cluster_with_files,
            "slow-disk": self._slow_down_one_disk,
            "slow-disks": self._slow_down_all_disks,
            "clock": self._step_one_clock,
            "clocks": self._step_all_clocks,
            "rolling-restart": self._rolling_restart,
            "kill-frontend": self._kill_and_restart_frontend,
            "kill-worker": self._kill_workers,
            "freeze-worker": self._freeze_workers,
            "transfer": self._transfer_leadership,
            "replace": self._replace_member,
            "grow-and-shrink": self._add_and_remove_member,
            "place": self._change_placement,
        }
        summary = await handlers[fault.kind](node, fault, rng)
        self.injected[fault.kind] += summary is not None
        self.log.append(f"{fault}: {summary or 'in vain'}")

    def _pick_minority(self, first: str, rng: random.Random) -> list[str]:
        """Return a minority of the nodes that is as large as possible and includes the node ``first``."""
        others = [node for node in self._servers.nodes if node != first]
        return [first, *rng.sample(others, (len(self._servers.nodes) - 1) // 2 - 1)]

    def _pick_majority(self, first: str, rng: random.Random) -> list[str]:
        others = [node for node in self._servers.nodes if node != first]
        return [first, *rng.sample(others, len(self._servers.nodes) // 2)]

    # Processes

    async def _kill_node_or_minority(self, node: str, fault: Fault, rng: random.Random) -> str:
        victims = self._pick_minority(node, rng) if rng.random() < 0.3 else [node]
        return await self._kill_and_restart(victims, fault)

    async def _kill_all_nodes(self, node: str, fault: Fault, rng: random.Random) -> str:
        return await self._kill_and_restart(self._servers.nodes, fault)

    async def _kill_and_restart(self, victims: Sequence[str], fault: Fault) -> str:
        await to_thread(self._servers.kill, victims)
        try:
            await asyncio.sleep(fault.duration_s)
        finally:
            for victim in victims:
                self._servers.start(victim)
        return f"SIGKILL to {' '.join(victims)}"

    async def _freeze_node(self, node: str, fault: Fault, rng: random.Random) -> str:
        return await self._freeze_and_thaw([node], fault)

    async def _freeze_majority(self, node: str, fault: Fault, rng: random.Random) -> str:
        return await self._freeze_and_thaw(self._pick_majority(node, rng), fault)

    async def _freeze_and_thaw(self, victims: Sequence[str], fault: Fault) -> str:
        for victim in victims:
            self._servers.freeze(victim)
        try:
            await asyncio.sleep(fault.duration_s)
        finally:
            for victim in victims:
                self._servers.thaw(victim)
        return f"SIGSTOP to {' '.join(victims)}"

    async def _rolling_restart(self, node: str, fault: Fault, rng: random.Random) -> str:
        slow = []
        for victim in rng.sample(self._servers.nodes, len(self._servers.nodes)):
            try:
                if not await to_thread(self._servers.stop, victim):
                    slow.append(victim)
            finally:
                self._servers.start(victim)
            await self._observer.wait_until_ready(victim, READY_S_MAX)
        return "SIGTERM to each in turn" + (f", had to kill {' '.join(slow)}" if slow else "")

    async def _kill_and_restart_frontend(self, node: str, fault: Fault, rng: random.Random) -> str:
        return await self._kill_and_restart([rng.choice(FRONTENDS)], fault)

    def _pick_workers(self, node: str, rng: random.Random) -> dict[str, Process]:
        """Return one worker of a frontend and one of the gateway beside ``node``, by server, if those are running."""
        gateways = [name for name, beside in self._servers.gateways.items() if beside == node]
        running = {name: self._servers.workers(name) for name in [rng.choice(FRONTENDS), *gateways]}
        return {name: rng.choice(workers) for name, workers in running.items() if workers}

    async def _kill_workers(self, node: str, fault: Fault, rng: random.Random) -> str | None:
        victims = self._pick_workers(node, rng)
        known = {worker for name in victims for worker in self._servers.workers(name)}
        for worker in victims.values():
            self._servers.kill_worker(worker)
        for name in victims:
            try:
                async with asyncio.timeout(READY_S_MAX):
                    while known.issuperset(self._servers.workers(name)):  # noqa: ASYNC110
                        await asyncio.sleep(_WORKER_POLL_S)
            except TimeoutError:
                self._worker_complaints.append(f"a killed worker of {name} was not replaced in {READY_S_MAX:g} s")
        return f"SIGKILL to a worker of {' '.join(victims)}" if victims else None

    async def _freeze_workers(self, node: str, fault: Fault, rng: random.Random) -> str | None:
        victims = self._pick_workers(node, rng)
        for worker in victims.values():
            worker.send(signal.SIGSTOP)
        try:
            await asyncio.sleep(fault.duration_s)
        finally:
            for worker in victims.values():
                worker.send(signal.SIGCONT)
        return f"SIGSTOP to a worker of {' '.join(victims)}" if victims else None

    # Membership

    async def _transfer_leadership(self, node: str, fault: Fault, rng: random.Random) -> str | None:
        return await self._membership.transfer_leadership(rng.choice(self._servers.initial_nodes), rng)

    async def _replace_member(self, node: str, fault: Fault, rng: random.Random) -> str | None:
        return await self._membership.wipe_and_replace_member(node, fault.duration_s, rng)

    async def _add_and_remove_member(self, node: str, fault: Fault, rng: random.Random) -> str | None:
        return await self._membership.add_and_remove_member(fault.duration_s, rng)

    async def _change_placement(self, node: str, fault: Fault, rng: random.Random) -> str | None:
        return await self._membership.change_placement(rng)

    # Network

    async def _drop_packets_temporarily(self, drops: Sequence[DropRule], fault: Fault) -> None:
        await to_thread(self._network.add_drop_rules, drops)
        try:
            await asyncio.sleep(fault.duration_s)
        finally:
            await asyncio.shield(to_thread(self._network.remove_drop_rules, drops))

    async def _partition_off_minority(self, node: str, fault: Fault, rng: random.Random) -> str:
        """Partition the cluster into a minority and a majority. Each frontend joins a random side."""
        one = self._pick_minority(node, rng)
        two = [other for other in self._servers.nodes if other not in one]
        for frontend in FRONTENDS:
            (one if rng.random() < 0.5 else two).append(frontend)
        await self._drop_packets_temporarily(_drop_rules_between(one, two), fault)
        return f"{' '.join(one)} | {' '.join(two)}"

    async def _isolate_leader(self, node: str, fault: Fault, rng: random.Random) -> str:
        leader = await self._observer.find_newest_leader() or node
        await self._drop_packets_temporarily(
            _drop_rules_between([leader], [other for other in self._servers.nodes if other != leader]), fault
        )
        return f"{leader} | other nodes; clients reach all"

    async def _isolate_node(self, node: str, fault: Fault, rng: random.Random) -> str:
        await self._drop_packets_temporarily(
            _drop_rules_between([node], [other for other in [*self._servers.names, HUB] if other != node]), fault
        )
        return f"{node} | all others"

    async def _partition_one_way(self, node: str, fault: Fault, rng: random.Random) -> str:
        others = [other for other in self._servers.nodes if other != node]
        peers = rng.sample(others, rng.randint(1, len(others)))
        is_deaf = rng.random() < 0.5
        await self._drop_packets_temporarily([(other, node) if is_deaf else (node, other) for other in peers], fault)
        return f"{' '.join(peers)} -/-> {node}" if is_deaf else f"{node} -/-> {' '.join(peers)}"

    async def _partition_with_bridge(self, node: str, fault: Fault, rng: random.Random) -> str:
        """Partition the other nodes into two halves, both of which can still reach ``node``."""
        others = [other for other in rng.sample(self._servers.nodes, len(self._servers.nodes)) if other != node]
        one, two = others[: len(others) // 2], others[len(others) // 2 :]
        await self._drop_packets_temporarily(_drop_rules_between(one, two), fault)
        return f"{' '.join(one)} | {' '.join(two)}, {node} reaches both"

    async def _break_connections(self, node: str, fault: Fault, rng: random.Random) -> str:
        broken, end = 0, asyncio.get_running_loop().time() + fault.duration_s
        while asyncio.get_running_loop().time() < end:
            broken += await to_thread(self._network.break_connections, node)
            await asyncio.sleep(_RESET_INTERVAL_S)
        return f"{broken} connections of {node} broken"

    async def _inject_packet_loss(self, node: str, fault: Fault, rng: random.Random) -> str:
        percent = rng.randint(*_LOSS_PERCENT)
        hosts = self._servers.nodes if rng.random() < 0.5 else [node]
        for host in hosts:
            await to_thread(self._network.add_packet_loss, host, percent)
        try:
            await asyncio.sleep(fault.duration_s)
        finally:
            for host in hosts:
                await asyncio.shield(to_thread(self._network.add_packet_loss, host, -percent))
        return f"{percent} % of the packets to {' '.join(hosts)} lost"

    async def _limit_bandwidth(self, node: str, fault: Fault, rng: random.Random) -> str:
        rate = rng.choice(_RATES_KBIT_PER_S)
        hosts = await self._degrade_network_links(
            node, fault, rng, lambda host, on: self._network.toggle_bandwidth_limit(host, rate, on=on)
        )
        return f"{rate / 1000:g} Mbit/s for {hosts}"

    async def _add_latency(self, node: str, fault: Fault, rng: random.Random) -> str:
        delay_s = rng.choice(_ONE_WAY_DELAYS_S)
        hosts = await self._degrade_network_links(
            node, fault, rng, lambda host, on: self._network.toggle_added_latency(host, delay_s, on=on)
        )
        return f"round trips of {2000 * delay_s:g} ms for {hosts}"

    async def _degrade_network_links(
        self, node: str, fault: Fault, rng: random.Random, switch: Callable[[str, bool], None]
    ) -> str:
        """Degrade the network link of one node or of all, and return the names of the affected nodes."""
        hosts = list(self._servers.nodes) if rng.random() < 0.5 else [node]
        for host in hosts:
            await to_thread(switch, host, True)
        try:
            await asyncio.sleep(fault.duration_s)
        finally:
            for host in hosts:
                await asyncio.shield(to_thread(switch, host, False))
        return " ".join(hosts)

    # Disks and clocks

    async def _fill_cluster_with_files(self, node: str, fault: Fault, rng: random.Random) -> str | None:
        async with self._membership.change_lock:  # a new member would need a disk of its own size
            return None if self._full_store.complaints else await self._full_store.run(rng)

    async def _fill_one_disk(self, node: str, fault: Fault, rng: random.Random) -> str:
        return await self._fill_disks_temporarily([node], fault)

    async def _fill_majority_disks(self, node: str, fault: Fault, rng: random.Random) -> str:
        return await self._fill_disks_temporarily(self._pick_majority(node, rng), fault)

    async def _fill_disks_temporarily(self, nodes: Sequence[str], fault: Fault) -> str:
        for node in nodes:
            await to_thread(self._servers.fill_disk, node)
        try:
            await asyncio.sleep(fault.duration_s)
        finally:
            for node in nodes:
                await asyncio.shield(to_thread(self._servers.restore_free_space, node))
        return f"no room on {' '.join(nodes)}"

    async def _slow_down_one_disk(self, node: str, fault: Fault, rng: random.Random) -> str:
        return await self._slow_down_disks([node], fault, rng)

    async def _slow_down_all_disks(self, node: str, fault: Fault, rng: random.Random) -> str:
        """Also kill ``node`` half of the time, so that elections and restarts meet slow disks."""
        steps = [self._slow_down_disks(list(self._servers.nodes), fault, rng)]
        if rng.random() < 0.5:
            steps.append(self._kill_and_restart([node], replace(fault, duration_s=fault.duration_s / 2)))
        return "; ".join(await asyncio.gather(*steps))

    async def _slow_down_disks(self, nodes: Sequence[str], fault: Fault, rng: random.Random) -> str:
        speed = rng.choice(list(_DISK_MODELS))
        try:
            for node in nodes:
                self._slow_disks[node].set_model(_DISK_MODELS[speed])
            await asyncio.sleep(fault.duration_s)
        finally:
            for node in nodes:
                self._slow_disks[node].set_model(FAST)
        return f"{speed} for {' '.join(nodes)}"

    async def _step_one_clock(self, node: str, fault: Fault, rng: random.Random) -> str:
        return await self._step_clocks({node: rng.choice(CLOCK_STEPS_S)}, fault)

    async def _step_all_clocks(self, node: str, fault: Fault, rng: random.Random) -> str:
        steps = {other: rng.choice(CLOCK_STEPS_S) for other in self._servers.nodes}
        self._full_store.note_cluster_time_step(statistics.median(steps.values()))
        return await self._step_clocks(steps, fault)

    async def _step_clocks(self, steps: dict[str, int], fault: Fault) -> str:
        for node, ahead_s in steps.items():
            self._servers.set_clock_offset(node, ahead_s)
        try:
            await self._verify_clock_steps(
                [node for node, ahead_s in steps.items() if is_clock_offset_detectable(ahead_s)], fault.duration_s
            )
        finally:
            for node in steps:
                self._servers.set_clock_offset(node, 0)
        return ", ".join(f"{node} {ahead_s:+d} s" for node, ahead_s in steps.items())

    async def _verify_clock_steps(self, nodes: Sequence[str], lasts_s: float) -> None:
        """Check for ``lasts_s`` that the nodes' clocks show the injected offsets; longer if none has shown one yet."""
        loop, seen = asyncio.get_running_loop(), 0
        start = loop.time()
        while (past_s := loop.time() - start) < lasts_s or (nodes and not seen and past_s < READY_S_MAX):
            await asyncio.sleep(_CLOCK_POLL_S)
            matches = await asyncio.gather(*map(self._observer.has_expected_clock_offset, nodes))
            seen += matches.count(True)
            for node, is_match in zip(nodes, matches, strict=True):
                if is_match is False:
                    self._clock_complaints.append(f"the clock of {node} was set, and it has another time")
        self._steps_unseen += bool(nodes) and not seen
        self._steps_seen += seen


def _drop_rules_between(one: Sequence[str], two: Sequence[str]) -> list[DropRule]:
    return [drop for a in one for b in two for drop in ((a, b), (b, a))]
