"""The ``AsyncClient`` methods that list and undo the changes of one token or person."""

from __future__ import annotations

from raftfs import limits
from raftfs.client.api.listing import ListingMixin
from raftfs.client.http.request import Request, json_request
from raftfs.client.time_parsing import Moment
from raftfs.errors import NoSuchRoute, Pruned, RaftfsError, UpgradeUnfinished
from raftfs.models.undo import ChangeList, UndoneChange, UndoRequest, UndoResult
from raftfs.models.validation import build_model
from raftfs.revisions import StoreRevision

_OLD_RELEASE = "the server runs a release that cannot list or undo an author's changes: upgrade it"


def _identify(change: UndoneChange) -> tuple[str, ...]:
    """Several streaks of changes can report the same path, but each thing that was skipped needs its own line."""
    return change.path, change.result, change.detail if change.result == "skipped" else ""


class UndoMixin(ListingMixin):
    async def changes_by(
        self,
        author: str,
        *,
        since: StoreRevision | Moment,
        until: StoreRevision | Moment | None = None,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        timeout: float | None = None,
    ) -> ChangeList:
        """Return a page of the changes that a token or person has made, newest first. Requires ``admin:/``.

        - ``author``: a token's name, or the ``id`` of any ``Author``. A person can also be given as ``PROVIDER:SUB``.
        - ``since``, ``until``: revisions, or times as for ``revision_at``. The default for ``until`` is now.

        To get the following page, pass a page's ``next`` as ``until``, and its ``since`` as ``since``. A page can be
        empty without being the last. Raises Pruned if the record of changes does not reach back to ``since``,
        and NotFound if the author is unknown.
        """
        query = {"author": author, "since": str(await self._first_revision(since, timeout)), "limit": str(limit)}
        query |= {} if until is None else {"until": str(await self._revision_of(until, timeout))}
        try:
            return await self._fetch_json(Request("GET", "/v1/changes", query=query, timeout_s=timeout), ChangeList)
        except NoSuchRoute:
            raise UpgradeUnfinished(_OLD_RELEASE, outcome="not_applied") from None

    async def undo(
        self,
        author: str,
        *,
        since: StoreRevision | Moment,
        until: StoreRevision | Moment | None = None,
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> UndoResult:
        """Undo the changes that ``changes_by`` lists, except at paths that someone else has changed afterwards. With
        ``dry_run``, only report what would be done. Requires ``admin:/``. ``timeout`` applies to each request.

        The undo is not atomic. After an error, call it again with the same ``since`` to resume. Check the ``result`` of
        each of the returned ``changes``: a path that cannot be undone does not stop the others.
        """
        body = build_model(
            UndoRequest, author=author, since=await self._first_revision(since, timeout), dry_run=dry_run,
            until=None if until is None else await self._revision_of(until, timeout),
        )  # fmt: skip
        changes: dict[tuple[str, ...], UndoneChange] = {}
        while True:
            try:
                page = await self._fetch_json(json_request("POST", "/v1/undo", body, timeout), UndoResult)
            except NoSuchRoute:
                raise UpgradeUnfinished(_OLD_RELEASE, outcome="not_applied") from None
            except RaftfsError as error:
                if not dry_run and (body.cursor is not None or error.outcome != "not_applied"):
                    error.outcome = "unknown"
                    error.detail += f". The undo may be partly done: repeat it, since revision {body.since}"
                raise
            changes |= {_identify(one): one for one in page.changes}
            if page.next is None:
                return page.model_copy(update={"changes": [*changes.values()]})
            body.cursor = page.next

    async def _first_revision(self, since: StoreRevision | Moment, timeout: float | None) -> StoreRevision:
        """A promoted or restored cluster has no revision for a time before it got its files, but has all its changes
        since then. The server rejects revision 0 if it no longer has them."""
        try:
            return await self._revision_of(since, timeout)
        except Pruned:
            return StoreRevision(0)

    async def _revision_of(self, point: StoreRevision | Moment, timeout: float | None) -> StoreRevision:
        return point if isinstance(point, int) else await self.revision_at(point, timeout=timeout)
