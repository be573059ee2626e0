"""The safety of ``raftfs sync``: rollbacks of the store, symbolic links, unmounted disks, the trash, and a model."""
