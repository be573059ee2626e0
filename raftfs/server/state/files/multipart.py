"""The command ``CompleteMultipart``. The names of the uploads (``protocol.upload_names``) are part of the format."""

from raftfs.server.state.chunks.uploads import Uploads, find_upload
from raftfs.server.state.commands import Code, CompleteMultipart, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.rejections import Rejected


def complete_multipart(tree: FileTree, uploads: Uploads, context: CommandContext, command: CompleteMultipart) -> Result:
    file = command.file
    multipart_id = command.multipart_id
    if file.imported is not None:
        raise Rejected(Code.INVALID, "a multipart upload cannot become an imported version")
    upload = find_upload(tree.db, f"s3u-{multipart_id}")
    # The caller was authorized only for the file's path, so uploads to other paths are never touched.
    if upload is None or upload.path != file.path:
        detail = f"{file.path} has no multipart upload {multipart_id}: it was completed or aborted, or has expired"
        raise Rejected(Code.UPLOAD_NOT_FOUND, detail)
    if file.upload == upload.id:
        raise Rejected(Code.INVALID, "a multipart upload cannot be its own content")
    result = tree.commit_file(context, file)
    uploads.abort_with_parts(upload, (f"s3b-{multipart_id}-", f"s3p-{multipart_id}-"))
    return result
