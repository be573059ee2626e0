"""A test with simulated power cuts for clusters of real processes.

From a seed and a number of rounds, it runs three nodes, each on a FUSE file system that records which data were synced.
Clients work, and at random moments the power of some nodes is cut: data that were not synced by then are lost or torn.
The nemesis's checker then judges the results that the clients got. It needs root, Linux and FUSE.

The file system must never return data that a real disk could not have kept, and must never lose synced data. The entry
point is the module ``run``. It is not imported here, so that the file system's own process starts quickly.
"""
