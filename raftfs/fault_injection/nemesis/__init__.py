"""A fault injection test ("nemesis", as in Jepsen) for clusters of real processes on one machine.

From a duration and a seed, it starts nodes, each in a network namespace of its own, and clients that read and write.
Meanwhile it causes faults: kills, freezes, partitions, lost packets, full disks, clocks that jump. The linearizability
checker then judges the results that the clients got.

It needs root and Linux. It must never touch an address, a process, a mount or a namespace that is not its own, must
leave none of them behind, and must not call a run clean in which too little happened for a judgement.
"""

from __future__ import annotations

from raftfs.fault_injection.nemesis.run import Options, run
from raftfs.fault_injection.nemesis.trial import Report

__all__ = ["Options", "Report", "run"]
