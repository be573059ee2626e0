"""The bytes of an open file: read from the store, changed in memory, and saved when a program closes or syncs the
file.

When the file gets a new version, only one invalidation of the kernel's pages is in flight at a time, because a late one
would make the kernel ignore the new size. A hole is saved as repeated references to one part of zeros.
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

_SAVE_AFTER_S: Final = 5.0  # without a write, after which an open file is saved
_PAGE_BYTES: Final = mmap.PAGESIZE
_APPEND_S_MAX: Final = 0.5  # a save waits no longer for the second part of an append
_PATIENCE_S: Final = 5.0  # for bytes of the store that belong into a copy on this machine
_SENT_AT_ONCE: Final = 3  # pieces that are sent while the program goes on writing
_PIECES_MAX: Final = limits.COMPOSE_PARTS_MAX // 4  # with more new pieces, the file is saved
_ZEROS_MAX: Final = limits.COMPOSE_PARTS_MAX // 2  # parts of holes
_ZEROS_BYTES_MAX: Final = 16 * limits.CHUNK_BYTES  # of one such part
_WHOLE_BYTES_MAX: Final = PIECE_BYTES_MAX // 4
"""Up to this length, a file is sent as a whole. Of longer ones, only the new pieces are sent."""

HOLE_BYTES_MAX: Final = _ZEROS_MAX * _ZEROS_BYTES_MAX
"""A file can be made longer by so many bytes at once, as a save names each part of a hole."""

_GONE: Final = (NotFound, IsADirectory, NotADirectory)  # errors if the store has no file at a path


class Content:
    """An open file, for all programs of this machine: a version in the store, and a draft with the changes that are not
    saved.

    The draft does not depend on the version. When the store gets a newer one, the same draft lies over that
    (``refresh``)."""

    def __init__(self, store: Store, tree: Tree, freshness: Freshness, locks: Locks, node: Node) -> None:
        self._store, self._tree, self._freshness, self._locks, self._node = store, tree, freshness, locks, node
        # Held by each change and each save, so that a save sends the file as it was at one moment.
        self._lock = asyncio.Lock()
        # During a save, ``refresh`` leaves ``_version`` as it is.
        self._is_saving = False
        # Pieces of the draft that are being sent ahead. For each, ``is_sent`` is True.
        self._sending: dict[Written, asyncio.Task[None]] = {}
        # An append that was sent and may or may not be done; None: there is none. ``_draft.appended`` begins with its
        # bytes. The next save sends the same request again.
        self._appending: Appending | None = None
        # True if a new version was sent and the store may or may not have it.
        self._may_be_saved = False
        # When a program has last changed the file (time of the event loop).
        self._changed_s = 0.0
        # The thread that has last appended, and an event that is not set while the second part of its append may come.
        self._appender = 0
        self._append_is_whole = asyncio.Event()
        self._append_is_whole.set()
        # The last reason in the log why the file cannot be saved yet.
        self.logged_error = ""
        # The changes that the store does not have yet.
        self._draft = Draft()
        # The version over which they lie. A save requires that the store still has this one.
        self._version = node.seen
        # Reads the bytes of ``_version``: both have the same ``contents_revision``.
        self._reading = Reading(store, node.seen)
        # Has the ``Spilled`` pieces of the draft; None until the first one.
        self._spill_file: SpillFile | None = None

    def __repr__(self) -> str:
        state = f"{self.new_bytes} new bytes" if self.is_changed else "saved"
        return f"<Content of {self._version.entry.path!r} at revision {self._version.revision}, {state}>"

    @property
    def size(self) -> int:
        """The length in bytes, with unsaved changes."""
        return self._draft.size(self._version.entry.size)

    @property
    def is_changed(self) -> bool:
        return self._draft.is_changed

    @property
    def new_bytes(self) -> int:
        """How many unsaved bytes are in memory."""
        return self._draft.written_bytes + len(self._draft.appended)

    def should_save(self, now_s: float) -> bool:
        """Return True if unsaved bytes should be saved now although no program has closed or synced the file: appended
        bytes at once, as programs on other machines may follow the file (`tail -f`), others after 5 seconds without a
        write."""
        return bool(self._draft.appended) or now_s - self._changed_s > _SAVE_AFTER_S

    def refresh(self) -> None:
        """Put the changes over the newest version that the node knows. During a save, this is done at its end."""
        if not self._is_saving:
            self._rebase()

    def _rebase(self) -> None:
        """Take the node's newest version as the one below the draft."""
        if self._version.entry.contents_revision != self._node.entry.contents_revision:
            self._reading.close()
            self._reading = Reading(self._store, self._node.seen)
        self._version = self._node.seen

    def hold(self, contents_revision: int, data: bytes) -> None:
        """Keep all bytes of a version, which were fetched already, if it is the one below the draft."""
        if contents_revision == self._version.entry.contents_revision:
            self._reading.hold(data)

    def prefetch(self) -> None:
        """Begin to fetch a small file that a program is about to read."""
        if not self.is_changed:
            self._reading.prefetch()

    async def read(self, start: int, size: int) -> bytes:
        """Return bytes of the file with its unsaved changes, up to its end."""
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
        """Return bytes of the stored version. Raises Refusal (ESTALE) if the store does not keep it any more."""
        while True:
            reading = self._reading
            try:
                return await reading.read(start, stop)
            except (Pruned, Conflict, NotFound):
                if self._reading is reading and not await self._renew_reading(reading):
                    raise Refusal(errno.ESTALE) from None

    async def _renew_reading(self, reading: Reading) -> bool:
        """Return True if a version that the history does not have any more is still the file's present one. Then
        ``_reading`` reads it at the present revision."""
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
        """Write bytes at ``start``. With ``append``, they go behind all bytes that the file has when it is saved, as
        programs on other machines may append, too. ``thread``: the one that writes."""
        async with self._lock:
            # Before the write, so that a file which cannot be saved does not grow in memory.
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
        """Move the unsaved bytes of a deleted file from memory to the local disk, if it has enough free space."""
        async with self._lock:
            with suppress(Refusal):
                self._spill()

    def _spill(self) -> None:
        """The same; raises Refusal (ENOSPC). Does nothing for a file that has a name. The caller holds ``_lock``."""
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
        """Note whether a second part of this append may follow.

        If an append begins within a page that the kernel does not have, the kernel writes it in two parts: up to the
        end of that page, and the rest. A save between them could let another machine's bytes come between them, too."""
        self._appender = thread
        if start % _PAGE_BYTES and not stop % _PAGE_BYTES:
            self._append_is_whole.clear()
        else:
            self._append_is_whole.set()

    def end_append(self, thread: int | None = None) -> None:
        """Note that no second part of an append by this thread will come. ``thread``: None for all threads."""
        if thread in (None, self._appender):
            self._append_is_whole.set()

    async def place(self, start: int, length: int, part: Slice) -> None:
        """Put a part of a stored file there, without sending its bytes. Raises Refusal (EOPNOTSUPP) if this file has
        lost its name and is not saved any more: then the kernel copies the bytes."""
        async with self._lock:
            if self._tree.path(self._node) is None:
                raise Refusal(errno.EOPNOTSUPP)
            await self._prepare(start, start + length)
            self._draft.place(start, length, part)
            self._touch()

    async def resize(self, size: int, *, only_grow: bool = False) -> None:
        """Cut the file, or make it longer with zeros. ``only_grow``: never cut it. Raises Refusal (EFBIG)."""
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
        """Replace bytes with zeros. The length stays."""
        async with self._lock:
            stop = min(stop, self.size)
            await self._prepare(start, stop)
            if start < stop:
                self._draft.clear(start, stop)
                self._touch()

    async def _prepare(self, start: int, stop: int) -> None:
        """Make bytes ready to be changed in their place. Appended bytes get their place in the file by a save; bytes
        that were sent ahead can be read again after one."""
        if self._draft.appended and stop > self._draft.end(self._version.entry.size):
            await self._save()
            if self._draft.appended:  # the file has lost its name, so no other machine appends to it
                self._draft.settle_appended(self._version.entry.size)
        await self._save_sent(start, stop)

    async def _save_sent(self, start: int, stop: int) -> None:
        """Save the file if some of these bytes were sent ahead: they are not in memory any more, and can be read from
        the new version. Raises Refusal (ESTALE) if the file has lost its name before, as it cannot be saved then."""
        if self._draft.has_sent(start, stop):
            await self._save()
            if self._draft.has_sent(start, stop):
                raise Refusal(errno.ESTALE)

    async def make_readable(self) -> None:
        """Make all bytes readable for programs that have the file open, before it loses its name."""
        async with self._lock:
            await self._save_sent(0, self.size)

    def _touch(self) -> None:
        """Note that a program has changed the file now."""
        self._node.touch()
        self._changed_s = asyncio.get_running_loop().time()

    async def wait_for_save(self) -> None:
        """Wait until no save is under way."""
        async with self._lock:
            pass

    async def save(self) -> None:
        """Save the file. On return, all bytes that were written are durable on a majority and visible to all machines.
        A file without a name is not saved; it stays on this machine for the programs that have it open."""
        while True:
            async with self._lock:
                left_s = self._changed_s + _APPEND_S_MAX - asyncio.get_running_loop().time()
                if self._append_is_whole.is_set() or left_s <= 0:  # after this time, there is no second part
                    return await self._save()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._append_is_whole.wait(), left_s)

    async def _save(self) -> None:
        """Save until nothing is left to save. The caller holds ``_lock``."""
        self._is_saving = True
        try:
            while self.is_changed and not self._node.is_new and (path := self._tree.path(self._node)) is not None:
                await self._save_at(path)
        finally:
            self._is_saving = False
            self.refresh()

    async def _save_at(self, path: str) -> None:
        """Try once to save the changes that have a place in the file, or else the appended bytes.

        If the store has another version than ``_version``, take over that one: the caller tries again. Raises the
        store's other errors."""
        node, places = self._node, self._draft.has_changed_places and self._appending is None
        changes = {IDENTITY: node.metadata.get(IDENTITY) or new_identity()} | node.pending
        if (node.attributes.mode or 0) & (stat.S_ISUID | stat.S_ISGID):  # the kernel decides which writes clear these
            changes[MODE] = node.metadata[MODE]
        try:
            entry = await (self._replace(path, changes) if places else self._append(path, changes))
        except (LeaseLost, UploadNotFound) as error:
            if isinstance(error, LeaseLost) or not self._may_be_saved:
                raise
            self._draft.forget_sent()  # a save without an answer has used these uploads: its version has their bytes
        except (PreconditionFailed, *_GONE):
            await self._look_again(path)
        except InvalidRequest:  # the version may be shorter now, so that parts of it are missing
            before = self._version.entry.revision
            await self._look_again(path)
            if self._version.entry.revision == before:
                raise
        else:
            if places:
                self._draft = Draft(self._draft.appended)
            self._saved(Seen(entry, entry.revision), changes)

    def whole(self) -> bytes:
        """Return all bytes of a file of which the store has none yet."""
        return _join(self._draft.over(0))

    def saved(self, seen: Seen, changes: Changes) -> None:
        """Note that the store has all changes, ``changes`` of the metadata among them."""
        self._draft = Draft()
        self._saved(seen, changes)

    def _saved(self, seen: Seen, changes: Changes) -> None:
        """Take over the version that was saved. If the kernel's cached pages were those of the version before, they are
        right for this one, too, as programs wrote the new bytes through the kernel."""
        node = self._node
        if node.cached_revision == self._version.entry.contents_revision:
            node.cached_revision = seen.entry.contents_revision
        node.saved(seen, changes, self._tree.known)
        self._may_be_saved = False
        self._rebase()

    async def copy(self, *, may_ask: bool = True) -> Copy:
        """Return all that the file has now, to be kept on this machine. ``may_ask``: fetch bytes that only the store
        has, if it answers soon."""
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
        """Drop all changes, and show programs what the store has. Returns the file with the changes, to be kept on this
        machine."""
        async with self._lock:
            copy = await self.copy()
            self._draft, self._appending = Draft(), None
            self._node.pending.clear()
            self._node.is_current, self._node.cached_revision = False, 0
            return copy

    async def _look_again(self, path: str) -> None:
        """Look for the reason why the store did not accept a save at this path.

        If another machine has changed the file, put the changes over its new version. If another file or none is there,
        wait for the watch: it reports whether this one was moved or removed."""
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
        """Add the appended bytes behind all that the file has, and return its new entry. The request requires the known
        version, so no bytes of other machines are lost or come between these.

        If the outcome of an earlier request is unknown, the same one is sent again. Its idempotency key keeps the store
        from adding the bytes twice."""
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
        """Save the changes that have a place in the file as a new version, and return its entry. A short file is sent
        as a whole; a longer one is composed of parts of the old version and new pieces."""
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
        """Return the parts of which the store composes the new version."""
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
        """Return the parts of a hole: one upload of zeros, named as often as it is needed, and the rest."""
        if size < limits.CHUNK_BYTES:
            return [bytes(size)] if size else []
        chunks = -(-size // limits.CHUNK_BYTES // _ZEROS_MAX)
        part = limits.CHUNK_BYTES * chunks
        whole, rest = divmod(size, part)
        return [Held(await self._store.send_ahead(path, bytes(part)))] * whole + await self._zeros(path, rest)

    async def _send_full_piece(self) -> None:
        """Begin to send a piece that is full while the program goes on writing. If too many are under way, wait for
        one."""
        piece, path = self._draft.last_full(), self._tree.path(self._node)
        if piece is not None and path is not None:
            self._begin_to_send(path, piece)
            if len(self._sending) > _SENT_AT_ONCE:
                await asyncio.wait(self._sending.values(), return_when=asyncio.FIRST_COMPLETED)

    def _begin_to_send(self, path: str, piece: Written) -> None:
        """Send a piece ahead, unless that was begun before."""
        if not piece.is_sent:
            piece.is_sent = True
            self._sending[piece] = asyncio.create_task(self._send(path, piece))

    async def _send(self, path: str, piece: Written) -> None:
        """Send a piece ahead. After an error it stays in memory, and is sent with the next save."""
        try:
            upload = await self._store.send_ahead(path, piece.data)
        except RaftfsError as error:
            log.warning("%s: a part of the file will be uploaded again: %s", path, error)
        else:
            self._draft.sent(piece, Held(upload))
        finally:
            del self._sending[piece]

    def close(self) -> None:
        """Stop all transfers. Unsaved bytes are lost."""
        for sending in list(self._sending.values()):
            sending.cancel()
        self._reading.close()
        if self._spill_file is not None:
            self._spill_file.close()


def _join(pieces: Iterable[Piece]) -> bytes:
    """Return the bytes of pieces that are all new or zeros."""
    return b"".join(
        piece.data if isinstance(piece, Written | Spilled) else bytes(piece.stop - piece.start) for piece in pieces
    )
