"""A node that counts a relay's word as the replicas of the members behind it."""

from raftfs.fault_injection.simulation.planted.chunk_faults import relay_acknowledges_for_others
from raftfs_cli.main import main

with relay_acknowledges_for_others():
    main()
