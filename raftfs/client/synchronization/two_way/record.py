"""The local sync state, persisted between runs. Fields are only ever added, so every release can read the file."""

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from blake3 import blake3

from raftfs.client.local import durability
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.models import Bookmark
lazy from raftfs.client.export_pages import TreeEntry

_EMPTY_FILE_DIGEST: Final = blake3().hexdigest()

# A content ID is a hexadecimal digest, followed by at most one of these marks.
EXECUTABLE_MARK: Final = "x"
LINK_MARK: Final = "l"


def without_executable_mark(content_id: str) -> str:
    return content_id.removesuffix(EXECUTABLE_MARK)


def digest_of(content_id: str) -> str:
    return without_executable_mark(content_id).removesuffix(LINK_MARK)


class SyncedFile(msgspec.Struct, array_like=True, frozen=True):
    """The state of a file when it was last identical on both sides."""

    revision: FileRevision
    content_id: str  # see ``folder.compute_content_id``; empty if the file changed during its upload
    fingerprint: tuple[int, ...]  # detects local changes without reading the file

    @property
    def digest(self) -> str:
        return digest_of(self.content_id)


class VolumeIdentity(msgspec.Struct, array_like=True, frozen=True):
    """Identifies the sync root, a mount point below it, or the target directory of a symbolic link. Device numbers are
    unsuitable because they can change on reboot."""

    inode: int
    is_mount: bool


class SyncRecord(msgspec.Struct):
    """The state of both sides after the last run. Names are relative to the sync roots."""

    files: dict[str, SyncedFile] = {}
    folders: set[str] = set()
    # With ``timeline``: the store has confirmed all files up to this revision.
    revision: StoreRevision = StoreRevision(0)
    timeline: str | None = None
    volumes: dict[str, VolumeIdentity] = {}
    pending: set[str] = set()  # changes to the store that a run has started, but not confirmed
    is_merging: bool = False  # the store has diverged, and no run has finished since

    @classmethod
    def load(cls, path: Path) -> SyncRecord:
        with suppress(FileNotFoundError, msgspec.DecodeError):  # up to 0.4.0, a power cut could empty the file
            return msgspec.msgpack.decode(path.read_bytes(), type=cls)
        return cls()

    def save(self, path: Path) -> None:
        new = path.with_suffix(".new")
        try:
            new.write_bytes(msgspec.msgpack.encode(self))
            durability.flush_files([new])
        except OSError as error:
            error.filename = str(new)  # the error of a failed write names no file
            raise
        new.replace(path)
        durability.flush_directories([path.parent])

    @property
    def bookmark(self) -> Bookmark:
        """The latest position in the store's history that this record depends on."""
        if self.timeline is not None:
            return Bookmark(revision=self.revision, timeline=self.timeline)
        return Bookmark(revision=max([self.revision, *(known.revision for known in self.files.values())]))

    def set_bookmark(self, bookmark: Bookmark) -> None:
        self.revision, self.timeline = bookmark.revision, bookmark.timeline

    def record_synced_file(self, name: str, known: SyncedFile) -> None:
        self.files[name] = known
        self.pending.discard(name)

    def reset(self, *, has_diverged: bool) -> None:
        """Forget all recorded files, so that the next sync merges both sides without deleting or overwriting."""
        self.files, self.folders, self.pending = {}, set(), set()
        self.revision, self.timeline, self.is_merging = StoreRevision(0), None, has_diverged


def whole_file_digest(entry: TreeEntry) -> str | None:
    """Return the digest of a stored file's content, or None if the file has more than one chunk."""
    if not entry.size:
        return _EMPTY_FILE_DIGEST
    return entry.chunks[0][0] if len(entry.chunks) == 1 else None
