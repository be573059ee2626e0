"""The Raft protocol without network or disk I/O: elections, log replication, proposals, ReadIndex and leadership
transfer. PySyncObj (``engine``) counts votes and commits entries; the other modules enforce the Raft rules that it
violates. Start reading at ``raft``."""
