"""Whether public access is suspended for readers.

While a standby hides a replicator's changes, readers see an earlier tree. The restrictions of that tree apply, because
the hidden changes may remove a block before what it suspends. Those of the newest tree apply too.
"""

from raftfs.server.state.commands import Share
from raftfs.server.state.public_access import are_public_versions_suspended, is_share_suspended
from raftfs.server.state.reads.connection import ReadConnection


def read_share_suspension(db: ReadConnection, share: Share, path: str, lists: bool = False) -> bool:
    """Return True if a public share has no effect at the path; see ``is_share_suspended``."""
    return any(is_share_suspended(db, share, path, lists, at=at) for at in _revisions(db))


def read_flag_suspension(db: ReadConnection, path: str) -> bool:
    """Return True if the public flag of a version at the path has no effect."""
    return any(are_public_versions_suspended(db, path, at) for at in _revisions(db))


def _revisions(db: ReadConnection) -> set[int | None]:
    return {None, db.resolve_revision(None)}
