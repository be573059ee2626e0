"""Lets a caller that may not publish write with the ACL ``public-read`` where that ACL has no effect.

Many applications send it with every upload, because MinIO ignores it. The version is stored as private, so that it does
not become public when the bucket stops ignoring ACLs.
"""

from msgspec.structs import replace

from raftfs.server.service.caller import Caller
from raftfs.server.state import Reader, commands
from raftfs.server.state.commands import Command
from raftfs.server.state.public_access import are_new_acls_ignored


def without_ignored_acls[C: Command](command: C, caller: Caller, reader: Reader) -> C:
    """Return the command without the public flags that the caller may not set, and that would have no effect."""
    changes: dict[str, object]
    match command:
        case commands.CommitFile(public=True, path=path) | commands.Copy(public=True, target=path):
            # Without ``put``, the denial must not depend on the bucket's settings, which it would reveal.
            lacks_only_publish = caller.has_role("put", path) and not caller.has_role("publish", path)
            if not lacks_only_publish or not reader.run_query(are_new_acls_ignored, path):
                return command
            changes = {"public": False}
        case _ if isinstance(command, commands.WrappedWrite) and command.file.public:
            changes = {"file": without_ignored_acls(command.file, caller, reader)}
        case commands.Transaction(operations=operations):
            changes = {"operations": [without_ignored_acls(one, caller, reader) for one in operations]}
        case _:
            return command
    return replace(command, **changes)
