"""The ``AsyncClient`` methods for old versions, snapshots and quotas."""

from __future__ import annotations

import builtins
import dataclasses
from collections.abc import Iterable, Mapping
from urllib.parse import quote

from raftfs import limits, paths
from raftfs.client.api.files import FileOperationsMixin
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.stepwise_undelete import undelete_stepwise
from raftfs.client.http.encoding import condition_headers, quote_path
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import adding_hints_to_errors, read_response
from raftfs.client.time_parsing import Moment
from raftfs.errors import ObjectLocked, QuotaExceeded, TooLarge
from raftfs.models import (
    Entry,
    ForgetRequest,
    Forgotten,
    Quota,
    QuotaList,
    QuotaRequest,
    Removal,
    SnapshotEntry,
    SnapshotList,
    SnapshotRequest,
    UndeleteRequest,
    Version,
    VersionList,
    VersionTagsRequest,
)
from raftfs.models.validation import build_model
from raftfs.paths import StorePath
from raftfs.revisions import FileRevision, StoreRevision


class HistoryMixin(FileOperationsMixin):
    async def history(
        self,
        path: StorePath,
        *,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        before: StoreRevision | None = None,
        timeout: float | None = None,
    ) -> VersionList:
        """Return the versions of a path, newest first, even if the path has been deleted. The ``at`` field of each item
        in ``versions`` is the revision at which you can read or restore that version.

        Each page has up to ``limit`` versions. To get the following page, pass a page's ``next`` as ``before``.
        """
        query = {"limit": str(limit)} | ({} if before is None else {"before": str(before)})
        target = f"/v1/history{quote_path(path)}"
        return await self._fetch_json(Request("GET", target, query=query, timeout_s=timeout), VersionList)

    async def find_version(
        self, path: StorePath, version_id: str, *, timeout: float | None = None
    ) -> Version | Removal | None:
        """Return the version or delete marker of a file that has this S3 version ID, or None if there is none. To read
        a version, pass its ``at`` as the ``revision`` of ``read``."""
        request = Request("GET", f"/v1/history{quote_path(path)}", query={"version_id": version_id}, timeout_s=timeout)
        page = await self._fetch_json(request, VersionList)
        if page.versions:
            return page.versions[0]
        return next(iter(page.removals), None)

    async def tag_version(
        self, path: StorePath, version_id: str, tags: Mapping[str, str], *, timeout: float | None = None
    ) -> None:
        """Replace the S3 tags of a noncurrent version. Raises NotFound, and PreconditionFailed for the current version,
        whose tags are its metadata key ``s3:tags``."""
        body = build_model(VersionTagsRequest, path=paths.normalize(path), version_id=version_id, tags=dict(tags))
        request = json_request("POST", "/v1/version-tags", body, timeout)
        await self._transport.send(dataclasses.replace(request, ok_statuses=frozenset({204})), read_response)

    async def removed(
        self,
        path: StorePath = "/",
        *,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        before: StoreRevision | None = None,
        timeout: float | None = None,
    ) -> VersionList:
        """List the deleted files and directories below a directory (the trash), newest first. For each item in
        ``versions``, ``ended_ms`` is the time of deletion and ``at`` is the revision to pass to ``undelete``.

        A deleted directory is listed as a single entry that includes its contents. A file is omitted if another file
        was later created at its path; use ``history`` to find it. To get the following page, pass a page's ``next`` as
        ``before``. A page can have fewer than ``limit`` entries, or none. Raises NotFound, NotADirectory.
        """
        query = {"removed": "true", "recursive": "true", "limit": str(limit)}
        query |= {} if before is None else {"before": str(before)}
        target = f"/v1/history{quote_path(path)}"
        return await self._fetch_json(Request("GET", target, query=query, timeout_s=timeout), VersionList)

    async def undelete(
        self,
        path: StorePath,
        target: StorePath | None = None,
        *,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        replace: bool = False,
        parents: bool = False,
        timeout: float | None = None,
    ) -> Entry:
        """Restore a deleted file, or a deleted directory with its contents, and return its entry. No file contents are
        transferred.

        - ``target``: the path to restore to. The default is the original path.
        - ``revision``: restore ``path`` as it was at this revision. The default is its most recent version.
        - ``at``: restore ``path`` as it was at this time, as for ``read``.
        - ``replace``: replace an existing ``target``.
        - ``parents``: create missing parent directories of ``target``.

        A directory whose history has millions of names is restored entry by entry beside ``target``, and then renamed.

        Raises NotFound, Pruned if the version is no longer retained, AlreadyExists, IsADirectory, NotADirectory.
        """
        body = build_model(
            UndeleteRequest,
            source=paths.normalize(path),
            target=None if target is None else paths.normalize(target),
            revision=await self._resolve_revision(revision, at, timeout),
            replace=replace,
            parents=parents,
        )
        with adding_hints_to_errors(
            no_directory="pass parents=True to create it", already_exists="pass replace=True to replace it"
        ):
            try:
                return await self._fetch_json(json_request("POST", "/v1/undelete", body, timeout), Entry)
            except QuotaExceeded:
                raise
            except TooLarge:
                if (found := await self._find_deleted_directory(body, timeout)) is None:
                    raise
            return await undelete_stepwise(self, self.undelete, body, found, timeout)

    async def _find_deleted_directory(self, request: UndeleteRequest, timeout: float | None) -> StoreRevision | None:
        """Return the revision as of which the request restores a directory; None if it restores none."""
        revision = request.revision
        if revision is None:
            versions = (await self.history(request.source, timeout=timeout)).versions
            current = {one.inode for one in versions if one.until is None}
            revision = next((one.at for one in versions if one.removed or one.inode not in current), None)
        if revision is None:
            return None
        found = await self.stat(request.source, revision=StoreRevision(revision), timeout=timeout)
        return StoreRevision(revision) if found.type == "directory" else None

    async def forget(
        self,
        path: StorePath,
        revisions: int | Iterable[int] = (),
        *,
        version_ids: str | Iterable[str] = (),
        if_match: FileRevision | None = None,
        if_absent: bool = False,
        as_replicator: bool = False,
        bypass_governance: bool = False,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Forgotten:
        """Permanently delete individual versions of a file, regardless of the history settings. Their data is erased
        from all members within 20 minutes; ``cluster_wait_erased`` waits for that. This cannot be undone.

        - ``revisions``: the ``revision`` of each version, as returned by ``history``. Versions that no longer exist are
          ignored.
        - ``version_ids``: further versions and delete markers, by their S3 version IDs. Unknown IDs are ignored.
        - ``if_match``: proceed only if the current file has this revision; otherwise raise PreconditionFailed.
        - ``if_absent``: proceed only if nothing exists at ``path``; otherwise raise PreconditionFailed. A restored file
          can have its earlier revision, so use this to delete the versions of a deleted file. Requires data format 6.
        - ``as_replicator``: permit deleting old versions under the read-only paths of a standby cluster. Requires
          ``admin:/``.
        - ``bypass_governance``: also delete versions that object lock retains in governance mode. If there are any,
          this requires the admin role for the directory in which object lock is enabled.

        If the current version is deleted, the newest remaining version becomes current; if none remains, the file is
        deleted. A version that is part of a snapshot is retained until the snapshot is deleted, and the ``detail`` of
        the result names that snapshot. Raises IsADirectory, and ObjectLocked if a version has a retention or a legal
        hold.
        """
        revision_list = [revisions] if isinstance(revisions, int) else list(revisions)
        id_list = [version_ids] if isinstance(version_ids, str) else list(version_ids)
        body = build_model(
            ForgetRequest,
            path=paths.normalize(path),
            revisions=revision_list,
            version_ids=id_list or None,
            if_match=if_match,
            if_absent=if_absent or None,
            as_replicator=as_replicator or None,
        )
        claim = condition_headers(None, lease=lease)
        try:
            return await self._fetch_json(json_request("POST", "/v1/forget", body, timeout, headers=claim), Forgotten)
        except ObjectLocked:
            if not bypass_governance:
                raise
        # Sent only when needed: many S3 clients always ask for the bypass, which a cluster on format 4 rejects.
        body.bypass_governance = True
        return await self._fetch_json(json_request("POST", "/v1/forget", body, timeout, headers=claim), Forgotten)

    async def snapshot_create(
        self,
        name: str,
        *,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        expires_s: float | None = None,
        locked: bool = False,
        timeout: float | None = None,
    ) -> SnapshotEntry:
        """Create a named snapshot of the whole file tree, as it is now or as it was at ``revision`` or at the time
        ``at``. The ``revision`` of the result remains readable until the snapshot is deleted.

        ``expires_s``: delete the snapshot automatically after this many seconds. If a snapshot with the same name and
        revision exists, its expiry is updated. ``locked``: nobody can delete the snapshot or shorten its lifetime,
        which can be at most 366 days. Raises AlreadyExists if the name is in use for a different revision, ObjectLocked
        and Pruned.
        """
        resolved = await self._resolve_revision(revision, at, timeout)
        body = build_model(SnapshotRequest, name=name, revision=resolved, expires_s=expires_s, locked=locked or None)
        return await self._fetch_json(json_request("POST", "/v1/snapshots", body, timeout), SnapshotEntry)

    async def snapshot_list(self, *, timeout: float | None = None) -> builtins.list[SnapshotEntry]:
        """Return all snapshots, sorted by name."""
        return (await self._fetch_json(Request("GET", "/v1/snapshots", timeout_s=timeout), SnapshotList)).snapshots

    async def snapshot_delete(self, name: str, *, timeout: float | None = None) -> None:
        """Delete a snapshot, and the old versions that only this snapshot retains. Raises SnapshotNotFound, and
        ObjectLocked for a locked snapshot."""
        await self._send_delete(f"/v1/snapshots/{quote(name, safe='')}", timeout)

    async def quota(self, path: StorePath = "/", *, timeout: float | None = None) -> Quota:
        """Return the number of files and bytes below a directory, and its quota limits (None means unlimited). The time
        this takes does not depend on the size of the directory. Raises NotFound, NotADirectory."""
        return await self._fetch_json(Request("GET", f"/v1/quotas{quote_path(path)}", timeout_s=timeout), Quota)

    async def quota_list(self, *, timeout: float | None = None) -> builtins.list[Quota]:
        """Return all directory quotas that you have permission to read, sorted by path. ``timeout`` applies to each
        page of results."""
        quotas, after = list[Quota](), ""
        while True:
            query = {"after": after, "limit": str(limits.PAGE_ENTRIES_DEFAULT)}
            page = await self._fetch_json(Request("GET", "/v1/quotas", query=query, timeout_s=timeout), QuotaList)
            quotas += page.quotas
            if page.next is None:
                return quotas
            after = page.next

    async def set_quota(
        self,
        path: StorePath,
        *,
        files_max: int | None = None,
        bytes_max: int | None = None,
        timeout: float | None = None,
    ) -> Quota:
        """Limit the number of files below a directory and their total size. None removes a limit.

        Any later change that would exceed a limit raises QuotaExceeded; existing files are not affected. Raises
        NotFound, NotADirectory.
        """
        body = build_model(QuotaRequest, files_max=files_max, bytes_max=bytes_max)
        return await self._fetch_json(json_request("PUT", f"/v1/quotas{quote_path(path)}", body, timeout), Quota)
