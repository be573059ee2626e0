"""The data of an open file: read from the store, modified in memory, and saved on ``close`` or ``fsync``.

A hole is saved as repeated references to one upload of zeros.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import mmap
import stat
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from raftfs import limits
from raftfs.client import Held, Slice
from raftfs.client.api.compose import Part
from raftfs.client.http.encoding import guess_type
from raftfs.disk.file_attributes import MODE, for_new_contents
from raftfs.errors import (
    Conflict,
    InvalidRequest,
    IsADirectory,
    LeaseLost,
    NotADirectory,
    NotFound,
    PreconditionFailed,
    Pruned,
    RaftfsError,
    UploadNotFound,
)
from raftfs.models import Entry
from raftfs.mount.cache.inode_table import Tree
from raftfs.mount.cache.inodes import IDENTITY, Node, new_identity
from raftfs.mount.cache.validation import Freshness
from raftfs.mount.content.dirty_extents import PIECE_BYTES_MAX, Draft, Piece, Sent, Spilled, Stored, Written, Zeros
from raftfs.mount.content.readahead import Reading
from raftfs.mount.content.unlinked_data import SPILL_BYTES, SpillFile, spill_directory
from raftfs.mount.content.unsaved_files import Copy
from raftfs.mount.kernel.channel import Refusal
from raftfs.mount.locking.file_locks import Locks
from raftfs.mount.store_client import LATER, Appending, Changes, Seen, Store, with_changes

log = logging.getLogger(__name__)

_SAVE_AFTER_S: Final = 5.0  # an open file is saved after this long without a write
_PAGE_BYTES: Final = mmap.PAGESIZE
_APPEND_S_MAX: Final = 0.5  # how long a save waits for the second part of an append
_PATIENCE_S: Final = 5.0  # for stored data that a local copy needs
_SENT_AT_ONCE: Final = 3  # extents that are uploaded while the program continues to write
_PIECES_MAX: Final = limits.COMPOSE_PARTS_MAX // 4  # more dirty extents than this trigger a save
_ZEROS_MAX: Final = limits.COMPOSE_PARTS_MAX // 2  # parts per hole
_ZEROS_BYTES_MAX: Final = 16 * limits.CHUNK_BYTES
_WHOLE_BYTES_MAX: Final = PIECE_BYTES_MAX // 4
"""Files up to this length are sent whole; for longer ones, only the new extents are sent."""

HOLE_BYTES_MAX: Final = _ZEROS_MAX * _ZEROS_BYTES_MAX
"""The most that a file can be extended by at once, because a save lists every part of a hole."""

_GONE: Final = (NotFound, IsADirectory, NotADirectory)


class Content:
    """The data of an open file, shared by all local programs: a stored version overlaid with ``DirtyExtents``.

    When the store gets a newer version, ``refresh`` puts the same dirty extents on top of it.
    """

    def __init__(self, store: Store, tree: Tree, freshness: Freshness, locks: Locks, node: Node) -> None:
        self._store, self._tree, self._freshness, self._locks, self._node = store, tree, freshness, locks, node
        # Held by every change and every save, so that a save sends a consistent state of the file.
        self._lock = asyncio.Lock()
        self._is_saving = False
        self._sending: dict[Written, asyncio.Task[None]] = {}
        # An append with an unknown outcome, which the next save resends. ``_dirty.appended`` starts with its data.
        self._appending: Appending | None = None
        # True if a new version was sent with an unknown outcome.
        self._may_be_saved = False
        # When a program last changed the file (event loop time).
        self._changed_s = 0.0
        # The thread that appended last. The event is clear while a second part of its append may follow.
        self._appender = 0
        self._append_is_whole = asyncio.Event()
        self._append_is_whole.set()
        # The last logged reason why the file cannot be saved yet.
        self.logged_error = ""
        self._draft = Draft()
        # The version below the dirty extents. Saves are conditional on it.
        self._version = node.seen
        # Always has the same ``contents_revision`` as ``_version``.
        self._reading = Reading(store, node.seen)
        self._spill_file: SpillFile | None = None

    def __repr__(self) -> str:
        state = f"{self.new_bytes} new bytes" if self.is_changed else "saved"
        return f"<Content of {self._version.entry.path!r} at revision {self._version.revision}, {state}>"

    @property
    def size(self) -> int:
        """The length in bytes, including unsaved changes."""
        return self._draft.size(self._version.entry.size)

    @property
    def is_changed(self) -> bool:
        return self._draft.is_changed

    @property
    def new_bytes(self) -> int:
        return self._draft.written_bytes + len(self._draft.appended)

    def should_save(self, now_s: float) -> bool:
        """Return True if a background save is due: immediately for appends, because programs on other machines may
        follow the file (`tail -f`), and otherwise after 5 seconds without a write."""
        return bool(self._draft.appended) or now_s - self._changed_s > _SAVE_AFTER_S

    def refresh(self) -> None:
        """Rebase the changes onto the inode's newest version. During a save, this is deferred until the save ends."""
        if not self._is_saving:
            self._rebase()

    def _rebase(self) -> None:
        if self._version.entry.contents_revision != self._node.entry.contents_revision:
            self._reading.close()
            self._reading = Reading(self._store, self._node.seen)
        self._version = self._node.seen

    def hold(self, contents_revision: int, data: bytes) -> None:
        """Cache the complete data of a version that was already fetched, if it is the current base version."""
        if contents_revision == self._version.entry.contents_revision:
            self._reading.hold(data)

    def prefetch(self) -> None:
        """Start fetching a small file that a program is about to read."""
        if not self.is_changed:
            self._reading.prefetch()

    async def read(self, start: int, size: int) -> bytes:
        """Read up to ``size`` bytes, including unsaved changes."""
        if not self.is_changed:
            return await self._read_version(start, start + size)
        async with self._lock:
            stop = min(start + size, self.size)
            if start >= stop:
                return b""
            await self._save_sent(start, stop)
            data = bytearray(stop - start)
            stored = self._version.entry.size
            for piece in list(self._draft.over(stored, start, stop)):
                first, last = max(start, piece.start), min(stop, piece.stop)
                if isinstance(piece, Written):
                    data[first - start : last - start] = piece.data[first - piece.start : last - piece.start]
                elif isinstance(piece, Spilled):
                    data[first - start : last - start] = piece.file.read(first, last)
                elif isinstance(piece, Stored):
                    data[first - start : last - start] = await self._read_version(first, last)
            if stop > (end := self._draft.end(stored)):
                behind = max(start, end)
                data[behind - start :] = self._draft.appended[behind - end : stop - end]
            return bytes(data)

    async def _read_version(self, start: int, stop: int) -> bytes:
        """Read a range of the stored version. Raise FuseError (ESTALE) if the store no longer has that version."""
        while True:
            reading = self._reading
            try:
                return await reading.read(start, stop)
            except (Pruned, Conflict, NotFound):
                if self._reading is reading and not await self._renew_reading(reading):
                    raise Refusal(errno.ESTALE) from None

    async def _renew_reading(self, reading: Reading) -> bool:
        """Reopen ``_reader`` at the current revision if its pruned version is still current; else return False."""
        path = self._tree.path(self._node)
        if path is None:
            return False
        try:
            seen = await self._store.read_entry(path)
        except _GONE:
            return False
        if seen.entry.contents_revision != reading.seen.entry.contents_revision:
            return False
        self._reading.close()
        self._reading = Reading(self._store, seen)
        return True

    async def write(self, start: int, data: bytes | memoryview, *, append: bool, thread: int = 0) -> None:
        """Write data at ``start``. With ``append``, it goes to wherever the file ends when it is saved, because other
        machines may append too. ``thread``: the calling thread."""
        async with self._lock:
            # Save before the write, so that a file that cannot be saved does not grow in memory.
            is_long = len(self._draft.appended) > PIECE_BYTES_MAX and self._append_is_whole.is_set()
            if is_long or self._draft.pieces > _PIECES_MAX:
                await self._save()
            if self.new_bytes >= SPILL_BYTES:
                self._spill()
            if append and not self._node.is_new and self._tree.path(self._node) is not None:
                self._draft.appended += data
                self._note_append(start, start + len(data), thread)
            else:
                start = self.size if append else start
                await self._prepare(start, start + len(data))
                self._draft.write(start, data)
                await self._send_full_piece()
            self._touch()

    async def spill(self) -> None:
        """Move a deleted file's unsaved data from memory to the local disk, if that has enough free space."""
        async with self._lock:
            with suppress(Refusal):
                self._spill()

    def _spill(self) -> None:
        """Like ``spill``, but raise FuseError (ENOSPC). Skip files that have a name. The caller holds ``_lock``."""
        if self._node.is_new or self._tree.path(self._node) is not None:
            return
        self._draft.settle_appended(self._version.entry.size)
        try:
            self._spill_file = self._spill_file or SpillFile()
            self._draft.spill(self._spill_file)
        except OSError as error:
            reason = f"{spill_directory()} cannot hold its data. Free some space there, or set TMPDIR for the mount"
            if self.logged_error != reason:
                self.logged_error = reason
                log.warning("%s is deleted but still open, and %s (%s)", self._node.entry.path, reason, error)
            raise Refusal(errno.ENOSPC) from None

    def _note_append(self, start: int, stop: int, thread: int) -> None:
        """Record whether a second part of this append may follow.

        If an append starts inside an uncached page, the kernel writes it in two parts: up to the end of that page, and
        the rest. A save between the parts could let another machine's data land between them.
        """
        self._appender = thread
        if start % _PAGE_BYTES and not stop % _PAGE_BYTES:
            self._append_is_whole.clear()
        else:
            self._append_is_whole.set()

    def end_append(self, thread: int | None = None) -> None:
        """Record that no second part of an append will come from this thread, or with None, from any thread."""
        if thread in (None, self._appender):
            self._append_is_whole.set()

    async def place(self, start: int, length: int, part: Slice) -> None:
        """Fill a range with a slice of a stored file, without transferring the data. Raise FuseError (EOPNOTSUPP) if
        this file was unlinked and is no longer saved; the kernel then copies the data itself."""
        async with self._lock:
            if self._tree.path(self._node) is None:
                raise Refusal(errno.EOPNOTSUPP)
            await self._prepare(start, start + length)
            self._draft.place(start, length, part)
            self._touch()

    async def resize(self, size: int, *, only_grow: bool = False) -> None:
        """Truncate the file (unless ``only_grow``), or extend it with zeros. May raise FuseError (EFBIG)."""
        async with self._lock:
            if size > min(self.size + HOLE_BYTES_MAX, limits.FILE_BYTES_MAX):
                raise Refusal(errno.EFBIG)
            if size > self.size or not only_grow:
                await self._prepare(size, max(size, self.size))
                self._draft.resize(self._version.entry.size, size)
                if self._spill_file is not None:
                    self._spill_file.truncate(size)
                self._touch()

    async def clear(self, start: int, stop: int) -> None:
        """Replace a range with zeros, without changing the length."""
        async with self._lock:
            stop = min(stop, self.size)
            await self._prepare(start, stop)
            if start < stop:
                self._draft.clear(start, stop)
                self._touch()

    async def _prepare(self, start: int, stop: int) -> None:
        """Save the file if a range cannot yet be changed in place: appended data gets its offset only from a save, and
        remote extents become readable only after one."""
        if self._draft.appended and stop > self._draft.end(self._version.entry.size):
            await self._save()
            if self._draft.appended:  # the file was unlinked, so no other machine appends to it
                self._draft.settle_appended(self._version.entry.size)
        await self._save_sent(start, stop)

    async def _save_sent(self, start: int, stop: int) -> None:
        """Save the file if the range includes remote extents, which are not in memory but can be read from the new
        version. Raise FuseError (ESTALE) if the file was unlinked, because it cannot be saved then."""
        if self._draft.has_sent(start, stop):
            await self._save()
            if self._draft.has_sent(start, stop):
                raise Refusal(errno.ESTALE)

    async def make_readable(self) -> None:
        """Keep all data readable through open descriptors after the file loses its name."""
        async with self._lock:
            await self._save_sent(0, self.size)

    def _touch(self) -> None:
        self._node.touch()
        self._changed_s = asyncio.get_running_loop().time()

    async def wait_for_save(self) -> None:
        async with self._lock:
            pass

    async def save(self) -> None:
        """Save the file. On return, all written data is durable on a majority and visible to all machines. An unlinked
        file is not saved; it stays local for the programs that have it open."""
        while True:
            async with self._lock:
                left_s = self._changed_s + _APPEND_S_MAX - asyncio.get_running_loop().time()
                if self._append_is_whole.is_set() or left_s <= 0:  # after the timeout, no second part will come
                    return await self._save()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._append_is_whole.wait(), left_s)

    async def _save(self) -> None:
        """Save until the file is clean. The caller holds ``_lock``."""
        self._is_saving = True
        try:
            while self.is_changed and not self._node.is_new and (path := self._tree.path(self._node)) is not None:
                await self._save_at(path)
        finally:
            self._is_saving = False
            self.refresh()

    async def _save_at(self, path: str) -> None:
        """Make one attempt to save the in-place changes, or if there are none, the appended data.

        If the store's version differs from ``_version``, rebase onto it for the caller to retry. Raise other errors.
        """
        node, places = self._node, self._draft.has_changed_places and self._appending is None
        changes = {IDENTITY: node.metadata.get(IDENTITY) or new_identity()} | node.pending
        if (node.attributes.mode or 0) & (stat.S_ISUID | stat.S_ISGID):  # the kernel decides which writes clear these
            changes[MODE] = node.metadata[MODE]
        try:
            entry = await (self._replace(path, changes) if places else self._append(path, changes))
        except (LeaseLost, UploadNotFound) as error:
            if isinstance(error, LeaseLost) or not self._may_be_saved:
                raise
            self._draft.forget_sent()  # a save whose response was lost has consumed these uploads
        except (PreconditionFailed, *_GONE):
            await self._look_again(path)
        except InvalidRequest:  # the stored version may now be too short for the slices
            before = self._version.entry.revision
            await self._look_again(path)
            if self._version.entry.revision == before:
                raise
        else:
            if places:
                self._draft = Draft(self._draft.appended)
            self._saved(Seen(entry, entry.revision), changes)

    def whole(self) -> bytes:
        """Return the complete data of a file that is not in the store yet."""
        return _join(self._draft.over(0))

    def saved(self, seen: Seen, changes: Changes) -> None:
        """Record that the store has all dirty extents, and the metadata ``changes``."""
        self._draft = Draft()
        self._saved(seen, changes)

    def _saved(self, seen: Seen, changes: Changes) -> None:
        """Rebase onto the version that was just saved. If the kernel's cached pages matched the previous version, they
        match this one too, because programs wrote the new data through the kernel."""
        node = self._node
        if node.cached_revision == self._version.entry.contents_revision:
            node.cached_revision = seen.entry.contents_revision
        node.saved(seen, changes, self._tree.known)
        self._may_be_saved = False
        self._rebase()

    async def copy(self, *, may_ask: bool = True) -> Copy:
        """Return the file's data for a local copy. ``may_fetch``: also try briefly to fetch the stored data."""
        pieces: list[tuple[int, bytes | bytearray]] = []
        missing, stored = 0, self._version.entry.size
        for piece in list(self._draft.over(stored)):
            if isinstance(piece, Written | Spilled):
                pieces.append((piece.start, piece.data))
            elif may_ask and isinstance(piece, Stored) and piece.stop - piece.start <= PIECE_BYTES_MAX:
                try:
                    async with asyncio.timeout(_PATIENCE_S):
                        pieces.append((piece.start, await self._read_version(piece.start, piece.stop)))
                except (RaftfsError, Refusal, TimeoutError):
                    missing += piece.stop - piece.start
            elif not isinstance(piece, Zeros):
                missing += piece.stop - piece.start
        return Copy(self.size, [*pieces, (self._draft.end(stored), self._draft.appended)], missing)

    async def give_up(self) -> Copy:
        """Discard all changes, so that programs see the stored version. Return a copy of the file with the changes."""
        async with self._lock:
            copy = await self.copy()
            self._draft, self._appending = Draft(), None
            self._node.pending.clear()
            self._node.is_current, self._node.cached_revision = False, 0
            return copy

    async def _look_again(self, path: str) -> None:
        """Handle a save that the store rejected because the file at ``path`` has changed.

        If another machine modified the file, rebase onto its new version. If the path has another file or none, wait
        for the watch to report whether this file was moved or deleted.
        """
        with suppress(*_GONE):
            seen = await self._store.read_entry(path)
            if self._node.is_same_file(seen.entry):
                self._node.learn(seen, self._tree.known)
                self._rebase()
                return
        await self._freshness.catch_up(is_patient=True)
        if self._tree.path(self._node) == path:
            self._tree.detach(self._node)

    async def _append(self, path: str, changes: Changes) -> Entry:
        """Save the appended data, and return the file's new entry. The request is conditional on the known version, so
        other machines' data is neither lost nor interleaved.

        A request with an unknown outcome is resent unchanged; its idempotency key prevents a duplicate append.
        """
        asked, version = self._appending, self._version.entry
        if asked is None:
            asked = self._appending = await self._store.prepare_append(
                path, version.revision, bytes(self._draft.appended), changes, self._locks.lease(path)
            )
        try:
            done = await self._store.transact(asked)
        except RaftfsError as error:
            if error.outcome == "not_applied" or not isinstance(error, LATER):
                self._appending = None
            raise
        self._appending = None
        grown = done.results[0]
        self._freshness.note_own_change(grown.revision, done.revision)
        del self._draft.appended[: asked.size]
        return version.model_copy(update={
            "path": path, "size": grown.size, "revision": done.results[-1].revision,
            "contents_revision": grown.revision,
            "metadata": with_changes(for_new_contents(version.metadata), asked.changes),
        })  # fmt: skip

    async def _replace(self, path: str, changes: Changes) -> Entry:
        """Save the in-place changes as a new version, and return its entry. A short file is sent whole; a longer one is
        composed of slices of the old version and new extents."""
        entry = self._version.entry
        options: dict[str, Any] = {
            "if_match": entry.revision, "content_type": entry.content_type or guess_type(path),
            "metadata": with_changes(for_new_contents(entry.metadata), changes),
            "lease": self._locks.lease(path),
        }  # fmt: skip
        pieces = list(self._draft.over(entry.size))
        try:
            if self._draft.end(entry.size) <= _WHOLE_BYTES_MAX and not any(
                isinstance(piece, Stored | Sent) for piece in pieces
            ):
                entry = await self._store.write(path, _join(pieces), **options)
            else:
                for piece in pieces:
                    if isinstance(piece, Written) and len(piece.data) >= limits.CHUNK_BYTES:
                        self._begin_to_send(path, piece)
                if self._sending:
                    await asyncio.wait(self._sending.values())
                entry = await self._store.compose(path, await self._parts(path), **options)
        except LATER as error:
            self._may_be_saved |= error.outcome != "not_applied"
            raise
        self._freshness.note_own_change(entry.revision, entry.revision)
        return entry

    async def _parts(self, path: str) -> list[Part]:
        parts: list[Part] = []
        for piece in list(self._draft.over(self._version.entry.size)):
            if isinstance(piece, Stored):
                parts.append(Slice(path, piece.start, piece.stop - piece.start))
            elif isinstance(piece, Sent):
                parts.append(piece.part)
            elif isinstance(piece, Written | Spilled):
                parts.append(piece.data)
            else:
                parts += await self._zeros(path, piece.stop - piece.start)
        return parts

    async def _zeros(self, path: str, size: int) -> list[Part]:
        """Return the parts of a hole: one upload of zeros, repeated as often as needed, and the remainder."""
        if size < limits.CHUNK_BYTES:
            return [bytes(size)] if size else []
        chunks = -(-size // limits.CHUNK_BYTES // _ZEROS_MAX)
        part = limits.CHUNK_BYTES * chunks
        whole, rest = divmod(size, part)
        return [Held(await self._store.send_ahead(path, bytes(part)))] * whole + await self._zeros(path, rest)

    async def _send_full_piece(self) -> None:
        """Start uploading a full extent in the background. If too many uploads are in flight, wait for one."""
        piece, path = self._draft.last_full(), self._tree.path(self._node)
        if piece is not None and path is not None:
            self._begin_to_send(path, piece)
            if len(self._sending) > _SENT_AT_ONCE:
                await asyncio.wait(self._sending.values(), return_when=asyncio.FIRST_COMPLETED)

    def _begin_to_send(self, path: str, piece: Written) -> None:
        if not piece.is_sent:
            piece.is_sent = True
            self._sending[piece] = asyncio.create_task(self._send(path, piece))

    async def _send(self, path: str, piece: Written) -> None:
        """Upload an extent ahead of the save. After an error it stays in memory, and is sent with the next save."""
        try:
            upload = await self._store.send_ahead(path, piece.data)
        except RaftfsError as error:
            log.warning("%s: a part of the file will be uploaded again: %s", path, error)
        else:
            self._draft.sent(piece, Held(upload))
        finally:
            del self._sending[piece]

    def close(self) -> None:
        """Stop all transfers. Unsaved data is lost."""
        for sending in list(self._sending.values()):
            sending.cancel()
        self._reading.close()
        if self._spill_file is not None:
            self._spill_file.close()


def _join(pieces: Iterable[Piece]) -> bytes:
    """Return the concatenated data of extents that are all local or zeros."""
    return b"".join(
        piece.data if isinstance(piece, Written | Spilled) else bytes(piece.stop - piece.start) for piece in pieces
    )
