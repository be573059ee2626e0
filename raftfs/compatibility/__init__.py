"""Compatibility with earlier releases: the version numbers of the data format and of the peer protocol, which make
rolling upgrades possible, the import aliases that keep former module names working, and the earlier names of client
methods. Nothing here imports other parts of raftfs at import time. Start reading at ``version_numbers``."""
