"""``raftfs mount save``: applies the local copies of unsaved files to the store.

Each copy is one write, which is conditional on the version that the program changed. The copy is deleted only after
the store has its data. A run that was interrupted in between finds the data there, and does not write it again.
"""

import fcntl
import hashlib
import os
import zlib
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftfs import limits
from raftfs.client import AsyncClient, Slice, Transaction
from raftfs.client.api.compose import Part
from raftfs.client.http.body import SeekableBody
from raftfs.client.http.encoding import guess_content_type
from raftfs.common import paths
from raftfs.common.disk.file_attributes import for_new_contents, without_privileges
from raftfs.common.disk.flocks import is_locked
from raftfs.common.revisions import StoreRevision
from raftfs.common.thread_pool import to_thread
from raftfs.errors import (
    AlreadyExists,
    Conflict,
    Diverged,
    NotADirectory,
    NotFound,
    PreconditionFailed,
    Pruned,
    RaftfsError,
    Unauthorized,
)
from raftfs.interfaces.mount.content import unsaved_files
from raftfs.interfaces.mount.content.unsaved_changes import ByteRange, Changes, Contents, Manifest
from raftfs.interfaces.mount.content.unsaved_files import UnsavedFileRecord
from raftfs.interfaces.mount.store_client import TRANSIENT_ERRORS, apply_metadata_changes
from raftfs.models import Bookmark, Entry

_KEPT_NAME_BYTES_MAX: Final = 230  # of a file's name, so that the suffix of ``keep_both`` fits
_CHANGED: Final = "the stored file has changed since"


class Outcome(NamedTuple):
    """``saved_as``: the path that has the copy's data now. If it is None, the copy remains because of ``problem``."""

    record: UnsavedFileRecord
    saved_as: str | None
    problem: str = ""

    def describe(self) -> str:
        if self.saved_as is None:
            return f"{self.record.path or 'a file'} is not saved. {self.problem}"
        if self.saved_as == self.record.path:
            return f"saved {self.saved_as}"
        return f"saved {self.record.path} as {self.saved_as}"


class _CannotSave(Exception):
    """The copy cannot be stored under any name. The text says why, and what to do."""


class _Conflicting(Exception):
    """The copy cannot be stored at its own path. The text says why."""


async def save_copies(client: AsyncClient, records: list[UnsavedFileRecord], *, keep_both: bool) -> list[Outcome]:
    """Save copies from one directory, and delete those that are saved. ``keep_both`` stores a conflicting file under a
    new name. Raise the store's error if it is unavailable."""
    directory = records[0].copy.parent
    by_path: dict[str, list[UnsavedFileRecord]] = {}
    outcomes = []
    with _only_run_in(directory):
        unsaved_files.finish_deletions(directory)
        for record in sorted(records, key=lambda record: record.time_s):
            if record.state in ("whole", "changes"):
                by_path.setdefault(record.path, []).append(record)
            else:
                outcomes.append(Outcome(record, None, record.advice()))
        for same_path in by_path.values():
            copies = [_Copy(client, record) for record in same_path if record.copy.exists()]
            outcomes += await _save_in_order(copies, keep_both=keep_both)
    return outcomes


@contextmanager
def _only_run_in(directory: Path) -> Iterator[None]:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Conflict("another `raftfs mount save` is running; wait until it has finished") from None
        yield
    finally:
        os.close(descriptor)


async def _save_in_order(copies: list[_Copy], *, keep_both: bool) -> list[Outcome]:
    """Save the copies of one path, oldest first."""
    outcomes = []
    for number, copy in enumerate(copies):
        try:
            entry = await copy.save(keep_both=keep_both)
        except _CannotSave as problem:
            outcomes.append(Outcome(copy.record, None, str(problem)))
        except (*TRANSIENT_ERRORS, Unauthorized):
            raise
        except (RaftfsError, OSError) as error:  # later changes must not overtake these
            advice = f"Run this command again when this is resolved: {error}"
            return outcomes + [Outcome(waiting.record, None, advice) for waiting in copies[number:]]
        else:
            if entry.path == copy.record.path and number + 1 < len(copies):
                copies[number + 1].follow(copy, entry)
            unsaved_files.delete_copy(copy.record.copy)
            outcomes.append(Outcome(copy.record, entry.path))
    return outcomes


