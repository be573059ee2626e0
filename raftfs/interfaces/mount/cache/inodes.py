"""Inodes: the mount's cached state of each file or directory, valid until the watch reports a change."""

import errno
import stat
import time
from typing import Final, NamedTuple, Protocol

from raftfs import limits
from raftfs.common.disk.file_attributes import CTIME, MTIME, SYMLINK_TYPE, FileAttributes, read_attributes, time_text
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.store_client import EntryAtRevision, MetadataChanges, apply_metadata_changes
from raftfs.models import Entry

MOUNT_NAMES_MAX: Final = 100_000  # per directory that ``-o writeback`` fills without querying the store

PATH_ONLY_REVISION: Final = StoreRevision(-1)
"""The ``EntryAtRevision.revision`` of a directory of which only the path is known."""


def decode_file_name(name: bytes) -> str:
    """Decode a file name from the kernel. Raise FuseError (ENAMETOOLONG, EILSEQ) if the store cannot hold it."""
    if len(name) > limits.COMPONENT_BYTES_MAX:
        raise FuseError(errno.ENAMETOOLONG)
    try:
        return name.decode()
    except UnicodeDecodeError:
        raise FuseError(errno.EILSEQ) from None


def file_type_of(entry: Entry, mode: int | None) -> int:
    """Return the file type bits of ``st_mode``. Files that were not created through a mount have no stored mode: they
    are symbolic links if their content type says so, and regular files otherwise."""
    if entry.type == "directory":
        return stat.S_IFDIR
    kind = 0 if mode is None or stat.S_ISDIR(mode) else stat.S_IFMT(mode)
    return kind or (stat.S_IFLNK if entry.content_type == SYMLINK_TYPE else stat.S_IFREG)


def _may_forbid_more(before: FileAttributes, after: FileAttributes) -> bool:
    """Return True unless every user certainly retains all permissions."""
    if (before.uid, before.gid) != (after.uid, after.gid):
        return True
    if before.mode is None or after.mode is None:
        return before.mode != after.mode
    return bool(before.mode & ~after.mode or after.mode & ~before.mode & stat.S_ISVTX)


class LinkStatOverride(NamedTuple):
    """The inode number to report in the next ``stat`` of the thread that called ``link``; it expires at ``until_s``."""

    thread: int
    st_ino: int
    until_s: float


class InodeContent(Protocol):
    """The part of ``FileContent`` that is used through an inode. ``OpenFiles`` owns the object and uses the rest."""

    @property
    def size(self) -> int: ...

    @property
    def is_dirty(self) -> bool: ...

    def refresh(self) -> None: ...

    def new_file_data(self) -> bytes: ...

    def mark_saved(self, observed: EntryAtRevision, changes: MetadataChanges) -> None: ...

    async def wait_for_save(self) -> None: ...

    async def prepare_for_unlink(self) -> None: ...


