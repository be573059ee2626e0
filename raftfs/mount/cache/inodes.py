"""A file or directory that the kernel refers to by number, and what this mount knows of it. This knowledge holds until
the watch reports a change (``coherence``)."""

from __future__ import annotations

import errno
import secrets
import stat
import time
from typing import TYPE_CHECKING, Final, NamedTuple

from raftfs import limits
from raftfs.disk.file_attributes import CTIME, MTIME, SYMLINK_TYPE, FileAttributes, read_attributes, time_text
from raftfs.models import Entry
from raftfs.mount.kernel.channel import Refusal
from raftfs.mount.store_client import Changes, Seen, with_changes

if TYPE_CHECKING:
    from raftfs.mount.content.file_content import Content

IDENTITY: Final = "inode"
"""Metadatum of files that a mount has made or changed in place. While its value stays the same, new bytes are a new
version of the same file, and programs that have the file open read them. Without it, new bytes count as another file
that was renamed over the old one, and these programs keep the old one."""

PATH_ONLY: Final = -1  # the revision of ``Seen`` for a directory of which only the path is known


def new_identity() -> str:
    """Return a random value for ``IDENTITY``."""
    return str(secrets.randbits(52))


def decode_name(name: bytes) -> str:
    """Return a name from the kernel as text. Raises Refusal (ENAMETOOLONG, EILSEQ) if the store cannot hold it."""
    if len(name) > limits.COMPONENT_BYTES_MAX:
        raise Refusal(errno.ENAMETOOLONG)
    try:
        return name.decode()
    except UnicodeDecodeError:
        raise Refusal(errno.EILSEQ) from None


def kind_of(entry: Entry, mode: int | None) -> int:
    """Return the file type bits of ``st_mode``. Files that were not made through a mount have no stored mode: they are
    symbolic links if their content type says so, else regular files."""
    if entry.type == "directory":
        return stat.S_IFDIR
    kind = 0 if mode is None or stat.S_ISDIR(mode) else stat.S_IFMT(mode)
    return kind or (stat.S_IFLNK if entry.content_type == SYMLINK_TYPE else stat.S_IFREG)


class Linked(NamedTuple):
    """The thread that called ``link``, the inode number of its source, and a time of the event loop."""

    thread: int
    inode: int
    until_s: float


