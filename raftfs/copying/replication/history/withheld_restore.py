"""Undoes the permanent deletions that a standby has withheld.

The cluster releases the entries of a path, and the changes that ``withheld_order`` plans then repair its history. A
release cannot be repeated, so a journal file describes the paths in progress until they are repaired.
"""

import logging
import shlex
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from itertools import batched
from typing import Final

from pydantic import BaseModel, Field, ValidationError

from raftfs import limits
from raftfs.client import AsyncClient, Transaction
from raftfs.client.api.listing import iter_pages
from raftfs.client.api.transfer import for_each
from raftfs.client.http.request import Request
from raftfs.common import buckets, paths
from raftfs.common.paths import StorePath
from raftfs.common.revisions import FileRevision
from raftfs.common.wording import plural
from raftfs.copying.portable.version_export import export_versions, read_histories
from raftfs.copying.portable.versions import KeyHistory
from raftfs.copying.replication.history.withheld_order import (
    TEMPORARY_MARKER_MS,
    Drop,
    Move,
    Reinstate,
    ReleasedPath,
    Repair,
    Unlink,
    plan_repair,
)
from raftfs.copying.replication.history.withheld_versions import release_once
from raftfs.copying.replication.target import read_status
from raftfs.errors import (
    Conflict,
    CorruptData,
    InvalidRequest,
    NotFound,
    ObjectLocked,
    PreconditionFailed,
    Pruned,
)
from raftfs.models import Version
from raftfs.models.replication import WithheldEntry, WithheldPage
from raftfs.models.transactions import (
    AmendVersionOperation,
    ImportDirectoryOperation,
    ImportMarkerOperation,
    ImportRemovalOperation,
)

log = logging.getLogger(__name__)

JOURNAL: Final = "/.raftfs-restore-withheld"
_GROUP_ENTRIES: Final = 1000  # a group of paths ends once it has so many entries
_ROUNDS_MAX: Final = 16  # of reading a history and changing it; each kind of repair normally needs one
_FAILURES_MAX: Final = 1000  # they stay in the journal
_ENTRIES_PER_REQUEST: Final = 100


class _Journal(BaseModel):
    """``released``: the paths whose entries may be released, but whose histories are not repaired yet. ``buckets``:
    those that are being restored from the trash, each with the revision of its deletion."""

    buckets: dict[str, int] = Field(default_factory=dict)
    released: dict[str, ReleasedPath] = Field(default_factory=dict)


async def restore_withheld(target: AsyncClient, path: StorePath = "/") -> int:
    """Undo the withheld deletions at and below a path, and return the number of restored versions and delete markers.
    The newest version of each file becomes current, and a deleted bucket is restored. Repeat an interrupted call.

    Raises InvalidRequest if the path is still replicated, because the replicator would withhold them again. Raises
    Conflict if some files could not be restored completely or their bucket was created again without versioning, and
    NotFound if their bucket cannot be restored.
    """
    marker = (await read_status(target)).marker
    top = paths.normalize(path)
    roots = [] if marker is None or marker.is_promoted else marker.paths
    if any(paths.is_inside(top, root) or paths.is_inside(root, top) for root in roots):
        raise InvalidRequest(f"{top} is still replicated, so its versions would be withheld again: promote the standby")
    return await _Restore(target).run(top)


