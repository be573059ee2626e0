"""Cluster administration and health: the members' status reports, membership changes, changes of the placement table,
data format upgrades, and the monitors that react to full disks and wrong clocks. Raft itself is in
``raftfs.server.consensus``. Start reading at ``status``, which the other modules use to query the members."""
