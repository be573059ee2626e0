"""The version numbers by which nodes of different releases negotiate their features (``docs/design/versions.md``).

A release raises each number by at most one and still supports the previous value, which allows rolling upgrades.
"""

from typing import Final

FORMAT_VERSION: Final = 11
"""The newest format of the replicated data (commands, results and tables) that this release supports."""

FORMAT_VERSION_MIN: Final = 1
"""The oldest format that this release supports. It is the first release's format, so all existing data opens."""

SERVED_FORMAT_MIN: Final = 10
"""The oldest format in which a node serves requests: that of the previous release. In an older one, it only applies its
log and switches."""

UNDECIDED: Final = 0
"""The format of a database until its log has selected one: in a new cluster, and on a new member."""

PROTOCOL_VERSION: Final = 2
"""The newest version of the peer protocol (the messages between members) that this release supports."""

PROTOCOL_VERSION_MIN: Final = max(1, PROTOCOL_VERSION - 1)
"""The oldest version of the peer protocol that this release supports."""
