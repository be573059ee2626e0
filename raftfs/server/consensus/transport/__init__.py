"""The network between members: the peer port, its handshake, and the connections for Raft messages and bulk requests.
The handshake checks cluster, release compatibility, membership and data directory, and detects cloned members. Start
reading at ``peer_port``."""
