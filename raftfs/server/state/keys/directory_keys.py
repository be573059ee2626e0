"""``PutDirectoryKey``: stores an S3 key that ends with a slash as a directory with metadata."""

from msgspec.structs import replace

from raftfs.common.disk.file_attributes import ownership_of
from raftfs.compatibility.formats import Since
from raftfs.server.state import commands as c
from raftfs.server.state.commands import Code, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.object_conditions import require_condition
from raftfs.server.state.files.tree import FileTree, require_existing, require_revision_matches
from raftfs.server.state.guards import Handler
from raftfs.server.state.rejections import check_path
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow


def put_directory_key(tree: FileTree, run_step: Handler, context: CommandContext, command: c.PutDirectoryKey) -> Result:
    path = command.path
    check_path(path, tree.meta.rules)
    tree.require_bucket_of(path)
    present = namespace.find(tree.db, path)
    if command.condition is not None:
        require_condition(namespace.to_stat(path, require_existing(path, present)), command.condition)
    if command.if_match is not None:
        require_revision_matches(path, present, command.if_match)
    create = c.MakeDirectory(path, parents=True, exist_ok=not command.if_absent)
    metadata = command.metadata
    if present is not None and tree.meta.format >= Since.DIRECTORY_OWNERSHIP:
        metadata = ownership_of(namespace.decode_record(present.metadata).metadata) | metadata
    attributes = replacing_attributes(path, present, metadata, is_public=command.public)
    result = run_step(context, c.Transaction([], [create, *attributes]))
    if result.code is not Code.OK:
        return result
    stored = namespace.current_version(tree.db, result.operations[-1].inode)
    return replace(result, stat=namespace.to_stat(path, stored), operations=[])


def replacing_attributes(
    path: str, present: VersionRow | None, metadata: dict[str, str], *, is_public: bool
) -> list[c.Operation]:
    """Return the operations that leave a directory with exactly these attributes."""
    old = {} if present is None else namespace.decode_record(present.metadata).metadata
    return [c.SetMetadata(path, {**dict.fromkeys(old), **metadata}), c.SetPublic(path, is_public)]
