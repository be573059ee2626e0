"""What lets different installations work together: the version numbers of the data format and of the peer protocol,
which make rolling upgrades possible, and the messages of a client-only installation. Nothing here imports other parts
of raftfs at import time. Start reading at ``version_numbers``."""
