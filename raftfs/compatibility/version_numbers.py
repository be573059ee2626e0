"""Version numbers by which nodes of different releases know what they can do together; see ``docs/design/versions.md``.

A release raises each number by at most one and still supports the one before. So a cluster can be upgraded one member
at a time.
"""

from __future__ import annotations

from typing import Final

FORMAT_VERSION: Final = 5
"""The newest format of the replicated data (commands, results and tables) that this release supports."""

FORMAT_VERSION_MIN: Final = 1
"""The oldest format that this release supports: that of the first release, so all existing data can be opened."""

UNDECIDED: Final = 0
"""The format of a database while its log has not chosen one yet: in a new cluster, and on a new member."""

PROTOCOL_VERSION: Final = 2
"""The newest version of the messages between members that this release supports."""

PROTOCOL_VERSION_MIN: Final = max(1, PROTOCOL_VERSION - 1)
"""The oldest version of these messages that this release supports."""
