"""The on-disk layout of the state: the SQLite schema, the low-level access to its tables, the pack files that store
small contents, page checksums and space reclamation. The command handlers in the sibling packages decide what may
change. Start reading at ``schema``, then ``namespace`` and ``pieces``."""
