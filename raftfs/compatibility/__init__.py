"""The version numbers of the data format and of the peer protocol, which make rolling upgrades possible, and the format
that added each feature. Nothing here imports other parts of raftfs. Start reading at ``version_numbers``."""
