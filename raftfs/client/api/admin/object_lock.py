"""``fs.admin.retention``: object lock, with retention and legal holds."""

import builtins
from dataclasses import replace

from raftfs import limits
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import quote_path
from raftfs.client.http.request import json_request
from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.common.revisions import FileRevision
from raftfs.models import RetentionMode
from raftfs.models.object_lock import (
    LegalHoldRequest,
    LockedVersionList,
    ObjectLockConfig,
    ObjectLockConfigList,
    ObjectLockConfigRequest,
    RetentionRequest,
)
from raftfs.models.validation import build_model


class Retention[C](Namespace[C]):
    """Object lock, which protects versions from permanent deletion."""

    @call
    async def enable(
        self,
        path: StorePath,
        mode: RetentionMode | None = None,
        *,
        days: int | None = None,
        years: int | None = None,
        timeout: float | None = None,
    ) -> ObjectLockConfig:
        """Enable object lock for a directory and everything below it, and set its default retention. Requires the admin
        role for the directory. Object lock cannot be disabled again.

        Each new version is retained in ``mode`` ("governance" or "compliance") for ``days`` or ``years``. Without these
        arguments, there is no default retention. Existing versions are not affected. Nobody can shorten a retention in
        compliance mode. Raises NotFound, NotADirectory, and InvalidRequest for ``/`` or if object lock is already
        enabled above or below the directory.
        """
        body = build_model(ObjectLockConfigRequest, mode=mode, days=days, years=years)
        return await self._write("PUT", f"/v1/object-lock{quote_path(path)}", body, ObjectLockConfig, timeout)

    @call
    async def show(self, path: StorePath, *, timeout: float | None = None) -> ObjectLockConfig | None:
        """Return the object lock configuration that applies to a path, which may be that of a directory above it.
        Return None if object lock is not enabled there."""
        return next(iter(await self._fetch_configs(paths.normalize(path), timeout)), None)

    @call
    async def show_all(self, *, timeout: float | None = None) -> builtins.list[ObjectLockConfig]:
        """Return the directories with object lock that you have permission to read, sorted by path."""
        return await self._fetch_configs(None, timeout)

    @call
    async def set(
        self,
        path: StorePath,
        mode: RetentionMode | None,
        retain_until_ms: int | None = None,
        *,
        revision: FileRevision | None = None,
        bypass_governance: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Retain a version of a file in ``mode`` until ``retain_until_ms`` (milliseconds since the Unix epoch). The
        mode None removes the retention. ``stat`` and ``history.list`` report it as ``object_lock``.

        - ``revision``: the ``revision`` of the version, as returned by ``history.list``. The default is the current
          version.
        - ``bypass_governance``: permit shortening or removing a retention in governance mode, or changing its mode.
          Requires the admin role for the directory in which object lock is enabled.

        Raises ObjectLocked if the existing retention forbids the change, ObjectLockNotEnabled, NotFound.
        """
        body = build_model(
            RetentionRequest,
            path=paths.normalize(path),
            revision=revision,
            mode=mode,
            retain_until_ms=retain_until_ms,
            bypass_governance=bypass_governance,
        )
        await self._change_lock("/v1/retention", body, timeout)

    @call
    async def hold(
        self, path: StorePath, on: bool, *, revision: FileRevision | None = None, timeout: float | None = None
    ) -> None:
        """Place or remove the legal hold on a version of a file. A version cannot be permanently deleted while it has a
        legal hold. Removing one requires the admin role for the directory in which object lock is enabled.

        ``revision`` is the same as for ``set``. Raises ObjectLockNotEnabled, NotFound.
        """
        body = build_model(LegalHoldRequest, path=paths.normalize(path), revision=revision, legal_hold=on)
        await self._change_lock("/v1/legal-hold", body, timeout)

    @call
    async def list(
        self,
        path: StorePath = "/",
        *,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        cursor: str | None = None,
        timeout: float | None = None,
    ) -> LockedVersionList:
        """List the versions at or below a path that have a retention or a legal hold, including those of deleted files.
        The result is a page. A loop over it also fetches all following pages. To get only the following page, pass a
        page's ``next`` as ``cursor``."""
        query = {"path": paths.normalize(path), "limit": limit, "cursor": cursor}
        page = await self._get("/v1/retention", LockedVersionList, timeout, **query)
        cursor = page.next
        return page._continue_with(
            self._client, lambda client: Retention(client).list(path, limit=limit, cursor=cursor, timeout=timeout)
        )

    async def _fetch_configs(self, path: str | None, timeout: float | None) -> builtins.list[ObjectLockConfig]:
        return (await self._get("/v1/object-lock", ObjectLockConfigList, timeout, path=path)).directories

    async def _change_lock(self, route: str, body: RetentionRequest | LegalHoldRequest, timeout: float | None) -> None:
        request = replace(json_request("POST", route, body, timeout), ok_statuses=frozenset({204}))
        await self._send(request)