class Inode:
    """A file or directory as the kernel and the mount know it.

    It stays in the ``InodeTable`` while the kernel (``lookup_count``), the mount (``ref_count``), a child or an open
    duplicate references it. All revisions are the store's, and all ``_s`` times are event loop times.
    """

    __slots__ = (
        "_cached_attributes",
        "_is_current",
        "alias_ids",
        "attributes_cached_s",
        "children",
        "children_revision",
        "content",
        "estale_thread",
        "former_path",
        "granted_revision",
        "granted_s",
        "has_local_mtime",
        "is_access_current",
        "is_moved_out",
        "is_new",
        "kernel_cached_s",
        "kernel_has_attributes",
        "link_override",
        "looked_up_s",
        "lookup_count",
        "merged_into",
        "moved_revision",
        "name",
        "name_lost_s",
        "name_stale_s",
        "name_verified_s",
        "names_changed_ns",
        "names_revision",
        "node_id",
        "observed",
        "old_access_s",
        "open_duplicates",
        "page_cache_revision",
        "parent",
        "pending_metadata",
        "possible_names",
        "ref_count",
        "retry_lookup_s",
        "save_errno",
        "st_ino",
        "uncached_until_s",
        "writers",
    )

    def __init__(self, node_id: int, parent: Inode | None, name: str, observed: EntryAtRevision) -> None:
        self.node_id = node_id  # the kernel's ID for this inode; never reused
        # ``parent.children[name]`` is this inode, except while a rename over it is being completed. ``parent`` is None
        # for the mounted directory, and for a deleted or replaced file, which programs may still use.
        self.parent, self.name = parent, name
        # The newest known entry. Its revision never decreases.
        self.observed = observed
        # The store's inode number, which survives renames, or one that the mount has assigned.
        self.st_ino = node_id if observed.entry.inode is None else observed.entry.inode
        # False if the store may have a newer entry than ``observed``.
        self._is_current = True
        # Like ``is_current``, for the mode, owner and group. A change of a directory's names does not affect them.
        self.is_access_current = True
        # True from its creation with ``-o writeback`` until it is saved, deleted or discarded.
        self.is_new = False
        # The errno that saving reports after the store has permanently rejected the file; otherwise 0.
        self.save_errno = 0
        # The revision of its last known move, which may be later than ``observed``; otherwise 0.
        self.moved_revision = StoreRevision(0)
        # The known part of a directory's contents.
        self.children: dict[str, Inode] = {}
        # The kernel's references: one per lookup reply, minus those returned with FORGET.
        self.lookup_count = 0
        self._init_kernel_cache_state()
        # Its path under an outdated name that the kernel has cached, or before it was deleted, if known.
        self.former_path: str | None = None
        # True if it was open when it left the mounted directory. Unlike a deleted file, it still exists in the store.
        self.is_moved_out = False
        # For a copy that ``link`` has just created; see ``CachedView.fake_hard_link_inode_once``.
        self.link_override: LinkStatOverride | None = None
        # The inode that has represented this file since ``InodeTable.move`` merged them. ``parent`` is then None.
        self.merged_into: Inode | None = None
        # The node IDs of inodes that were merged into this one, which the kernel may still use.
        self.alias_ids: list[int] = []
        # Inodes that were merged into this one while both were open. Each retains its own unsaved data.
        self.open_duplicates: list[Inode] = []
        # The last thread that got ESTALE for opening this file after it was unlinked; otherwise 0.
        self.estale_thread = 0
        # The mount's references: one per open handle, one for ``content``, and one per task that needs the inode.
        # ``writers`` counts the writable handles: 0 <= writers <= ref_count.
        self.ref_count = self.writers = 0
        # Set only while the file is open or has unsaved changes.
        self.content: InodeContent | None = None
        # Metadata changes that will be saved with the next data.
        self.pending_metadata: MetadataChanges = {}
        # For directories: when a name last changed, if that is later than ``entry`` says; otherwise 0.
        self.names_changed_ns = 0
        # True if the store has not recorded that change, because the name is not saved yet.
        self.has_local_mtime = False
        # For directories: the revision of the last known name change. Older responses about a name may be outdated.
        self.names_revision = StoreRevision(0)
        # For directories: no child is known to have changed after this revision.
        self.children_revision = StoreRevision(0)
        # For directories: a superset of the names in the store, so any other name is free. None if unknown.
        self.possible_names: set[str] | None = None
        # The ``contents_revision`` of the data that the kernel may have in its page cache; otherwise 0.
        self.page_cache_revision = FileRevision(0)
        # The entry and pending changes from which ``attributes`` was last computed, and the result.
        self._cached_attributes: tuple[Entry | None, MetadataChanges, FileAttributes] = (None, {}, FileAttributes())

    def _init_kernel_cache_state(self) -> None:
        # When a program last looked up its name, and the last time that the store certainly had it under that name.
        self.looked_up_s = 0.0
        self.name_verified_s = float("-inf")
        # When a retry after ESTALE looked up its name, unless the kernel was allowed to cache the name since.
        self.retry_lookup_s = float("-inf")
        # Until when the kernel may have its present name cached.
        self.kernel_cached_s = float("-inf")
        # When the mount learned that a cached name was outdated, and until when the kernel may have used that name.
        self.name_lost_s = self.name_stale_s = float("-inf")
        # True if the kernel was allowed to cache its attributes since ``open`` last invalidated them.
        self.kernel_has_attributes = False
        # When the kernel was last allowed that, unless they were invalidated since, and for which version (0: several).
        self.granted_s = float("-inf")
        self.granted_revision = FileRevision(0)
        # Until when the kernel may check permissions against attributes that it was already given, however briefly.
        self.attributes_cached_s = float("-inf")
        # The same, for attributes that permit something which another client has forbidden since.
        self.old_access_s = float("-inf")
        # Until then, the kernel may not cache its attributes, because a call is being retried after ESTALE.
        self.uncached_until_s = float("-inf")

    def __repr__(self) -> str:
        return f"<Inode {self.node_id}, {self.entry.path!r} at revision {self.observed.revision}>"

    @property
    def is_current(self) -> bool:
        return self._is_current

    @is_current.setter
    def is_current(self, is_current: bool) -> None:
        self._is_current = self.is_access_current = is_current

    def note_times_outdated(self) -> None:
        """Record that the store has a later time for this directory's last change of names."""
        self._is_current = False

    @property
    def entry(self) -> Entry:
        return self.observed.entry

    @property
    def last_revision_at_path(self) -> StoreRevision:
        """The last revision at which the file is known to have had this parent and name."""
        return max(self.observed.revision, self.moved_revision)

    @property
    def is_directory(self) -> bool:
        return self.entry.type == "directory"

    @property
    def metadata(self) -> dict[str, str]:
        """The metadata, including unsaved changes."""
        return apply_metadata_changes(self.entry.metadata, self.pending_metadata)

    @property
    def attributes(self) -> FileAttributes:
        """The mode, owner, times and device number from ``metadata``; missing ones are None."""
        entry, pending, attributes = self._cached_attributes
        if entry is not self.entry or pending != self.pending_metadata:
            attributes = read_attributes(self.metadata)
            self._cached_attributes = self.entry, dict(self.pending_metadata), attributes
        return attributes

    @property
    def file_type(self) -> int:
        return file_type_of(self.entry, self.attributes.mode)

    @property
    def size(self) -> int:
        """The length in bytes, including unsaved changes."""
        return self.entry.size if self.content is None else self.content.size

    @property
    def is_dirty(self) -> bool:
        return self.is_new or bool(self.pending_metadata) or (self.content is not None and self.content.is_dirty)

    def may_have_child_named(self, name: str) -> bool:
        """Return False if the store certainly has no such name in this directory."""
        return self.possible_names is None or name in self.possible_names

    def note_possible_child_name(self, name: str) -> None:
        if self.possible_names is not None:
            self.possible_names.add(name)
            if len(self.possible_names) > MOUNT_NAMES_MAX:
                self.possible_names = None

    def drop_possible_child_name(self, name: str) -> None:
        if self.possible_names is not None:
            self.possible_names.discard(name)

    def touch(self) -> None:
        """Set mtime and ctime to now; they are saved with the next data."""
        self.pending_metadata[MTIME] = self.pending_metadata[CTIME] = time_text(time.time_ns())

    def set_local_mtime(self, time_ns: int) -> None:
        """Show the time of a name change that the store has not recorded, until the directory gets a new version."""
        self.names_changed_ns = time_ns
        self.has_local_mtime = True

    def update_entry(self, observed: EntryAtRevision, applied_revision: StoreRevision) -> None:
        """Update the inode from a store entry of the same file, unless a newer entry is known. An entry from before
        ``applied_revision``, the last revision that the watch reported, does not count as current: it may have changed
        since, and the watch will not report that change again."""
        if observed.revision < self.observed.revision:
            return
        if self.observed.revision == PATH_ONLY_REVISION and observed.entry.inode is not None:
            self.st_ino = observed.entry.inode
        has_changed = observed.entry.revision != self.entry.revision
        before = self.attributes if has_changed else None
        self.observed, self.is_current = observed, observed.revision >= applied_revision
        if before is not None and _may_forbid_more(before, self.attributes):
            self.old_access_s = max(self.old_access_s, self.attributes_cached_s)
        if self.has_local_mtime:
            has_latest_mtime = has_changed and observed.entry.revision > self.names_revision
        else:
            has_latest_mtime = observed.revision >= self.names_revision
        if has_latest_mtime:
            self.names_changed_ns = 0
        if has_changed and self.content is not None:
            self.content.refresh()

    def mark_saved(self, observed: EntryAtRevision, changes: MetadataChanges, applied_revision: StoreRevision) -> None:
        """Apply the entry that a save returned. Metadata modified after ``changes`` was sent stays pending."""
        unsaved = {name: value for name, value in self.pending_metadata.items() if changes.get(name) != value}
        self.pending_metadata = changes | unsaved  # so that these do not count as another client's changes
        self.update_entry(observed, applied_revision)
        self.pending_metadata = unsaved
        if self.names_revision <= observed.revision:
            self.names_changed_ns = 0
        if self.parent is not None:
            self.parent.note_child_changed(observed.revision)

    def note_child_changed(self, revision: StoreRevision) -> None:
        self.children_revision = max(self.children_revision, revision)
