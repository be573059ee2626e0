"""Local clusters for tests, demonstrations and ``raftfs dev``. Start reading at ``cluster``.

``LocalCluster`` runs real processes on loopback. It never signals a process that it did not start, and its processes
exit with it unless they were started with ``detach``. ``Simulation``, which is imported on first use, runs a whole
cluster in this process on virtual time, determined by a seed.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from raftfs.testing.cluster import ClusterError, LocalCluster

if TYPE_CHECKING:
    from raftfs.fault_injection.simulation import Simulation, SimulationFailed

__all__ = ["ClusterError", "LocalCluster", "Simulation", "SimulationFailed"]


if not TYPE_CHECKING:  # type checkers would accept every misspelled name

    def __getattr__(name: str) -> Any:
        if name not in ("Simulation", "SimulationFailed"):
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module("raftfs.fault_injection.simulation"), name)
