"""A node that counts a relay's word as the replicas of the members behind it."""

from raftfs_cli.main import main
from tests.fault_injection.simulation.planted.chunk_faults import relay_acknowledges_for_others

with relay_acknowledges_for_others():
    main()
