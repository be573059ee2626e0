"""The simulator's correctness checks. ``guarantees`` checks the nodes after every step and the clients' results at the
end. It delegates to ``cluster_time`` for timestamps, and to ``large_files`` and ``replica_counts`` for the contents and
durability of chunks. Start reading at ``guarantees``."""
