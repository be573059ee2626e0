"""The calls of ``AsyncClient`` about old versions, snapshots and quotas."""

from __future__ import annotations

import builtins
from collections.abc import Iterable
from urllib.parse import quote

from raftfs import limits, paths
from raftfs.client.answers import helping
from raftfs.client.encoding import precondition, quoted
from raftfs.client.leases import HeldLease
from raftfs.client.listing import ListingCalls
from raftfs.client.moments import Moment
from raftfs.client.request import Request, change
from raftfs.models import (
    Entry,
    ForgetRequest,
    Forgotten,
    Quota,
    QuotaList,
    QuotaRequest,
    SnapshotEntry,
    SnapshotList,
    SnapshotRequest,
    UndeleteRequest,
    VersionList,
)
from raftfs.paths import StorePath
from raftfs.validation import made


class HistoryCalls(ListingCalls):
    """The part of ``AsyncClient`` about old versions, snapshots and quotas."""

    async def history(
        self,
        path: StorePath,
        *,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        before: int | None = None,
        timeout: float | None = None,
    ) -> VersionList:
        """Return the versions of a path, the newest first, also if nothing is there now. Each of ``versions`` has in
        ``at`` the revision at which you can read it or bring it back.

        ``before``: the ``next`` of a page, to get the following one, of up to ``limit`` versions.
        """
        query = {"limit": str(limit)} | ({} if before is None else {"before": str(before)})
        target = f"/v1/history{quoted(path)}"
        return await self._json(Request("GET", target, query=query, timeout_s=timeout), VersionList)

    async def removed(
        self,
        path: StorePath = "/",
        *,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        before: int | None = None,
        timeout: float | None = None,
    ) -> VersionList:
        """Return the files and directories that were removed from a directory and all below it, the newest first. Each
        of ``versions`` has in ``ended_ms`` the time of its removal, and in ``at`` the revision at which ``undelete``
        brings it back.

        A removed directory is one entry, with all that was in it. A file is left out if another one was at its path
        later: ``history`` has it. ``before``: the ``next`` of a page, to get the following one, which may have fewer
        than ``limit`` entries, or none. Raises NotFound, NotADirectory.
        """
        query = {"removed": "true", "recursive": "true", "limit": str(limit)}
        query |= {} if before is None else {"before": str(before)}
        target = f"/v1/history{quoted(path)}"
        return await self._json(Request("GET", target, query=query, timeout_s=timeout), VersionList)

    async def undelete(
        self,
        path: StorePath,
        target: StorePath | None = None,
        *,
        revision: int | None = None,
        at: Moment | None = None,
        replace: bool = False,
        parents: bool = False,
        timeout: float | None = None,
    ) -> Entry:
        """Bring back a removed file, or a directory with everything that was in it, and return its entry. No file
        contents are transferred.

        - ``target``: where it goes; None: where it was.
        - ``revision``: bring back what was at ``path`` at this revision; None: what was there last.
        - ``at``: what was there at this moment, as in ``read``.
        - ``replace``: replace what is at ``target``.
        - ``parents``: create missing directories above ``target``.

        Raises NotFound, Pruned if it is not kept any more, AlreadyExists, IsADirectory, NotADirectory.
        """
        asked = made(
            UndeleteRequest,
            source=paths.normalize(path),
            target=None if target is None else paths.normalize(target),
            revision=await self._find_revision(revision, at, timeout),
            replace=replace,
            parents=parents,
        )
        with helping(no_directory="parents=True makes it", already_exists="replace=True replaces it"):
            return await self._json(change("POST", "/v1/undelete", asked, timeout), Entry)

    async def forget(
        self,
        path: StorePath,
        revisions: int | Iterable[int],
        *,
        if_match: int | None = None,
        as_replicator: bool = False,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Forgotten:
        """Delete single versions of a file, whatever the settings keep. Their bytes are erased from all members
        within 20 minutes; ``cluster_wait_erased`` waits for that. This cannot be undone.

        - ``revisions``: the ``revision`` of each version, as in ``history``. It is no error if one is already gone.
        - ``if_match``: do it only if the present file has this revision, else raise PreconditionFailed.
        - ``as_replicator``: delete old versions at the read-only paths of a standby cluster. Requires ``admin:/``.

        If the present version is among them, the newest remaining one becomes the file; if none remains, the file is
        gone. A snapshot that shows a version keeps it until the snapshot is deleted; ``detail`` of the answer names it.
        Raises IsADirectory.
        """
        wanted = [revisions] if isinstance(revisions, int) else list(revisions)
        asked = made(
            ForgetRequest, path=paths.normalize(path), revisions=wanted, if_match=if_match,
            as_replicator=as_replicator or None,
        )  # fmt: skip
        claim = precondition(None, lease=lease)
        return await self._json(change("POST", "/v1/forget", asked, timeout, headers=claim), Forgotten)

    async def snapshot_create(
        self,
        name: str,
        *,
        revision: int | None = None,
        at: Moment | None = None,
        expires_s: float | None = None,
        timeout: float | None = None,
    ) -> SnapshotEntry:
        """Create a snapshot of the whole tree as it is now, or was at ``revision`` or ``at`` a moment. It can
        be read at the ``revision`` of the answer until the snapshot is deleted.

        ``expires_s``: delete it after so many seconds. A snapshot of the same name and revision gets this new limit.
        Raises AlreadyExists if the name belongs to another revision, and Pruned.
        """
        shown = await self._find_revision(revision, at, timeout)
        asked = made(SnapshotRequest, name=name, revision=shown, expires_s=expires_s)
        return await self._json(change("POST", "/v1/snapshots", asked, timeout), SnapshotEntry)

    async def snapshot_list(self, *, timeout: float | None = None) -> builtins.list[SnapshotEntry]:
        """Return all snapshots, by name."""
        return (await self._json(Request("GET", "/v1/snapshots", timeout_s=timeout), SnapshotList)).snapshots

    async def snapshot_delete(self, name: str, *, timeout: float | None = None) -> None:
        """Delete a snapshot, and with it the old versions that only this snapshot keeps. Raises SnapshotNotFound."""
        await self._delete(f"/v1/snapshots/{quote(name, safe='')}", timeout)

    async def quota(self, path: StorePath = "/", *, timeout: float | None = None) -> Quota:
        """Return how many files and bytes are below a directory, and its limits (None: no limit). This takes no longer
        for a large directory. Raises NotFound, NotADirectory."""
        return await self._json(Request("GET", f"/v1/quotas{quoted(path)}", timeout_s=timeout), Quota)

    async def quota_list(self, *, timeout: float | None = None) -> builtins.list[Quota]:
        """Return the quotas of all directories that have a limit and that you may read, by path. ``timeout`` applies to
        each page of the answer."""
        found, after = list[Quota](), ""
        while True:
            query = {"after": after, "limit": str(limits.PAGE_ENTRIES_DEFAULT)}
            page = await self._json(Request("GET", "/v1/quotas", query=query, timeout_s=timeout), QuotaList)
            found += page.quotas
            if page.next is None:
                return found
            after = page.next

    async def set_quota(
        self,
        path: StorePath,
        *,
        files_max: int | None = None,
        bytes_max: int | None = None,
        timeout: float | None = None,
    ) -> Quota:
        """Limit the number of files below a directory, and the sum of their bytes. None removes a limit.

        Every change that would exceed a limit raises QuotaExceeded from then on; existing files stay. Raises NotFound,
        NotADirectory.
        """
        asked = made(QuotaRequest, files_max=files_max, bytes_max=bytes_max)
        return await self._json(change("PUT", f"/v1/quotas{quoted(path)}", asked, timeout), Quota)
