"""Jepsen-style fault injection (the "nemesis") for clusters of real processes on one machine.

Nodes run in network namespaces and suffer crashes, partitions, full disks and clock steps while clients read and write.
The client history is then checked for linearizability. Requires root and Linux. Start reading at ``run``.

A run must never touch an address, process, mount or namespace that is not its own, must leave none behind, and must not
be reported as clean if too little happened to support a verdict.
"""

from tests.fault_injection.nemesis.run import Options, run
from tests.fault_injection.nemesis.trial import Report

__all__ = ["Options", "Report", "run"]