class _Copy:
    def __init__(self, client: AsyncClient, record: UnsavedFileRecord) -> None:
        self.record = record
        self._client = client
        self._data = record.file or record.copy / unsaved_files.PARTIAL_FILE
        self._manifest = unsaved_files.read_manifest(record.copy) or _manifest_of_older_release(self._data)
        self._changes = self._manifest.changes

    def follow(self, previous: _Copy, saved: Entry) -> None:
        """Let this copy build on what ``previous`` has stored. After a rejection, programs see the stored version
        again, so repeated appends or overwrites all have the same base."""
        base = self._changes.base
        previous_base = previous._changes.base
        if base is None or previous_base is None or base.contents != previous_base.contents:
            return
        if previous._manifest.retried_by is not None:  # this may be a second copy of the same changes
            return
        if saved.size != previous._size_when_saved():  # someone else has appended since
            return
        if self._changes.is_append or not self._changes.unchanged:
            self._manifest = msgspec.structs.replace(self._manifest, follows=Contents.of(saved))
            with suppress(OSError):  # on a full disk, an interruption then leaves a conflict
                unsaved_files.write_manifest(self.record.copy, self._manifest)

    async def save(self, *, keep_both: bool) -> Entry:
        lock_name = self._manifest.retried_by
        if lock_name and is_locked(self.record.copy.parent / lock_name):
            raise _CannotSave(
                f"The mount at {self.record.mount} still tries to save it. Run `sync` on that directory, or unmount it "
                "and wait for its process to exit"
            )
        await self._verify_data()
        await self._verify_store()
        try:
            return await self._save_at_own_path()
        except _Conflicting as conflict:
            if keep_both:
                return await self._save_under_new_name()
            raise _CannotSave(
                f"Conflict: {conflict}. Pass --keep-both to store this version as {self._new_path()}, or discard it by "
                f"deleting {self.record.copy}"
            ) from None

    async def _verify_data(self) -> None:
        for written, expected in self._manifest.checksums:
            checksum = 0
            async for block in _RangeBody(self._data, written).chunks():
                checksum = zlib.crc32(block, checksum)
            if checksum != expected:
                raise _CannotSave(self.record._replace(state="damaged").advice())

    async def _verify_store(self) -> None:
        """Revision numbers mean nothing in another history."""
        bookmark = Bookmark(revision=self._manifest.revision, timeline=self._manifest.timeline)
        try:
            await self._client.history.bookmark(bookmark)
        except Diverged:
            raise _CannotSave(
                "It was written to another cluster, which you can select with --connection or --endpoint, or this "
                f"cluster was rolled back. {self._manual_recovery()}"
            ) from None

    def _manual_recovery(self) -> str:
        if self.record.file is not None:
            return f"You can upload {self.record.file} with `raftfs put`, and then delete {self.record.copy}"
        return self.record._replace(state="fragments").advice()

    # At its own path

    async def _save_at_own_path(self) -> Entry:
        path = self.record.path
        current = await self._find(path)
        if current is not None and await self._is_applied_to(current):
            return current
        if self._changes.obstacle:
            raise _Conflicting(self._changes.obstacle)
        if self._changes.base is None:
            return await self._create()
        if current is None:
            raise _Conflicting("the stored file was moved or deleted")
        if current.type != "file" or Contents.of(current) != self._expected_contents():
            raise _Conflicting(_CHANGED)
        if self._changes.is_append:
            parts: list[Part] = [Slice(path), _RangeBody(self._data, self._appended_range())]
        else:
            parts = self._parts(path, revision=None)
        try:
            return await self._client.compose(
                path,
                parts,
                if_match=current.revision,
                in_place=True,
                content_type=current.content_type or guess_content_type(path),
                metadata=self._metadata(current.metadata),
            )
        except PreconditionFailed:
            newer = await self._find(path)
            if newer is not None and await self._is_applied_to(newer):  # by a request of a process that was killed
                return newer
            raise _Conflicting(_CHANGED) from None

    async def _create(self) -> Entry:
        path = self.record.path
        try:
            await self._create_directories()
            return await self._client.write(
                path,
                _RangeBody(self._data, ByteRange(0, self._manifest.size)),
                if_absent=True,
                content_type=self._changes.content_type,
                metadata=self._metadata({}),
            )
        except AlreadyExists:
            raise _Conflicting("another client has used this name since") from None
        except NotFound, NotADirectory:
            raise _Conflicting("its directory was moved or deleted") from None

    async def _create_directories(self) -> None:
        for path, metadata in sorted(self._changes.new_directories.items()):
            if await self._find(path) is None:
                transaction = Transaction()
                transaction.mkdir(path)
                transaction.set_metadata(path, metadata)
                await self._client._commit(transaction)

    async def _is_applied_to(self, current: Entry) -> bool:
        """Return True if the stored file has the changes, from an earlier run or a save whose response was lost."""
        if current.type != "file":
            return False
        if self._changes.is_append:
            appended = self._appended_range()
            end = self._size_when_saved()
            return current.size >= end and await self._has_data(current, appended, end - appended.size)
        return await self._has_changed_ranges(current)

    def _expected_contents(self) -> Contents:
        assert self._changes.base is not None
        return self._manifest.follows or self._changes.base.contents

    def _appended_range(self) -> ByteRange:
        return ByteRange(sum(one.size for one in self._changes.unchanged), self._manifest.size)

    def _size_when_saved(self) -> int:
        if self._changes.is_append:
            return self._expected_contents().size + self._appended_range().size
        return self._manifest.size

    # Under a new name

    def _new_path(self) -> str:
        """The name is the same in every run, so that a repeated run creates no second file."""
        directory, name = paths.split(self.record.path)
        name = name.encode()[:_KEPT_NAME_BYTES_MAX].decode(errors="ignore")
        mark = hashlib.sha256(os.fsencode(self.record.copy.name)).hexdigest()[:8]
        return f"{directory.rstrip('/')}/{name}.unsaved-{mark}"

    async def _save_under_new_name(self) -> Entry:
        path = self._new_path()
        existing = await self._find(path)
        if existing is not None and await self._has_changed_ranges(existing):
            return existing
        base = self._changes.base
        if base is None or self.record.file is not None:
            parts: list[Part] = [_RangeBody(self._data, ByteRange(0, self._manifest.size))]
        else:
            parts = self._parts(base.path, await self._revision_with_base())
        if base is not None:
            metadata = self._metadata(base.metadata)
        elif self._changes.metadata_changes:
            metadata = self._metadata({})
        else:  # older releases recorded no permissions
            original = await self._find(self.record.path)
            metadata = self._metadata(original.metadata if original and original.type == "file" else {})
        return await self._client.compose(
            path, parts, if_absent=True, parents=True, content_type=self._changes.content_type, metadata=metadata
        )

    async def _revision_with_base(self) -> StoreRevision:
        base = self._changes.base
        assert base is not None
        for revision in (await self._client.revision(), base.observed_at):
            with suppress(Pruned, NotFound, NotADirectory):
                if Contents.of(await self._client.stat(base.path, at=revision)) == base.contents:
                    return revision
        raise _CannotSave(f"The history no longer has the version that it changes. {self._manual_recovery()}")

    # Data and metadata

    def _changed_ranges(self) -> Iterator[ByteRange]:
        start = 0
        for unchanged in (*self._changes.unchanged, ByteRange(self._manifest.size, self._manifest.size)):
            if start < unchanged.start:
                yield ByteRange(start, unchanged.start)
            start = unchanged.stop

    def _parts(self, base_path: str, revision: StoreRevision | None) -> list[Part]:
        by_offset: dict[int, Part] = {}
        for unchanged in self._changes.unchanged:
            by_offset[unchanged.start] = Slice(base_path, unchanged.start, unchanged.size, at=revision)
        for changed in self._changed_ranges():
            by_offset[changed.start] = _RangeBody(self._data, changed)
        return [by_offset[offset] for offset in sorted(by_offset)] or [b""]

    def _metadata(self, current: dict[str, str]) -> dict[str, str]:
        """A key that someone has changed since, for example with `chmod`, keeps its new value."""
        before = {} if self._changes.base is None else self._changes.base.metadata
        changes = {
            key: value for key, value in self._changes.metadata_changes.items() if current.get(key) == before.get(key)
        }
        return without_privileges(apply_metadata_changes(for_new_contents(current), changes))

    async def _find(self, path: str) -> Entry | None:
        try:
            return await self._client.stat(path)
        except NotFound, NotADirectory:
            return None

    async def _has_changed_ranges(self, stored: Entry) -> bool:
        if stored.type != "file" or stored.size != self._manifest.size:
            return False
        for changed in self._changed_ranges():
            if not await self._has_data(stored, changed, changed.start):
                return False
        return True

    async def _has_data(self, stored: Entry, local: ByteRange, offset: int) -> bool:
        """Return True if this version has the bytes of the range ``local`` at ``offset``."""
        async for block in _RangeBody(self._data, local).chunks():
            if await self._client.read(stored.path, start=offset, stop=offset + len(block)) != block:
                return False
            offset += len(block)
        return Contents.of(await self._client.stat(stored.path)) == Contents.of(stored)


def _manifest_of_older_release(data: Path) -> Manifest:
    changes = Changes(obstacle="an older release kept it, without recording which version it changes")
    return Manifest(changes=changes, size=data.stat().st_size, checksums=[], revision=StoreRevision(0), timeline=None)


class _RangeBody(SeekableBody):
    """A range of a local file that does not change."""

    def __init__(self, file: Path, byte_range: ByteRange) -> None:
        self._file = file
        self._range = byte_range
        self.size = byte_range.size

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        for offset in range(self._range.start + start, self._range.stop, limits.CLIENT_BLOCK_BYTES):
            yield await to_thread(self._read, offset, min(limits.CLIENT_BLOCK_BYTES, self._range.stop - offset))

    def _read(self, offset: int, size: int) -> bytes:
        with self._file.open("rb") as opened:
            opened.seek(offset)
            return opened.read(size)
