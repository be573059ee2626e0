"""Random schedules: a seed determines a sequence of events and faults, and invariants are checked after each step.

Messages arrive in order and are lost only when a connection breaks. Nodes crash, lose power and restart; disks lag;
clocks jump. Finally all faults are healed, and the cluster must converge with every guarantee intact.
"""

import random
from collections.abc import Callable
from typing import Any

from tests.fault_injection.checkers.invariants import Acknowledged, Checker, Violation
from tests.server.consensus.harness.cluster import VirtualCluster
from tests.server.consensus.harness.guarded_cluster import BarrierRead, GuardedCluster

WEIGHTS = {
    "deliver": 60.0,
    "tick": 30.0,
    "put": 6.0,
    "disk": 14.0,
    "connect": 4.0,
    "start": 1.5,
    "reset": 1.2,
    "crash": 0.6,
    "sleep": 0.7,
    "hold": 0.6,
    "release": 2.0,
    "late": 2.0,
    "read": 3.0,
    "checkpoint": 0.5,
    "damage": 1.0,
}
DATA_LOSSES = [
    (log, state, term)
    for log in (False, True)
    for state in (False, True)
    for term in (False, True)
    if log or state or term
]
TERM_WRITES_S = (0.0, 0.0, 0.02, 0.2)
CONVERGE_S_MAX = 60.0  # virtual time; a cluster that has not converged by then is stuck


