"""Local clusters for tests, demonstrations and ``raftfs dev``. Start reading at ``cluster``.

``LocalCluster`` runs real processes on loopback. It never signals a process that it did not start, and its processes
exit with it unless they were started with ``detach``. ``Simulation``, which is imported on first use, runs a whole
cluster in this process on virtual time, determined by a seed.
"""

from raftfs.testing.cluster import ClusterError, LocalCluster
lazy from raftfs.fault_injection.simulation import Simulation, SimulationFailed

__all__ = ["ClusterError", "LocalCluster", "Simulation", "SimulationFailed"]