class Node:
    """A file or directory as the kernel and this mount know it (a "node" of FUSE, not a server).

    It stays in the tree while the kernel (``lookups``), the mount (``opened``), a child or a twin refers to it. All
    revisions are those of the store."""

    __slots__ = (
        "_cached_attributes",
        "cached_revision",
        "changed_ns",
        "changed_revision",
        "children",
        "content",
        "former_path",
        "has_kept_attributes",
        "inode",
        "is_current",
        "is_moved_out",
        "is_new",
        "kept_s",
        "linked",
        "looked_up_s",
        "lookups",
        "lost_errno",
        "merged_into",
        "misnamed_s",
        "moved_revision",
        "name",
        "named_s",
        "names_revision",
        "number",
        "opened",
        "other_numbers",
        "parent",
        "pending",
        "possible_names",
        "refused_thread",
        "seen",
        "twins",
        "writers",
    )  # fmt: skip

    def __init__(self, number: int, parent: Node | None, name: str, seen: Seen) -> None:
        # The kernel's name for it, never used again for another file.
        self.number = number
        # Its place: ``parent.children[name]`` is this node, except while a rename over it is being finished. ``parent``
        # is None for the mounted directory, and for a file that was removed or replaced, which programs may still use.
        self.parent, self.name = parent, name
        # The newest entry that the mount has of it. ``seen.revision`` never decreases.
        self.seen = seen
        # ``st_ino`` for programs: the store's inode number, which renames leave as it is, or one of the mount's own.
        self.inode = number if seen.entry.inode is None else seen.entry.inode
        # False if the store may have a newer entry than ``seen``.
        self.is_current = True
        # True from when a program makes it with ``-o writeback`` until it is saved, removed or given up.
        self.is_new = False
        # The errno for programs that want it saved although the store has refused it for good; 0: not refused.
        self.lost_errno = 0
        # The revision of its last move, which may be later than ``seen``; 0: this mount knows of none.
        self.moved_revision = 0
        # The known part of what a directory contains, by name.
        self.children: dict[str, Node] = {}
        # References of the kernel: one for each answer to a lookup, less those that it has given back (FORGET).
        self.lookups = 0
        # When a program has last looked up its name, and the latest time at which the store had it under that name for
        # certain. Both are times of the event loop.
        self.looked_up_s = 0.0
        self.named_s = float("-inf")
        # When the kernel was last allowed to keep its name for a moment, and when another machine's rename has last
        # made such a name wrong. ``has_kept_attributes``: the kernel may still have these.
        self.kept_s = self.misnamed_s = float("-inf")
        self.has_kept_attributes = False
        # Its path before that rename, or before it was deleted; None: not known.
        self.former_path: str | None = None
        # True if it was open when it left the mounted directory. Unlike a deleted file, it still exists in the store.
        self.is_moved_out = False
        # Of a copy that ``link`` has just made: what the caller's next ``stat`` gets (``View.note_link``).
        self.linked: Linked | None = None
        # The node that stands for this file since both were found to be the same one (``Tree.move``). ``parent`` is
        # None then.
        self.merged_into: Node | None = None
        # Other numbers that the kernel uses for it. Each belonged to a node that was merged into this one.
        self.other_numbers: list[int] = []
        # Nodes that were merged into this one while both were open. Each keeps its own unsaved bytes.
        self.twins: list[Node] = []
        # The thread that was last told ESTALE when it opened this file, which had lost its name; 0: none.
        self.refused_thread = 0
        # References of the mount: one for each open handle, one for ``content``, and one for each task that needs it.
        # ``writers`` counts the handles that may write: 0 <= writers <= opened.
        self.opened = self.writers = 0
        # The bytes of a file that is open or has unsaved changes; None for all others.
        self.content: Content | None = None
        # Changed metadata that the store does not have yet; they are saved with the next bytes.
        self.pending: Changes = {}
        # Of a directory: when its names last changed, if that is later than its metadata say; else 0.
        self.changed_ns = 0
        # Of a directory: the revision of the last known change of its names. An older answer about a name in it may be
        # wrong by now.
        self.names_revision = 0
        # Of a directory: no entry of it has changed after this revision, as far as the mount knows the changes.
        self.changed_revision = 0
        # Of a directory: a superset of its names in the store, so that any other name is free; None: not known.
        self.possible_names: set[str] | None = None
        # The ``contents_revision`` of the bytes that the kernel may have in its page cache; 0: none.
        self.cached_revision = 0
        # The result of ``attributes``, behind the entry and the pending changes from which it was read.
        self._cached_attributes: tuple[Entry | None, Changes, FileAttributes] = (None, {}, FileAttributes())

    def __repr__(self) -> str:
        return f"<Node {self.number}, {self.entry.path!r} at revision {self.seen.revision}>"

    @property
    def entry(self) -> Entry:
        return self.seen.entry

    @property
    def placed_revision(self) -> int:
        """The last revision at which it is known to have been at its place."""
        return max(self.seen.revision, self.moved_revision)

    @property
    def is_directory(self) -> bool:
        return self.entry.type == "directory"

    @property
    def metadata(self) -> dict[str, str]:
        """The metadata with the changes that are not saved yet."""
        return with_changes(self.entry.metadata, self.pending)

    @property
    def attributes(self) -> FileAttributes:
        """The mode, owner, times and device number in ``metadata``; None for each that they do not have."""
        entry, pending, attributes = self._cached_attributes
        if entry is not self.entry or pending != self.pending:
            attributes = read_attributes(self.metadata)
            self._cached_attributes = self.entry, dict(self.pending), attributes
        return attributes

    @property
    def kind(self) -> int:
        """The file type bits of ``st_mode``."""
        return kind_of(self.entry, self.attributes.mode)

    @property
    def size(self) -> int:
        """The length in bytes, with unsaved changes."""
        return self.entry.size if self.content is None else self.content.size

    @property
    def is_changed(self) -> bool:
        """Return True if programs here have changed the file in a way that the store does not have yet."""
        return self.is_new or bool(self.pending) or (self.content is not None and self.content.is_changed)

    def may_have(self, name: str) -> bool:
        """Return False if it is certain that the store has nothing of this name in this directory."""
        return self.possible_names is None or name in self.possible_names

    def gain_name(self, name: str) -> None:
        if self.possible_names is not None:
            self.possible_names.add(name)
            if len(self.possible_names) > limits.MOUNT_NAMES_MAX:
                self.possible_names = None

    def lose_name(self, name: str) -> None:
        if self.possible_names is not None:
            self.possible_names.discard(name)

    def touch(self) -> None:
        """Note that its bytes change now: the time is saved with them as mtime and ctime."""
        self.pending[MTIME] = self.pending[CTIME] = time_text(time.time_ns())

    def is_same_file(self, entry: Entry) -> bool:
        """Return True if ``entry``, which the store has at this node's path now, is the same file or directory, perhaps
        with new bytes; False if it is another one."""
        old = self.entry
        if self.seen.revision == PATH_ONLY:
            return entry.type == "directory"
        if old.type != entry.type or (old.inode != entry.inode and old.inode is not None):
            return False
        if old.contents_revision == entry.contents_revision or self.is_directory or self.writers or self.is_changed:
            return True
        identity = old.metadata.get(IDENTITY)
        return identity is not None and identity == entry.metadata.get(IDENTITY)

    def learn(self, seen: Seen, known: int) -> None:
        """Take over an entry of the same file, unless a newer one is known.

        ``known``: the revision up to which the mount has applied the store's changes. An entry that is older may have
        changed since. That change will not be reported again, so the entry does not count as current."""
        if seen.revision < self.seen.revision:
            return
        if self.seen.revision == PATH_ONLY and seen.entry.inode is not None:
            self.inode = seen.entry.inode
        has_changed = seen.entry.revision != self.entry.revision
        self.seen, self.is_current = seen, seen.revision >= known
        if has_changed and seen.entry.revision > self.names_revision:
            self.changed_ns = 0
        if has_changed and self.content is not None:
            self.content.refresh()

    def saved(self, seen: Seen, changes: Changes, known: int) -> None:
        """Take over the entry that the store has after a save. Metadata that were changed again since ``changes`` were
        sent stay pending. ``known``: as in ``learn``."""
        self.pending = {name: value for name, value in self.pending.items() if changes.get(name) != value}
        self.learn(seen, known)
        self.changed_ns = 0
        if self.parent is not None:
            self.parent.note_entry_changed(seen.revision)

    def note_entry_changed(self, revision: int) -> None:
        """Note that an entry of this directory, or its name, has changed at this revision."""
        self.changed_revision = max(self.changed_revision, revision)