class RandomSchedule:
    def __init__(self, cluster: VirtualCluster, seed: int, *, power: bool) -> None:
        self.cluster = cluster
        self.random = random.Random(seed)
        self.power = power
        self.step = 0
        self.checker = Checker()
        self.proposals: list[tuple[int, Any]] = []
        self.unacknowledged: list[Any] = []
        self.acknowledged_at: dict[str, int] = {}
        self.seen: dict[str, tuple[int, int]] = {}
        self.reads: list[tuple[str, BarrierRead]] = []
        for name in cluster.names:
            self._on_started(name)
        actions: dict[str, Callable[[], None]] = {
            "deliver": self._deliver,
            "tick": self._tick,
            "put": self._put,
            "disk": self._disk_step,
            "connect": self._connect,
            "start": self._start,
            "reset": self._reset,
            "crash": self._crash_random_node,
            "sleep": self._sleep,
            "hold": self._block_connection,
            "release": self._unblock_connection,
        }
        if isinstance(cluster, GuardedCluster):
            actions |= {"late": self._deliver_late, "read": self._read, "checkpoint": self._checkpoint}
            if cluster.damages:
                actions |= {"damage": self._lose_data}
        self._actions = list(actions.values())
        self._weights = [WEIGHTS[name] for name in actions]

    def run(self, steps: int, *, converge: bool = True) -> None:
        """Run the schedule. Raises Violation, or the error of a node that detects an impossible state."""
        for _ in range(steps):
            self.step += 1
            self.random.choices(self._actions, self._weights)[0]()
        if converge:
            self._converge()

    # --- events --------------------------------------------------------------------------------------------------

    def _running_nodes(self) -> list[str]:
        return sorted(self.cluster.nodes)

    def _random_node(self) -> str | None:
        live = self._running_nodes()
        return self.random.choice(live) if live else None

    def _deliver(self) -> None:
        busy = self.cluster.network.deliverable_links()
        if busy:
            source, target = self.random.choice(busy)
            self.cluster.network.deliver(source, target)
            self._check_node(target)

    def _deliver_late(self) -> None:
        late = self.cluster.network.links_with_late_messages()
        if late:
            source, target = self.random.choice(late)
            self.cluster.network.deliver_late_message(source, target)
            self._check_node(target)

    def _tick(self) -> None:
        name = self._random_node()
        if name is not None:
            self.cluster.clock.advance(self.random.uniform(0, 0.04))
            self.cluster.tick(name)
            self._check_node(name)

    def _sleep(self) -> None:
        self.cluster.clock.advance(self.random.uniform(0.1, 1.0))

    def _put(self) -> None:
        leaders = [name for name in self._running_nodes() if self.cluster.is_leader(name)]
        if leaders:
            name = self.random.choice(leaders)
            for _ in range(self.random.choice((1, 1, 2, 6))):
                self._propose(name, f"{len(self.proposals)} " + "." * self.random.choice((0, 20, 60)))
            self._check_node(name)

    def _disk_step(self) -> None:
        name = self._random_node()
        if name is not None:
            self.cluster.disk_step(name)
            self._check_node(name)

    def _connect(self) -> None:
        network = self.cluster.network
        down = [link for link in network.links if not network.connected(*link) and set(link) <= set(self.cluster.nodes)]
        if down:
            link = self.random.choice(down)
            if isinstance(self.cluster, GuardedCluster):
                network.connect_one_way(*link)
            else:
                network.connect(*link)

    def _reset(self) -> None:
        network = self.cluster.network
        source, target = self.random.choice(network.links)
        for _ in range(self.random.randrange(4)):  # some of what is in flight still arrives
            if target in self.cluster.nodes and network.deliver(source, target):
                self._check_node(target)
        if isinstance(self.cluster, GuardedCluster):
            network.disconnect_one_way(source, target, late=self.random.random() < 0.5)
        else:
            network.reset(source, target)

    def _crash_random_node(self) -> None:
        name = self._random_node()
        if name is not None:
            self._crash_node(name)

    def _crash_node(self, name: str) -> None:
        power = self.power and self.random.random() < 0.6
        if isinstance(self.cluster, GuardedCluster):
            torn = random.Random(self.random.random()) if self.random.random() < 0.7 else None
            self.cluster.crash(name, power=power, torn=torn)
        else:
            self.cluster.crash(name, power=power)
        self.reads = [(at, read) for at, read in self.reads if at != name]

    def _lose_data(self) -> None:
        """Crash a node and make it lose data, unless one more rejoining node would leave no majority."""
        cluster = self.cluster
        assert isinstance(cluster, GuardedCluster)
        live = [name for name in self._running_nodes() if cluster.states[name].mark.stage is None]
        rejoining = sum(state.mark.stage is not None for state in cluster.states.values())
        if not live or 2 * (rejoining + 1) >= len(cluster.names):
            return
        name = self.random.choice(live)
        self._crash_node(name)
        log, state, term = self.random.choice(DATA_LOSSES)
        cluster.corrupt_and_repair(name, log=log, state=state, term=term)
        if term:
            del self.checker.terms[name]  # the term was lost; the test checks that this does no harm

    def _start(self) -> None:
        dead = [name for name in self.cluster.names if name not in self.cluster.nodes]
        if dead:
            name = self.random.choice(dead)
            self.cluster.start(name)
            self._on_started(name)

    def _block_connection(self) -> None:
        self.cluster.network.block(*self.random.choice(self.cluster.network.links))

    def _unblock_connection(self) -> None:
        self.cluster.network.release_messages(*self.random.choice(self.cluster.network.links))

    def _checkpoint(self) -> None:
        name = self._random_node()
        if name is not None and isinstance(self.cluster, GuardedCluster):
            self.cluster.states[name].durable = self.cluster.applied_index(name)

    def _read(self) -> None:
        name = self._random_node()
        if name is not None and isinstance(self.cluster, GuardedCluster):
            self.reads.append((name, self.cluster.start_read(name, list(self.acknowledged_at))))

    # --- invariants ----------------------------------------------------------------------------------------------

    def _on_started(self, name: str) -> None:
        if isinstance(self.cluster, GuardedCluster):
            self.cluster.term_write_s[name] = self.random.choice(TERM_WRITES_S)
        self.checker.record_restart(name, self.cluster.applied_index(name))
        self._check_node(name)

    def _check_node(self, name: str) -> None:
        cluster, checker = self.cluster, self.checker
        term, leads = cluster.term(name), cluster.is_leader(name)
        is_new_leader = leads and term not in checker.leaders_by_term
        # Skip the checked prefix while its last entry is unchanged: equal entries imply equal prefixes (log matching).
        first, seen_term = (1, 0) if is_new_leader or self.step % 64 == 0 else self.seen.get(name, (1, 0))
        log = cluster.log(name, first)
        if not log or (first > 1 and log[0][1] != seen_term):
            log = cluster.log(name)
        if not isinstance(cluster, GuardedCluster) or cluster.nodes[name].journal.hard_state.is_durable:
            self.seen[name] = log[-1][:2]
            checker.observe(name, term=term, leads=leads, log=log)  # a crash can no longer undo the term
        applied = cluster.applied_index(name)
        if applied > checker.applied_indexes[name]:
            for index, entry_term, data in cluster.log(name, checker.applied_indexes[name] + 1):
                if index <= applied:
                    checker.apply(name, node_term=term, index=index, term=entry_term, data=data)
        self._record_acknowledgements()
        self._check_reads(name, applied)

    def _record_acknowledgements(self) -> None:
        still_open = []
        for proposal in self.unacknowledged:
            if proposal.acknowledged:
                self.acknowledged_at[proposal.value] = self.step
            else:
                still_open.append(proposal)
        self.unacknowledged = still_open

    def _check_reads(self, name: str, applied: int) -> None:
        for at, read in list(self.reads):
            if at != name or not read.completed or (read.index is not None and read.index > applied):
                continue
            self.reads.remove((at, read))
            if read.index is not None:
                missing = set(read.expected) - set(self.cluster.values(name))
                if missing:
                    raise Violation("linearizable read", f"{name} reads without {sorted(missing)}")

    def _converge(self) -> None:
        """Start and connect all nodes, write once more, and check the final state."""
        cluster = self.cluster
        for name in cluster.names:
            if name not in cluster.nodes:
                cluster.start(name)
                self._on_started(name)
        cluster.network.connect_all()
        cluster.network.release_all_messages()
        if isinstance(cluster, GuardedCluster):
            cluster.lazy_disk = False
        last: Any = None
        for _ in range(int(CONVERGE_S_MAX / 0.5)):
            cluster.run(0.5)
            for name in cluster.names:
                # A repaired log starts at its member's state, so as a leader's it may lack what another member needs.
                if isinstance(cluster, GuardedCluster) and cluster.damages and cluster.install_state_snapshot(name):
                    self._on_started(name)
                self._check_node(name)
            if last is None or last.rejected or last.lost:
                last = self._put_final_value()
            elif last.acknowledged and self._all_caught_up():
                break
        else:
            raise Violation("liveness", "the cluster did not come to rest")
        acknowledged = [
            Acknowledged(proposal.value.encode(), proposed_at, self.acknowledged_at[proposal.value])
            for proposed_at, proposal in self.proposals
            if proposal.value in self.acknowledged_at
        ]
        states = {name: [value.encode() for value in cluster.values(name)] for name in self._final_members()}
        self.checker.check_final_states(states, acknowledged)

    def _final_members(self) -> list[str]:
        """Return the nodes that must have all writes at the end."""
        return self.cluster.names

    def _all_caught_up(self) -> bool:
        cluster = self.cluster
        if isinstance(cluster, GuardedCluster) and any(state.mark.stage for state in cluster.states.values()):
            return False
        return len({cluster.applied_index(name) for name in self._final_members()}) == 1

    def _put_final_value(self) -> Any:
        for name in self.cluster.names:
            if self.cluster.is_leader(name):
                self.step += 1
                return self._propose(name, f"last, at step {self.step}")
        return None

    def _propose(self, name: str, value: str) -> Any:
        proposal = self.cluster.put(name, value)
        self.proposals.append((self.step, proposal))
        self.unacknowledged.append(proposal)
        return proposal
