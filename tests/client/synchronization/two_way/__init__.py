"""Safety tests for ``raftfs sync``: store rollbacks, symbolic links, unmounted disks, the trash, and a model check."""
