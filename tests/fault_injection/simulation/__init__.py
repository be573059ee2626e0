"""The deterministic simulator. It runs the real code of a whole cluster in one process, on a simulated ``environment``,
with ``workloads``, ``faults`` and ``checks`` that are driven by one seed. ``planted`` bugs test the checks. Start
reading at ``simulation``.

Simulated code must never use the real clock, real randomness or the iteration order of a set: a seed must produce
exactly the same events in any process.
"""

from tests.fault_injection.simulation.simulation import BugSpec, Report, Simulation, SimulationFailed

__all__ = ["BugSpec", "Report", "Simulation", "SimulationFailed"]
