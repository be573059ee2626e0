"""``fs.history``: old versions of files, positions in the history, and undoing an author's changes."""

import dataclasses
from collections.abc import Iterable, Mapping, Sequence

from raftfs import limits, models
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.moments import find_revision_at
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import condition_headers, quote_path
from raftfs.client.http.request import json_request
from raftfs.client.time_parsing import Moment
from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import (
    PreconditionFailed,
    Pruned,
    RaftfsError,
)
from raftfs.models.validation import build_model
lazy from raftfs.models.trash import EmptiedFile, EmptiedFiles, EmptyTrashRequest, TrashedFile


class History[C](Namespace[C]):
    """Old versions of files, and positions in the history of the store."""

    @call
    async def list(
        self,
        path: StorePath,
        *,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        before: StoreRevision | None = None,
        timeout: float | None = None,
    ) -> models.VersionList:
        """Return the versions of a path, newest first, even if the path has been deleted. The ``at`` field of each item
        in ``versions`` is the revision at which you can read or restore that version.

        The result is a page of up to ``limit`` versions. A loop over it also fetches all following pages. To get only
        the following page, pass a page's ``next`` as ``before``.
        """
        page = await self._get(
            f"/v1/history{quote_path(path)}", models.VersionList, timeout, limit=limit, before=before
        )
        before = page.next
        return page._continue_with(
            self._client, lambda client: History(client).list(path, limit=limit, before=before, timeout=timeout)
        )

    @call
    async def show(
        self, path: StorePath, version_id: str, *, timeout: float | None = None
    ) -> models.Version | models.Removal | None:
        """Return the version or delete marker of a file that has this S3 version ID, or None if there is none. To read
        a version, pass its ``at`` as the ``revision`` of ``read``."""
        page = await self._get(f"/v1/history{quote_path(path)}", models.VersionList, timeout, version_id=version_id)
        if page.versions:
            return page.versions[0]
        return next(iter(page.removals), None)

    @call
    async def delete(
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
    ) -> models.Forgotten:
        """Permanently delete individual versions of a file, regardless of the history settings. Their data is erased
        from all members within 20 minutes; ``admin.cluster.wait_erased`` waits for that. This cannot be undone.

        - ``revisions``: the ``revision`` of each version, as returned by ``list``. Versions that no longer exist are
          ignored.
        - ``version_ids``: further versions and delete markers, by their S3 version IDs. Unknown IDs are ignored.
        - ``if_match``: proceed only if the current file has this revision; otherwise raise PreconditionFailed.
        - ``if_absent``: proceed only if nothing exists at ``path``; otherwise raise PreconditionFailed. A restored file
          can have its earlier revision, so use this to delete the versions of a deleted file.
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
            models.ForgetRequest,
            path=paths.normalize(path),
            revisions=revision_list,
            version_ids=id_list or None,
            if_match=if_match,
            if_absent=if_absent or None,
            as_replicator=as_replicator or None,
            bypass_governance=bypass_governance or None,
        )
        claim = condition_headers(None, lease=lease)
        return await self._fetch(json_request("POST", "/v1/forget", body, timeout, headers=claim), models.Forgotten)

    async def _delete_trashed(self, deleted_at: Mapping[str, StoreRevision]) -> Sequence[EmptiedFile]:
        """Permanently delete up to EMPTIED_FILES_MAX deleted files, given with the revisions of their deletions."""
        files = [TrashedFile(path=path, deleted_at=revision) for path, revision in deleted_at.items()]
        emptied = await self._write("POST", "/v1/forget/trash", EmptyTrashRequest(files=files), EmptiedFiles, None)
        return emptied.results

    @call
    async def tag(
        self, path: StorePath, version_id: str, tags: Mapping[str, str], *, timeout: float | None = None
    ) -> None:
        """Replace the S3 tags of a noncurrent version. Raises NotFound, and PreconditionFailed for the current version,
        whose tags are its metadata key ``s3:tags``."""
        body = build_model(
            models.VersionTagsRequest, path=paths.normalize(path), version_id=version_id, tags=dict(tags)
        )
        request = json_request("POST", "/v1/version-tags", body, timeout)
        await self._send(dataclasses.replace(request, ok_statuses=frozenset({204})))

    @call
    async def changes(
        self,
        author: str,
        *,
        since: Moment,
        until: Moment | None = None,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        timeout: float | None = None,
    ) -> models.undo.ChangeList:
        """Return a page of the changes that a token or person has made, newest first. Requires ``admin:/``.

        - ``author``: a token's name, or the ``id`` of any ``Author``. A person can also be given as ``PROVIDER:SUB``.
        - ``since``, ``until``: revisions, or times or snapshots as for ``revision_at``. By default, ``until`` is now.

        A loop over the page also fetches all following pages. To get only the following page, pass a page's ``next`` as
        ``until``, and its ``since`` as ``since``. A page can be empty without being the last. Raises Pruned if the
        record of changes does not reach back to ``since``, and NotFound if the author is unknown.
        """
        first = await self._first_revision(since, timeout)
        last = None if until is None else await self.revision_at(until, timeout=timeout)
        query = {"author": author, "since": first, "limit": limit, "until": last}
        page = await self._get("/v1/changes", models.undo.ChangeList, timeout, **query)
        first = page.since
        last = page.next
        return page._continue_with(
            self._client,
            lambda client: History(client).changes(author, since=first, until=last, limit=limit, timeout=timeout),
        )

    @call
    async def undo(
        self,
        author: str,
        *,
        since: Moment,
        until: Moment | None = None,
        dry_run: bool = False,
        confirmed: models.undo.UndoResult | None = None,
        timeout: float | None = None,
    ) -> models.undo.UndoResult:
        """Undo the changes that ``changes`` lists, except at paths that someone else has changed afterwards. With
        ``dry_run``, only report what would be done. Requires ``admin:/``. ``timeout`` applies to each request.

        The undo is not atomic. After an error, call it again with the same ``since`` to resume. Check the ``result`` of
        each of the returned ``changes``: a path that cannot be undone does not stop the others, and changes of shares,
        credentials and settings are only reported.

        ``confirmed``: the result of a dry run. The undo then stops with PreconditionFailed before it does anything that
        is not listed there, and ``until`` is by default the start of that dry run.
        """
        if until is None and confirmed is not None:
            until = confirmed.started
        allowed = None if confirmed is None else {_identify(one) for one in confirmed.changes}
        body = build_model(
            models.undo.UndoRequest,
            author=author,
            since=await self._first_revision(since, timeout),
            dry_run=dry_run,
            until=None if until is None else await self.revision_at(until, timeout=timeout),
        )
        changes: dict[tuple[str, ...], models.undo.UndoneChange] = {}
        while True:
            try:
                if allowed is not None:
                    body.if_plan = await self._check_plan(body, allowed, timeout)
                page = await self._write("POST", "/v1/undo", body, models.undo.UndoResult, timeout)
            except RaftfsError as error:
                # The plan also differs for the retry of a request that was applied, but whose response was lost.
                is_stale_plan = isinstance(error, PreconditionFailed) and body.if_plan is not None
                if not dry_run and (body.cursor is not None or is_stale_plan or error.outcome != "not_applied"):
                    error.outcome = "unknown"
                    error.detail += f". The undo may be partly done: repeat it, since revision {body.since}"
                raise
            changes |= {_identify(one): one for one in page.changes}
            if page.next is None:
                return page.model_copy(update={"changes": [*changes.values()], "plan": None})
            body.cursor = page.next

    async def _check_plan(
        self, body: models.undo.UndoRequest, allowed: set[tuple[str, ...]], timeout: float | None
    ) -> str | None:
        """Return the ``plan`` of an undo's next page. Raises PreconditionFailed if it does more than is ``allowed``."""
        dry_run = body.model_copy(update={"dry_run": True, "if_plan": None})
        page = await self._write("POST", "/v1/undo", dry_run, models.undo.UndoResult, timeout)
        if page.plan is None:
            return None
        for change in page.changes:
            if change.result in ("restored", "removed", "moved") and _identify(change) not in allowed:
                raise PreconditionFailed(
                    f"the undo has stopped, because its preview did not show that {change.path} would be "
                    f"{change.result}",
                    outcome="not_applied",
                )
        return page.plan

    @call
    async def revision_at(self, moment: Moment, *, timeout: float | None = None) -> StoreRevision:
        """Return the revision of the store at a point in time. This is how every method interprets ``at``.

        - The name of an existing snapshot is that snapshot, even if it is also a date.
        - ``now`` is the cluster's current revision, so it includes every completed write.
        - A time is a ``datetime`` (local time if it is naive), or a string such as ``2h``, ``1h30m``, ``2 hours ago``,
          ``yesterday 14:00``, ``14:30`` or ``2026-12-01``.
        - A revision of the store is an ``int``, or a string such as ``revision:42``.

        Raises InvalidRequest if the string is neither a time nor a snapshot's name, or the time is in the future, and
        Pruned if the history no longer reaches back that far.
        """
        return await find_revision_at(self._client, moment, timeout)

    @call
    async def bookmark(self, after: models.Bookmark | None = None, *, timeout: float | None = None) -> models.Bookmark:
        """Return a bookmark, which identifies the current position in the store's history.

        A program that caches the state of the store should save a bookmark with that state, and pass it as ``after``
        before it deletes or overwrites anything. Raises Diverged if that position is not part of the store's history,
        because the store was recovered or restored to an earlier state or is a different store. A bookmark without a
        ``timeline`` detects this only while the store's revision is lower than the bookmark's.
        """
        return await self._get("/v1/bookmark", models.Bookmark, timeout, **since_query_params(after))

    async def _first_revision(self, since: Moment, timeout: float | None) -> StoreRevision:
        """A promoted or restored cluster has no revision for a time before it got its files, but has all its changes
        since then. The server rejects revision 0 if it no longer has them."""
        try:
            return await self.revision_at(since, timeout=timeout)
        except Pruned:
            return StoreRevision(0)


def _identify(change: models.undo.UndoneChange) -> tuple[str, ...]:
    """Several streaks of changes can report the same path, but each thing that was skipped needs its own line."""
    return change.path, change.result, change.detail if change.result == "skipped" else ""


def since_query_params(since: StoreRevision | models.Bookmark | None) -> dict[str, str]:
    if not isinstance(since, models.Bookmark):
        return {} if since is None else {"since": str(since)}
    return {"since": str(since.revision)} | ({} if since.timeline is None else {"timeline": since.timeline})
