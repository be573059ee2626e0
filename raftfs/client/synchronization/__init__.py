"""The engine of ``raftfs sync``: one-way sync between a local directory and the store (``local_sync``), between two
directories in one or two stores (``remote_sync``), and bidirectional sync (``two_way``). It also owns delta downloads
of large files and the guard against mass deletion. Start reading at ``local_sync``."""

lazy from raftfs.client.synchronization import methods as methods
