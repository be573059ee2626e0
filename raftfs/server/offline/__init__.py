"""Offline tools for a stopped node's data directory: check it, repair it, or recover a one-node cluster from it.

``check`` changes nothing and takes no lock, so it is the only module that may also inspect a running node's directory.
Corrupt or replaced chunks, log entries and databases are moved aside, never deleted. Start reading at ``fsck`` for
repair, and at ``recovery`` for a lost quorum.
"""
