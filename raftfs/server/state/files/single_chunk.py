"""The command that writes a file of one chunk, which needs no upload."""

from raftfs.server.state.chunks.uploads import Uploads
from raftfs.server.state.commands import Code, CommitChunk, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.rejections import Rejected, check_content_type, check_metadata, check_path


def commit_chunk(tree: FileTree, uploads: Uploads, context: CommandContext, command: CommitChunk) -> Result:
    """Apply a ``CommitChunk``. It leaves the same rows as an upload of the chunk followed by a ``CommitFile``."""
    file, chunk, rules = command.file, command.chunk, tree.meta.rules
    check_path(file.path, rules)
    check_metadata(file.metadata, rules)
    check_content_type(file.content_type, rules)
    if file.data is not None or file.upload is not None or file.sources or file.size != chunk.length:
        raise Rejected(Code.INVALID, "a file of one chunk must have the size of that chunk, and no other content")
    uploads.validate_chunk_ref(chunk)
    resolved = tree.check_commit(context, file)
    try:
        uploads.placement.require_enough_replicas(command.held_by)
    except Rejected as rejection:
        raise Rejected(Code.TOO_FEW_REPLICAS, rejection.detail) from None
    content = tree.meta.allocate_content_id()
    tree.db.execute("INSERT INTO content_chunk VALUES (?, 0, ?, ?)", (content, chunk.digest, chunk.length))
    uploads.add_chunk_reference(chunk)
    return tree.commit(context, file, resolved, content)
