"""Simulated power cuts for clusters of real processes. Requires root, Linux and FUSE.

Three nodes run on FUSE file systems that lose or tear unsynced data when the power is cut. The nemesis provides the
workload and the checks. The file system must never lose synced data, nor return data that a real disk could not have
kept. Start reading at ``run``, which is not imported here so that the file system's own process starts quickly.
"""