class _Restore:
    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._journal = _Journal()
        self._journal_revision: FileRevision | None = None
        self._buckets = set[str]()  # that are known to exist
        self._predecessors = dict[str, list[Version]]()  # the deleted buckets of each name, newest first
        self._versioned = set[str]()  # buckets
        self._failures = dict[str, str]()  # the reason for each path
        self._count = 0

    async def run(self, top: str) -> int:
        await self._load_journal()
        await self._prepare_buckets(
            {path: one.withheld for path, one in self._journal.released.items() if paths.is_inside(path, top)}
        )
        async with aclosing(_iter_groups(self._client, top)) as groups:
            async for group in groups:
                await self._release(group)
                await self._repair(list(group))
                if len(self._failures) >= _FAILURES_MAX:
                    break
            else:
                interrupted = [one for one in self._journal.released if one not in self._failures]
                await self._repair([one for one in interrupted if paths.is_inside(one, top)])
        await self._save_journal()
        if self._failures:
            raise Conflict(
                f"{plural(len(self._failures), 'file')} could not be restored completely, such as "
                f"{': '.join(min(self._failures.items()))}. Remove the cause and repeat the command, or delete "
                f"{JOURNAL} to leave them as they are"
            )
        for bucket in [one for one in self._journal.buckets if paths.is_inside(one, top)]:
            await self._restore_bucket(bucket)
        if top != paths.ROOT:  # a bucket that was deleted with its contents has no withheld versions
            await self._restore_bucket(f"/{paths.components(top)[0]}")
        if buckets.is_bucket_path(top):
            await self._report_files_in_trash(top)
        return self._count

    async def _load_journal(self) -> None:
        with suppress(NotFound):
            self._journal_revision = (await self._client.stat(JOURNAL)).revision
            try:
                self._journal = _Journal.model_validate_json(await self._client.read(JOURNAL))
            except ValidationError:
                raise CorruptData(f"{JOURNAL} is not the journal of an interrupted restore: delete it") from None

    async def _save_journal(self) -> None:
        revision = self._journal_revision
        try:
            if self._journal != _Journal():
                data = self._journal.model_dump_json().encode()
                written = await self._client.write(JOURNAL, data, if_match=revision, if_absent=revision is None)
                self._journal_revision = written.revision
            elif revision is not None:
                await self._client.remove(JOURNAL, if_match=revision)
                self._journal_revision = None
        except PreconditionFailed:
            raise Conflict("another command is restoring withheld versions: repeat this one afterwards") from None

    async def _restore_bucket(self, bucket: str) -> None:
        client = self._client
        if bucket in self._buckets:
            return
        if not await client.exists(bucket):
            try:
                last = (await client.history.list(bucket, limit=1)).versions
                if not last:
                    raise NotFound(bucket)
                if last[0].type != "directory":
                    return
                self._journal.buckets[bucket] = last[0].until or 0
                await self._save_journal()
                await client.trash._restore_as_removed(bucket)
            except NotFound, Pruned:
                raise NotFound(
                    f"{bucket} does not exist, and is not in the trash. If it had withheld versions, create it with "
                    "versioning, and repeat the command"
                ) from None
            log.warning("restored %s: set its bucket policy, lifecycle rules and quota again, if it had any", bucket)
        self._predecessors[bucket] = await _find_predecessors(client, bucket)
        if self._predecessors[bucket]:
            log.warning(
                "%s was deleted and created again: set its settings, bucket policy, lifecycle rules and quota again, "
                "if it had any",
                bucket,
            )
        if bucket in self._journal.buckets:
            await self._drop_markers_of_deletion(bucket, self._journal.buckets[bucket])
            del self._journal.buckets[bucket]
            await self._save_journal()
        self._buckets.add(bucket)

    async def _prepare_buckets(self, group: dict[str, list[WithheldEntry]]) -> None:
        """Make sure that the buckets exist and can show these entries, because a release cannot be undone."""
        by_bucket = dict[str, list[WithheldEntry]]()
        for path, entries in group.items():
            if bucket := buckets.bucket_of(path):
                by_bucket.setdefault(bucket, []).extend(entries)
        for bucket, entries in sorted(by_bucket.items()):
            await self._restore_bucket(bucket)
            if bucket in self._buckets and bucket not in self._versioned:
                await self._require_versioning_if_lost(bucket, entries)

    async def _require_versioning_if_lost(self, bucket: str, entries: list[WithheldEntry]) -> None:
        current = await self._client.stat(bucket)
        if buckets.VERSIONING_KEY in current.metadata:
            self._versioned.add(bucket)
            return
        oldest = min(entries, key=lambda entry: entry.position)
        if predecessors := [one for one in self._predecessors[bucket] if (one.until or 0) >= oldest.position]:
            is_lost = any(buckets.VERSIONING_KEY in one.metadata for one in predecessors)
        else:  # withheld versions can outlast the history of their bucket
            policies = await self._client.admin.history_policies.list()
            has_policy = any(paths.is_inside(oldest.path, one.path) for one in policies)
            # The time alone is no evidence: a standby creates the directories above a replicated path by itself.
            is_newer = oldest.modified_ms < current.created_ms and oldest.position < current.revision
            is_lost = is_newer and not has_policy
        if is_lost:
            command = shlex.join(["raftfs", "bucket", "set", bucket[1:], "--versioning"])
            raise Conflict(
                f"{bucket} was created again without versioning, so nobody could read its versions. They stay "
                f"withheld: run `{command}` on this cluster, and repeat the command"
            )

    async def _report_files_in_trash(self, bucket: str) -> None:
        """A bucket that was deleted with its contents is not merged into a new one, which may be someone else's."""
        for former in self._predecessors.get(bucket, []):
            if missing := await _find_missing_file(self._client, bucket, former):
                command = shlex.join(["raftfs", "trash", "restore", bucket, f"{bucket}-old", f"--revision={former.at}"])
                problem = (
                    f"{bucket} was deleted with files that the new bucket of this name lacks, such as {missing}. "
                    f"They are not withheld, but in the trash: get them with `{command}`"
                )
                if not self._count:
                    raise Conflict(problem)
                log.warning("%s", problem)

    async def _drop_markers_of_deletion(self, bucket: str, revision: int) -> None:
        """The deletion of a bucket leaves a marker for each file that it still had."""
        async with aclosing(export_versions(self._client, bucket, all_files=True)) as histories:
            async for history in histories:
                if markers := [one for one in history.versions if one.record.is_marker and one.revision == revision]:
                    await self._apply(history.path, Drop(markers))

    async def _release(self, group: dict[str, list[WithheldEntry]]) -> None:
        await self._prepare_buckets(group)
        histories = await read_histories(self._client, list(group))
        for path, entries in group.items():
            known = self._journal.released.get(path, ReleasedPath([], []))
            self._journal.released[path] = known.extended(entries, histories[path])
        await self._save_journal()

        async def release(path: str) -> None:
            # One request too many would release the entries below the path, which the journal does not have yet.
            remaining = len(group[path])
            while remaining > 0 and (count := await release_once(self._client, path, "restore")):
                remaining -= count

        await for_each(list(group), release, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)

    async def _repair(self, pending: Sequence[str]) -> None:
        """Repair the histories of these paths, and drop them from the journal unless that fails."""
        await self._reveal(pending)
        repairs = dict[str, Repair]()
        for _ in range(_ROUNDS_MAX):
            previous = repairs
            repairs = {}
            for path, history in (await read_histories(self._client, pending, chunks=True)).items():
                repair = plan_repair(self._journal.released[path], history)
                # Without versioning, no deletion makes a version current, so a deleted file stays in the history.
                stays_deleted = isinstance(repair, Reinstate) and buckets.bucket_of(path) not in self._versioned
                if repair is None or stays_deleted:
                    self._finish(history)
                elif isinstance(repair, Reinstate) and repair == previous.get(path):
                    self._fail(path, "a directory has its name, or a file has the name of one of its directories")
                else:
                    repairs[path] = repair
            await for_each(list(repairs.items()), self._try_repair, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
            pending = [path for path in repairs if path not in self._failures]
            if not pending:
                return
        for path in pending:
            self._fail(path, "its history keeps changing")

    async def _reveal(self, released: Sequence[str]) -> None:
        """A bucket hides the versions that are older than itself, so one that was created again is backdated."""
        hidden_ms = dict[str, list[int]]()  # by bucket
        for path, history in (await read_histories(self._client, released)).items():
            bucket = buckets.bucket_of(path)
            if bucket is None or bucket not in self._versioned:
                continue
            listed = {one.record.version_id for one in history.versions}
            for entry in self._journal.released[path].withheld:
                if not entry.is_by_product and entry.version_id not in listed:
                    hidden_ms.setdefault(bucket, []).append(entry.modified_ms)
        for bucket, times_ms in hidden_ms.items():
            await self._backdate(bucket, min(times_ms))

    async def _backdate(self, bucket: str, before_ms: int) -> None:
        former = [one for one in self._predecessors[bucket] if (one.ended_ms or 0) >= before_ms]
        inodes = {one.inode for one in former}
        async for page in iter_pages(self._client, paths.ROOT):
            if any(entry.inode in inodes and entry.path != bucket for entry in page.entries):
                return  # it was renamed, so its versions belong to a bucket that still exists
        current = await self._client.stat(bucket)
        if current.created_ms < before_ms:
            return
        configuration = buckets.reserved_part(current.metadata)  # the operation keeps it
        txn = Transaction()
        txn._add_operation(
            ImportDirectoryOperation,
            path=bucket,
            created_ms=max(0, min([before_ms, *(one.created_ms for one in former)]) - 1),
            modified_ms=current.modified_ms,
            metadata={key: value for key, value in current.metadata.items() if key not in configuration},
            public=current.public,
            names_changed_ms=current.names_changed_ms,
        )
        await self._client._commit(txn)

    def _finish(self, history: KeyHistory) -> None:
        released = self._journal.released[history.path]
        bucket = buckets.bucket_of(history.path)
        wanted = {one.version_id for one in released.withheld if not one.is_marker} - {""}
        listed = {one.record.version_id for one in history.versions}
        if bucket in self._versioned and wanted and not wanted & listed and not released.count_restored(history):
            self._fail(
                history.path,
                f"{bucket} hides its versions as those of an earlier bucket. If that was renamed, give it this name "
                f"again. If it was deleted after the promotion, rename {bucket} and rename it back with `raftfs mv`",
            )
            return
        del self._journal.released[history.path]
        self._count += released.count_restored(history)

    def _fail(self, path: str, reason: str) -> None:
        log.error("%s is NOT restored completely: %s", path, reason)
        self._failures[path] = reason

    async def _try_repair(self, item: tuple[str, Repair]) -> None:
        path, repair = item
        try:
            await self._apply(path, repair)
        except NotFound, PreconditionFailed:
            pass  # a client has changed the file, and the next round plans again
        except (InvalidRequest, ObjectLocked) as error:
            self._fail(path, error.detail)

    async def _apply(self, path: str, repair: Repair) -> None:
        client = self._client
        txn = Transaction()
        match repair:
            case Unlink(current):
                txn._add_operation(ImportRemovalOperation, path=path, if_match=current.revision)
                await client._commit(txn)
            case Drop(entries):
                for part in batched(entries, _ENTRIES_PER_REQUEST, strict=False):
                    await client.history.delete(path, [one.revision for one in part])
            case Move(positions):
                for version, position in positions:
                    txn = Transaction()
                    txn._add_operation(AmendVersionOperation, path=path, revision=version.revision, position=position)
                    await client._commit(txn)
            case Reinstate():
                # Only the deletion of the newest entry makes a version current with its own ID and times.
                position = await client.revision()
                txn._add_operation(ImportMarkerOperation, path=path, position=position, created_ms=TEMPORARY_MARKER_MS)
                marker = (await client._commit(txn)).results[-1]
                await client.history.delete(path, marker.revision)


async def _find_predecessors(client: AsyncClient, bucket: str) -> list[Version]:
    """Return the last state of each other directory that the history has at this path, newest first."""
    current = await client.stat(bucket)
    removed = [one async for one in await client.history.list(bucket) if one.type == "directory" and one.removed]
    return [one for one in removed if one.created_ms != current.created_ms]


async def _find_missing_file(client: AsyncClient, bucket: str, former: Version) -> str | None:
    """Return a file that a former bucket had at its end, and that does not exist now."""
    with suppress(Pruned):
        async for page in iter_pages(client, bucket, recursive=True, revision=former.at):
            for entry in page.entries:
                if entry.type == "file" and not await client.exists(entry.path):
                    return entry.path
    return None


async def _iter_groups(client: AsyncClient, top: str) -> AsyncGenerator[dict[str, list[WithheldEntry]]]:
    """Yield the withheld entries by path. All entries of a path are in one group."""
    group = dict[str, list[WithheldEntry]]()
    count = 0
    query = {"path": top}
    while entries := await _read_page(client, query):
        for entry in entries:
            if count >= _GROUP_ENTRIES and entry.path not in group:
                yield group
                group = {}
                count = 0
            group.setdefault(entry.path, []).append(entry)
            count += 1
        query |= {"after": entries[-1].path, "after_id": str(entries[-1].id)}
    if group:
        yield group


async def _read_page(client: AsyncClient, query: dict[str, str]) -> list[WithheldEntry]:
    return (await client._fetch_json(Request("GET", "/v1/follow/withheld", query=query), WithheldPage)).entries
