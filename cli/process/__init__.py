"""The lifecycle of a ``raftfs`` process: start-up optimizations, launching a server, configuration warnings, logging,
signal handling, graceful shutdown and systemd notifications. Start reading at ``serving``."""
