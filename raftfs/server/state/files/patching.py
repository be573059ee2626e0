"""The commands that patch a file and compact its patches. See ``patches`` for the tables.

Compaction never changes the bytes of a content. Its only precondition is therefore that the content exists, and a file
can be patched further while the leader prepares a compaction.
"""

from collections.abc import Sequence

from raftfs.server.state.chunks.uploads import Uploads
from raftfs.server.state.commands import Code, CompactPatches, Patch, PatchFile, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.rejections import Rejected, check_content_type, check_metadata, check_path, check_range
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.patches import PATCH_ROW_BYTES_MAX, PatchedContent, find_patched, is_range_patched


class FilePatcher:
    """Applies patches and their compaction. The cost of a patch does not depend on the size of the file."""

    def __init__(self, tree: FileTree, uploads: Uploads) -> None:
        self._tree, self._db, self._meta, self._uploads = tree, tree.db, tree.meta, uploads

    def patch(self, context: CommandContext, command: PatchFile) -> Result:
        file, rules = command.file, self._meta.rules
        check_path(file.path, rules)
        check_metadata(file.metadata, rules)
        check_content_type(file.content_type, rules)
        check_range("size", file.size, 0, rules.file_bytes_max)
        if len(file.sources) != 1 or file.data is not None or file.upload is not None:
            raise Rejected(
                Code.INVALID, "a patched file must have exactly one source, and no data other than its patches"
            )
        resolved = self._tree.check_commit(context, file)
        source = namespace.find(self._db, file.sources[0].path)
        assert source is not None, "check_commit has found it"
        if source.content is None:
            raise Rejected(Code.IS_A_DIRECTORY, f"{file.sources[0].path} is a directory")
        _check_patch_ranges(command.patches, source.size, file.size)
        patched = find_patched(self._db, source.content)
        if patched is not None and not patched.accepts_more_patches(source.size):
            raise Rejected(
                Code.SOURCE_CHANGED,
                f"{file.sources[0].path} accepts no more patches until the existing ones have been compacted "
                "(patches are small writes that are stored separately from the file's chunks)",
            )
        series = self._start_patch_series(source.content) if patched is None else patched.series
        return self._tree.commit(context, file, resolved, self._add_patches(series, command.patches, file.size))

    def _start_patch_series(self, base: int) -> int:
        series = self._meta.allocate_content_id()  # a content id, so that ``content_freed`` can list it
        # The base's own version may be pruned long before the patched ones.
        self._tree.contents.add_reference(base)
        self._db.execute("INSERT INTO series VALUES (?, ?, NULL, 0, 0, 0)", (series, base))
        return series

    def _add_patches(self, series: int, patches: Sequence[Patch], size: int) -> int:
        """Append patches to a series, and return a new content that includes the series up to these patches."""
        chunk_bytes, row_bytes = self._meta.rules.chunk_bytes, PATCH_ROW_BYTES_MAX
        rows = [
            (patch.offset + at, patch.data[at : at + row_bytes])
            for patch in patches
            for at in range(0, len(patch.data), row_bytes)
        ]
        changed = {at - at % chunk_bytes for offset, data in rows for at in (offset, offset + len(data) - 1)}
        chunks = sum(
            not is_range_patched(self._db, series, INTEGER_MAX, start, start + chunk_bytes) for start in changed
        )
        for offset, data in rows:
            last = self._tree.create_inline_content(data)
            self._db.execute("INSERT INTO patch VALUES (?, ?, ?, ?)", (series, offset, len(data), last))
        content = self._meta.allocate_content_id()
        self._db.execute("INSERT INTO patched VALUES (?, ?, ?, ?)", (content, series, last, size))
        self._db.execute(
            "UPDATE series SET newest = ?, patches = patches + ?, bytes = bytes + ?, chunks = chunks + ? WHERE id = ?",
            (content, len(rows), sum(len(data) for _, data in rows), chunks, series),
        )
        return content

    def compact(self, _context: CommandContext, command: CompactPatches) -> Result:
        check_range("content", command.content, 1, self._meta.last_content)
        patched = find_patched(self._db, command.content)
        if patched is None:
            raise Rejected(
                Code.NOT_FOUND, f"content {command.content} has no patches; they may already have been compacted"
            )
        self._uploads.require_upload_size(command.upload, patched.size)
        self._db.execute(
            "UPDATE content_chunk SET content = ? WHERE content = ?",
            (patched.content, self._uploads.finish_into_content(command.upload)),
        )
        # Rebase first, so that the removal sees whether the old series is now unused, and releases its base.
        self._rebase_later_patches(patched)
        self._tree.contents.remove_from_patch_series(patched)
        return Result(Code.OK, self._meta.revision)

    def _rebase_later_patches(self, compacted: PatchedContent) -> None:
        """Move the patches that follow a compacted content into a new series based on that content."""
        old = {"old": compacted.series, "last": compacted.last}
        if not self._db.execute("SELECT 1 FROM patched WHERE series = :old AND last > :last", old).fetchone():
            return
        both = old | {"new": self._start_patch_series(compacted.content), "chunk": self._meta.rules.chunk_bytes}
        self._db.execute("UPDATE patched SET series = :new WHERE series = :old AND last > :last", both)
        self._db.execute("UPDATE patch SET series = :new WHERE series = :old AND content > :last", both)
        self._db.execute(
            "UPDATE series SET (patches, bytes, chunks) = ("
            "SELECT count(*), sum(length), count(DISTINCT offset / :chunk) FROM patch WHERE series = :new),"
            " newest = (SELECT newest FROM series WHERE id = :old) WHERE id = :new",
            both,
        )
        self._db.execute("UPDATE series SET newest = NULL WHERE id = :old", both)


def _check_patch_ranges(patches: Sequence[Patch], old_size: int, size: int) -> None:
    """Reject patches that are out of order or out of bounds, or that leave a hole past the old end of the file."""
    if not patches:
        raise Rejected(Code.INVALID, "a patched file must have at least one patch")
    end = 0
    for patch in patches:
        check_range("offset of a patch", patch.offset, end, max(end, old_size))
        check_range("length of a patch", len(patch.data), 1, size - patch.offset)
        end = patch.offset + len(patch.data)
    if max(end, old_size) < size:
        raise Rejected(
            Code.INVALID, f"neither the source nor a patch covers the bytes from {max(end, old_size)} to {size}"
        )
