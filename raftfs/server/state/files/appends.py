"""``Append`` and ``CompactAppends``. See ``pieces`` for how the versions of a growing file share their data."""

from blake3 import blake3

from raftfs.common import paths
from raftfs.server.state.chunks.uploads import Uploads
from raftfs.server.state.commands import Append, Code, CompactAppends, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.erasure.batches import is_truncated_by_erasure
from raftfs.server.state.files.attributes import metadata_after_append
from raftfs.server.state.files.quotas import Usage
from raftfs.server.state.files.tree import FileTree, ResolvedPath, require_revision_matches
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.storage.corrupt_contents import mark_content_prefix_unknown
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.tables.patches import find_patched
from raftfs.server.state.tables.pieces import append_inline, content_size, read_pieces


class AppendCommandHandler:
    """Applies appends and their compaction. The cost of an append does not depend on the size of the file."""

    def __init__(self, tree: FileTree, uploads: Uploads) -> None:
        self._tree = tree
        self._db = tree.db
        self._meta = tree.meta
        self._uploads = uploads

    def append(self, context: CommandContext, command: Append) -> Result:
        resolved = self._validate_and_resolve_append(context, command)
        old = resolved.present
        if old is not None and command.size == 0:
            if command.upload is not None:
                self._uploads.finish_into_content(command.upload)
            return Result(Code.OK, self._meta.revision, namespace.to_stat(command.path, old))
        revision = self._meta.allocate_revision()
        now = self._meta.clock_ms
        if old is None:
            content = self._tree.create_content_from_command(command)
            inode = self._meta.allocate_inode()
            new = VersionRow(inode, revision, command.size, now, now, content, command.content_type, None)
            metadata = dict[str, str]()
        else:
            content = self._extend_content(context, old, command)
            new = old._replace(rev_from=revision, size=old.size + command.size, modified_ms=now, content=content)
            metadata = metadata_after_append(namespace.decode_record(old.metadata).metadata, self._meta.format)
        record = self._tree.new_record(context, command.path, revision, metadata, old)
        new = new._replace(metadata=namespace.encode_record(record))
        self._tree.put_version(context, resolved, new, revision)
        return Result(Code.CREATED if old is None else Code.OK, revision, namespace.to_stat(command.path, new))

    def _validate_and_resolve_append(self, context: CommandContext, command: Append) -> ResolvedPath:
        rules = self._meta.rules
        check_path(command.path, rules)
        self._tree.validate_content_fields(command)
        check_range("size of the appended data", command.size, 0, rules.append_bytes_max)
        if command.path == paths.ROOT:
            raise Rejected(Code.IS_A_DIRECTORY, "/ is a directory")
        resolved = self._tree.resolve(command.path, command.parents)
        old = resolved.present
        if old is not None and old.is_directory:
            raise Rejected(Code.IS_A_DIRECTORY, f"{command.path} is a directory")
        if command.if_match is not None:
            require_revision_matches(command.path, old, command.if_match)
        if old is None and not command.create:
            raise Rejected(Code.NOT_FOUND, f"{command.path} does not exist")
        size = 0 if old is None else old.size
        if command.offset not in (None, size):
            raise Rejected(
                Code.PRECONDITION_FAILED, f"{command.path} has {size} bytes, but {command.offset} were expected"
            )
        check_range("size of the file", size + command.size, 0, rules.file_bytes_max)
        kept = self._tree.usage_to_keep(command.path, resolved)
        self._tree.quotas.check(context, command.path, resolved.chain, Usage(old is None, command.size), kept)
        if command.upload is not None:
            self._uploads.require_upload_size(command.upload, command.size)
        if old is not None and command.size and self._needs_content_fork(old):
            self._check_content_fork_limit(context, old)
        return resolved

    def _needs_content_fork(self, old: VersionRow) -> bool:
        """Return True if appending to ``old`` needs a separate content, because another version that shares its content
        has already appended to it (even if erasure has since truncated those bytes)."""
        assert old.content is not None
        return old.size > 0 and (
            content_size(self._db, old.content) > old.size or is_truncated_by_erasure(self._db, self._meta, old.content)
        )

    def _check_content_fork_limit(self, context: CommandContext, old: VersionRow) -> None:
        """Reject the command if the version has too many pieces to fork its content (see ``_fork_shared_content``)."""
        maximum = self._meta.rules.copy_entries_max
        pieces = self._db.execute(
            "SELECT count(*) FROM (SELECT 1 FROM content_chunk WHERE content = ? AND offset < ? LIMIT ?)",
            (old.content, old.size, maximum + 1),
        ).fetchone()[0]
        self._tree.count_copied_entries_or_reject(
            context,
            pieces,
            f"the file has more than {maximum} chunks and shares them with a copy that has since been appended to: "
            "rewrite the file instead of appending to it",
        )

    def _extend_content(self, context: CommandContext, old: VersionRow, command: Append) -> int:
        """Return a content that consists of the old bytes followed by the appended ones."""
        content = old.content
        assert content is not None
        if old.size == 0:
            return self._tree.create_content_from_command(command)
        # Bytes are only ever added behind the longest version, so those of the other versions never change.
        if self._needs_content_fork(old):
            content = self._fork_shared_content(old)
        else:
            self._tree.contents.add_reference(content)
        if command.data is not None:
            self._append_inline(content, old.size, command.data)
        else:
            assert command.upload is not None
            moved = self._db.execute(
                "UPDATE content_chunk SET content = ?, offset = offset + ? WHERE content = ?",
                (content, old.size, self._uploads.finish_into_content(command.upload)),
            )
            self._tree.count_searched_rows(context, moved.rowcount)
        return content

    def _append_inline(self, content: int, offset: int, data: bytes) -> None:
        append_inline(self._db, content, offset, data, self._meta.rules.appended_row_bytes_max)

    def _fork_shared_content(self, old: VersionRow) -> int:
        """Create a separate content for a version whose content has grown beyond it. The new content shares the chunks,
        and may use only a prefix of the last one."""
        assert old.content is not None
        content = self._meta.allocate_content_id()
        if (patched := find_patched(self._db, old.content)) is not None:
            row = (content, patched.series, patched.last, patched.size)
            self._db.execute("INSERT INTO patched VALUES (?, ?, ?, ?)", row)
        with self._db.packs.tolerating_corruption() as corruptions:
            pieces = read_pieces(self._db, old.content, 0, old.size)
        if corruptions:
            mark_content_prefix_unknown(self._db, content, min(corruptions[0].length, old.size))
        for piece in pieces:
            length = min(piece.length, old.size - piece.offset)
            if piece.data is not None:
                self._append_inline(content, piece.offset, piece.data[:length])
            else:
                self._db.execute(
                    "INSERT INTO content_chunk VALUES (?, ?, ?, ?)", (content, piece.offset, piece.digest, length)
                )
                self._uploads.add_chunk_reference(piece.chunk)
                self._db.chunk_cuts += 1
        return content

    def compact(self, _context: CommandContext, command: CompactAppends) -> Result:
        chunk, start, stop = command.chunk, command.offset, command.offset + command.chunk.length
        self._uploads.validate_chunk_ref(chunk)
        self._uploads.placement.require_enough_replicas(command.held_by)
        check_range("offset", start, 0, self._meta.rules.file_bytes_max)
        check_range("content", command.content, 1, self._meta.last_content)
        with self._db.packs.tolerating_corruption() as corruptions:
            pieces = read_pieces(self._db, command.content, start, stop)
        data = pieces[0].data if pieces and pieces[0].offset == start else None
        if data is None or len(data) < chunk.length:
            raise Rejected(Code.NOT_FOUND, f"content {command.content} has no inline bytes from {start} to {stop}")
        # Corrupt bytes cannot be compared. The leader has hashed its own replica, so the other members find a match.
        if not corruptions and blake3(data[: chunk.length]).digest() != chunk.digest:
            raise Rejected(Code.INVALID, f"chunk {chunk.digest.hex()} does not match the bytes that it would replace")
        if start == 0:
            self._tree.contents.drop_initial_inline_bytes(command.content)
            if corruptions and corruptions[0].length > stop:
                mark_content_prefix_unknown(self._db, command.content, corruptions[0].length)
        self._db.execute(
            "DELETE FROM content_appended WHERE content = ? AND offset >= ? AND offset < ?",
            (command.content, start, stop),
        )
        self._db.execute(
            "INSERT INTO content_chunk VALUES (?, ?, ?, ?)", (command.content, start, chunk.digest, chunk.length)
        )
        self._uploads.add_chunk_reference(chunk)
        if rest := data[chunk.length :]:
            self._db.execute("INSERT INTO content_appended VALUES (?, ?, ?)", (command.content, stop, rest))
        return Result(Code.OK, self._meta.revision)
