"""Clusters for tests and demonstrations, on this machine.

``LocalCluster`` runs real processes on loopback. It is for tests of programs that use raftfs, for the tests of raftfs,
and for ``raftfs dev``. It never sends a signal to a process that it did not start, and its processes end with it,
unless they were started with ``detach``.

``Simulation`` is a whole cluster in this process with virtual time, in which a seed decides all that happens. It is
only imported when it is used.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from raftfs.testing.cluster import ClusterError, LocalCluster

if TYPE_CHECKING:
    from raftfs.fault_injection.simulation import Simulation, SimulationFailed

__all__ = ["ClusterError", "LocalCluster", "Simulation", "SimulationFailed"]


def __getattr__(name: str) -> Any:
    if name not in ("Simulation", "SimulationFailed"):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module("raftfs.fault_injection.simulation"), name)
