"""The deterministic simulator: it runs a whole cluster from a seed, and returns a report, or raises an error with the
broken guarantee and the seed that repeats it.

The real code of a node (Raft, elections, reads, proposals, journal, state machine, services, the client's retries) runs
in one process, with virtual time (``loop``), a simulated network (``network``) and simulated disks (``disk``).
``faults`` causes failures, ``client`` reads and writes, and ``judge`` checks all nodes after each step.

Nothing in the simulation may use the real clock, the real source of random numbers, or the order of a set: the same
seed must give exactly the same events in any process.
"""

from raftfs.fault_injection.simulation.simulation import Plant, Report, Simulation, SimulationFailed

__all__ = ["Plant", "Report", "Simulation", "SimulationFailed"]
