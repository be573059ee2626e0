"""``python -m raftfs.fault_injection.nemesis`` runs ``raftfs-nemesis``."""

import sys

from raftfs.fault_injection.nemesis.command import main

if __name__ == "__main__":
    sys.exit(main())
