"""The network between members: the peer port and its connections for Raft messages and bulk requests. The handshake
checks cluster, release, membership and data directory, and detects clones. Start reading at ``peer_port``."""
