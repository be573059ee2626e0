"""Local clusters for tests, demonstrations and ``raftfs dev``. Start reading at ``cluster``.

``LocalCluster`` runs real processes on loopback. It never signals a process that it did not start, and its processes
exit with it unless they were started with ``detach``.
"""

from raftfs.testing.cluster import ClusterError, LocalCluster

__all__ = ["ClusterError", "LocalCluster"]
