"""Uploads files, unless their paths in the store have changed since the listing. A rejected file stops no other."""

import os
from contextlib import suppress
from typing import Any, Final

from raftfs.client.api import transfer
from raftfs.client.api.transfers.links import upload_link
from raftfs.client.http.body import open_local_body
from raftfs.client.local.stored_links import is_stored_link
from raftfs.client.progress import Tally
from raftfs.client.synchronization.two_way.context import RunContext
from raftfs.client.synchronization.two_way.folder import fingerprint_unless_recent
from raftfs.client.synchronization.two_way.record import EXECUTABLE_MARK, SyncedFile
from raftfs.client.threads import to_thread
from raftfs.common import paths
from raftfs.common.disk.file_attributes import execution_changes, is_executable, metadata_for_stat
from raftfs.common.revisions import FileRevision
from raftfs.errors import Forbidden, InvalidPath, NotFound, ObjectLocked, TooLarge
lazy from raftfs.models.transactions import OperationResult

ENTRY_CHANGED_ERRORS: Final = (*transfer.CONDITION_ERRORS, NotFound)
PATH_REJECTIONS: Final = (Forbidden, InvalidPath, ObjectLocked, TooLarge)
"""The errors of a write that concern its path rather than the cluster. They include QuotaExceeded."""


class Uploads:
    def __init__(self, context: RunContext, names: set[str]) -> None:
        self._context = context
        self._client = context.client
        self._plan = context.plan
        self._tree = tree = context.plan.local
        self._links = sorted(names & tree.stored_links)
        regular = sorted(names - tree.stored_links)
        files = [(tree.path / name, context.remote_path(name), tree.sizes[name]) for name in regular]
        self._files = files
        self._tally = Tally(context.report, sum(size for _, _, size in files), len(files))

    async def run(self) -> None:
        concurrency = self._context.concurrency
        top = self._context.top
        small, large = transfer.split_by_size(self._files)
        await transfer.for_each([paths.relative_to(path, top) for _, path, _ in large], self._send, concurrency)
        unsent = {path: paths.relative_to(path, top) for _, path, _ in small}
        conditions = {path: self._condition(name) for path, name in unsent.items()}

        async def finish(path: str, result: OperationResult) -> None:
            await self._finish(unsent.pop(path), result.revision)

        await self._client._send_small_files(small, self._tally, concurrency, finish, metadata_for_stat, conditions)
        await transfer.for_each([*unsent.values(), *self._links], self._send, concurrency)

    def _condition(self, name: str) -> dict[str, Any]:
        entry = self._plan.remote_files.get(name)
        return {"if_absent": True} if entry is None else {"if_match": entry.revision}

    async def _send(self, name: str) -> None:
        local = self._tree.path / name
        path = self._context.remote_path(name)
        condition = self._condition(name)
        try:
            if name in self._tree.stored_links:
                entry = await upload_link(self._client, local, path, **condition)
            else:
                metadata = metadata_for_stat(await to_thread(os.stat, local))
                body = await to_thread(open_local_body, local)
                entry = await self._client._upload_file(
                    path, body, self._tally, None, metadata=metadata, parents=True, ack="quorum", **condition
                )
        except Exception as error:
            if transfer.is_local_file_error(error):
                self._plan.there.missed[name] = error
                self._plan.deferred.add(name)
            elif isinstance(error, transfer.CONDITION_ERRORS):
                self._plan.there.missed[name] = None
            elif isinstance(error, PATH_REJECTIONS):
                self._plan.there.missed[name] = error
            else:
                raise
        else:
            await self._finish(name, entry.revision)

    async def _finish(self, name: str, revision: FileRevision) -> None:
        self._plan.there.arrived.add(name)
        if not self._has_lost_execution(name):
            self._record(name, revision)
            return
        self._plan.record.record_synced_file(name, SyncedFile(revision, "", ()))
        with suppress(*ENTRY_CHANGED_ERRORS):
            path = self._context.remote_path(name)
            written = await self._client.stat(path)  # the upload may have narrowed the mode
            if changes := execution_changes(written.metadata, executable=False):
                revision = (await self._client.set_metadata(path, changes, if_match=revision)).revision
            self._record(name, revision)

    def _has_lost_execution(self, name: str) -> bool:
        """Return True if the user has cleared an executable bit, which a write inherits from the replaced file."""
        replaced = self._plan.remote_files.get(name)
        if replaced is None or is_stored_link(replaced) or name in self._tree.stored_links:
            return False
        known = self._plan.record.files.get(name)
        if known is not None and known.content_id and not known.content_id.endswith(EXECUTABLE_MARK):
            return False  # the local file never had it
        return is_executable(replaced.metadata) and not self._tree.content_ids[name].endswith(EXECUTABLE_MARK)

    def _record(self, name: str, revision: FileRevision) -> None:
        """Add an uploaded file to the sync record. If it has changed since the scan, the next run compares it again."""
        tree = self._tree
        content = tree.content_ids[name]
        if not tree.is_unchanged_since_scan(name):
            content = ""
            tree.unflushed_files.add(name)
        known = SyncedFile(revision, content, fingerprint_unless_recent(tree.fingerprints[name]))
        self._plan.record.record_synced_file(name, known)
