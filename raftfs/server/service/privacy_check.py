"""Fails a request to make a version private if a share or a policy keeps it readable.

This is not a rule of the state machine, which reads no policy documents, and for which ``SetPublic`` is also a step of
undoing or copying a version. A share that is created after the check is a later request to publish.
"""

from raftfs.errors import Conflict
from raftfs.models.public_access import describe_remaining, in_effect
from raftfs.server.service.public_sources import PublicSources
from raftfs.server.state import Reader
from raftfs.server.state.commands import SetPublic
from raftfs.server.state.queries.path_history import PastVersion
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import find_version_by_id


def require_private(command: SetPublic, now_ms: int, reader: Reader, *, is_applied: bool) -> None:
    """Raise Conflict if anyone could read the command's version without its own ACL."""
    path = command.path
    with reader.transaction():
        if command.version_id:
            version = reader.run_query(find_version_by_id, path, command.version_id)
            if not isinstance(version, PastVersion) or version.until is not None:
                return  # only the current version is ever public
        sources = PublicSources(reader, now_ms).explain(path, reader.run_query(stat_path, path), with_contents=False)
    # Without a name, it is the version's own ACL, or that of its bucket, which reveals only names.
    remaining = [source for source in in_effect(sources) if source.name is not None]
    if remaining:
        raise Conflict(describe_remaining(path, remaining), outcome="applied" if is_applied else "not_applied")
