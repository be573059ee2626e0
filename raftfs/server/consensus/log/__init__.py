"""The Raft log on disk: checksummed segment files written with group commit, the file that stores term and vote, and
the encoding of entries and membership configurations. Only entries up to ``Journal.durable_index`` survive a power
failure. Start reading at ``journal``."""
