"""The command ``CopyVersion``: a write that shares the content of another version, so it needs no new replicas."""

from collections.abc import Callable, Collection
from typing import TypeAlias

from msgspec.structs import replace

from raftfs.common.protocol.object_metadata import metadata_for_copy
from raftfs.server.state.commands import AppliedOperation, Code, CopySource, CopyVersion, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.object_conditions import require_condition
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.queries.path_history import Removal
from raftfs.server.state.queries.version_lookup import FoundVersion
from raftfs.server.state.rejections import Rejected, check_content_type, check_metadata, check_path
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow

FindVersions: TypeAlias = Callable[[CommandContext, str, Collection[str]], dict[str, FoundVersion]]


def copy_version(tree: FileTree, find_versions: FindVersions, context: CommandContext, command: CopyVersion) -> Result:
    file = command.file
    source = command.source
    rules = tree.meta.rules
    check_path(file.path, rules)
    check_path(source.path, rules)
    check_content_type(file.content_type, rules)
    if file.size or file.data is not None or file.upload is not None or file.imported is not None:
        raise Rejected(Code.INVALID, "a copy has no size, content or times of its own")

    original = _require_source(tree, find_versions, context, source)
    assert original.content is not None, "it is a file"
    stat = namespace.to_stat(source.path, original)
    if source.revision not in (None, stat.revision):
        raise Rejected(Code.SOURCE_CHANGED, f"{source.path} has changed and is no longer at revision {source.revision}")
    if source.condition is not None:
        require_condition(stat, source.condition)

    metadata = metadata_for_copy(
        stat.metadata, file.metadata, replace_metadata=command.replace_metadata, replace_tags=command.replace_tags
    )
    check_metadata(metadata, rules)
    file = replace(file, size=stat.size, metadata=metadata)
    if not command.replace_metadata:
        file = replace(file, content_type=stat.content_type)
    resolved = tree.check_commit(context, file)

    version_id = tree.version_ids.shown_id(source.path, original)
    tree.contents.add_reference(original.content)
    result = tree.commit(context, file, resolved, original.content)
    # Without the source's metadata, which erasure would have to find in the stored result.
    copied = AppliedOperation(Code.OK, False, stat.inode, stat.size, stat.revision, version_id)
    return replace(result, operations=[copied])


def _require_source(
    tree: FileTree, find_versions: FindVersions, context: CommandContext, source: CopySource
) -> VersionRow:
    if not source.version_id:
        present = namespace.find(tree.db, source.path)
        if present is None or present.is_directory:
            raise Rejected(Code.NOT_FOUND, f"there is no file {source.path}")
        return present
    found = find_versions(context, source.path, [source.version_id]).get(source.version_id)
    if found is None or isinstance(found.entry, Removal):
        raise Rejected(Code.NOT_FOUND, f"{source.path} has no version {source.version_id!r}")
    if source.must_be_current and found.entry.until is not None:
        raise Rejected(Code.FORBIDDEN, f"permission denied: this request requires get-versions:{source.path}")
    return found.entry.version
