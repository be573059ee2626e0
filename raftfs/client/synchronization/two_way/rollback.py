"""Detects rollbacks of the store by validating the sync record against the store's history.

A recovered or restored store lacks its latest changes and reuses their revisions, so a sync would wrongly conclude that
recent files were deleted or reverted there. If the record's bookmark has a timeline, one request validates all files up
to the bookmark's revision. All other files in the record are looked up in the store's history individually.
"""

from contextlib import aclosing, suppress
from pathlib import Path

from blake3 import blake3

from raftfs import limits
from raftfs.client.api import transfer
from raftfs.client.api.history import History
from raftfs.client.api.store import StoreCalls
from raftfs.client.http.read_holds import ReadHolds
from raftfs.client.synchronization.local_sync import RemoteEntries, file_matches_chunks, list_remote_tree
from raftfs.client.synchronization.two_way.folder import file_fingerprint
from raftfs.client.synchronization.two_way.record import SyncedFile, SyncRecord, whole_file_digest
from raftfs.client.threads import to_thread
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Diverged, NotADirectory, NotFound, Pruned
from raftfs.models import Bookmark
lazy from raftfs.client.export_pages import TreeEntry


class SyncRecordValidator:
    def __init__(self, client: StoreCalls, local: Path, top: str, concurrency: int, holds: ReadHolds) -> None:
        self._client, self._local, self._top, self._concurrency = client, local, top, concurrency
        self._holds = holds  # of the run, which downloads at the revision of the listing

    async def list_and_validate(self, record: SyncRecord) -> RemoteEntries:
        """List the remote directory, and move the record's bookmark to that listing. Files that the store's history
        does not confirm are removed from the record. Raises Diverged if the store is rolled back during this call."""
        try:
            now = await History(self._client).bookmark(record.bookmark)
        except Diverged:
            record.reset(has_diverged=True)
            now = await History(self._client).bookmark()
        stored, _ = await list_remote_tree(
            self._client, self._top, missing_ok=True, revision=now.revision, holds=self._holds
        )
        confirmed = 0 if record.timeline is None else record.revision
        unconfirmed = {name: known for name, known in record.files.items() if known.revision > confirmed}
        await self._forget_rolled_back_versions(record, unconfirmed, stored, now)
        # Proves that all responses came from the history that leads to ``now``.
        await History(self._client).bookmark(now)
        record.set_bookmark(now)
        return stored

    async def verify_and_record_run(self, record: SyncRecord, created: set[str], moved: set[str]) -> None:
        """After a sync run, move the record's bookmark past the run's changes, and confirm the directories that it
        ``created`` in the store and the files that it ``moved`` there. Raises Diverged if the store has lost its
        uploads or the state that the run was based on."""
        before = record.bookmark
        now = await History(self._client).bookmark(before)
        sent = [known.revision for known in record.files.values() if known.revision > before.revision]
        is_same_timeline = now.timeline is not None and now.timeline == before.timeline
        if is_same_timeline and not moved and now.revision >= max(sent, default=0):
            record.set_bookmark(now)
        elif sent or created or moved or now.timeline is not None:
            was_merging, record.is_merging = record.is_merging, False
            stored = await self.list_and_validate(record)
            created = created & stored.keys()
            if record.is_merging:
                raise Diverged.at(max(sent, default=before.revision), now.revision)
            record.is_merging = was_merging
            for name in moved & stored.keys() & record.files.keys():
                if stored[name].revision == record.files[name].revision:
                    record.pending.discard(name)
        record.folders |= created

    async def _forget_rolled_back_versions(
        self, record: SyncRecord, unconfirmed: dict[str, SyncedFile], stored: RemoteEntries, now: Bookmark
    ) -> None:
        """Remove file versions that the store never had from the sync record, or reset it if the store was rolled back.
        A version whose history was pruned is kept if a later version of any file is found in the history."""
        verdicts: dict[str, bool | None] = {}

        async def look_up(name: str) -> None:
            verdicts[name] = await self._store_had_version(name, unconfirmed[name], stored.get(name), now)

        await transfer.for_each(unconfirmed, look_up, self._concurrency)
        latest = max((unconfirmed[name].revision for name, verdict in verdicts.items() if verdict), default=0)
        for name, verdict in verdicts.items():
            is_vouched_for = unconfirmed[name].revision <= latest
            if verdict is False and not is_vouched_for:
                record.reset(has_diverged=True)
                return
            if verdict is False or not is_vouched_for:
                del record.files[name]

    async def _store_had_version(
        self, name: str, known: SyncedFile, entry: TreeEntry | None, now: Bookmark
    ) -> bool | None:
        """Return whether the store ever had the version ``known``, or None if unknown. ``entry`` is the current one."""
        if known.revision > now.revision:
            return False
        revision = now.revision
        try:
            if entry is None or entry.revision != known.revision:
                revision = await self._revision_at_path(name, known)
                entry = await self._entry_at_revision(name, revision)
            if entry is None or entry.type != "file" or entry.revision != known.revision:
                return False
            if not known.content_id:
                return None
            return await self._content_matches(name, known, entry, revision)
        except Pruned:
            return None

    async def _revision_at_path(self, name: str, known: SyncedFile) -> StoreRevision:
        """Return a revision of the store at which the path held the version ``known``, if it ever did."""
        before = None
        while True:
            page = await History(self._client).list(paths.join(self._top, name), before=before)
            for version in page.versions:
                if version.revision == known.revision:
                    return version.at
            if page.next is None or page.next <= known.revision:
                # A read at the time of the write shows whether the version is missing because it was pruned.
                return StoreRevision(known.revision)
            before = page.next

    async def _entry_at_revision(self, name: str, revision: StoreRevision) -> TreeEntry | None:
        """Return the entry of a path at a revision, or None. A very long chunk list is cut off after its first page."""
        with suppress(NotFound, NotADirectory):
            async with aclosing(self._client._export_pages(paths.join(self._top, name), revision=revision)) as pages:
                async for page in pages:
                    return next(iter(page.entries), None)
        return None

    async def _content_matches(self, name: str, known: SyncedFile, entry: TreeEntry, revision: StoreRevision) -> bool:
        if not entry.more and (digest := whole_file_digest(entry)) is not None:
            return digest == known.digest
        path = self._local / name
        with suppress(OSError):  # reading the local file saves a download
            if file_fingerprint(path) == known.fingerprint != () and await to_thread(
                file_matches_chunks, path, entry.chunks
            ):
                return True
        hashed = blake3()
        for start in range(0, entry.size, limits.CHUNK_BYTES):
            data = await self._client.read(entry.path, start=start, stop=start + limits.CHUNK_BYTES, at=revision)
            await to_thread(hashed.update, data)
        return hashed.hexdigest() == known.digest
