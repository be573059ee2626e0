"""The ``AsyncClient`` methods for object lock: retention and legal holds."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from raftfs import limits, paths
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.http.encoding import quote_path
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import read_response
from raftfs.compatibility.formats import Since
from raftfs.errors import NoSuchRoute, UpgradeUnfinished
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
from raftfs.paths import StorePath
from raftfs.revisions import FileRevision


@contextmanager
def _explaining_older_release() -> Iterator[None]:
    try:
        yield
    except NoSuchRoute:
        detail = "object lock requires a newer release of raftfs on all members and frontends"
        raise UpgradeUnfinished(detail, outcome="not_applied") from None


class ObjectLockMixin(BaseClientMixin):
    async def set_object_lock_config(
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
        request = json_request("PUT", f"/v1/object-lock{quote_path(path)}", body, timeout)
        with _explaining_older_release():
            return await self._fetch_json(request, ObjectLockConfig)

    async def object_lock_config(self, path: StorePath, *, timeout: float | None = None) -> ObjectLockConfig | None:
        """Return the object lock configuration that applies to a path, which may be that of a directory above it.
        Return None if object lock is not enabled there."""
        return next(iter(await self._fetch_configs({"path": paths.normalize(path)}, timeout)), None)

    async def object_lock_configs(self, *, timeout: float | None = None) -> list[ObjectLockConfig]:
        """Return the directories with object lock that you have permission to read, sorted by path."""
        return await self._fetch_configs({}, timeout)

    async def _fetch_configs(self, query: dict[str, str], timeout: float | None) -> list[ObjectLockConfig]:
        request = Request("GET", "/v1/object-lock", query=query, timeout_s=timeout)
        try:
            return (await self._fetch_json(request, ObjectLockConfigList)).directories
        except NoSuchRoute:
            await self._require_format_below(Since.OBJECT_LOCK, "object lock", timeout)
            return []

    async def set_retention(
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
        mode None removes the retention. ``stat`` and ``history`` report it as ``object_lock``.

        - ``revision``: the ``revision`` of the version, as returned by ``history``. The default is the current version.
        - ``bypass_governance``: permit shortening or removing a retention in governance mode, or changing its mode.
          Requires the admin role for the directory in which object lock is enabled.

        Raises ObjectLocked if the existing retention forbids the change, ObjectLockNotEnabled, NotFound.
        """
        body = build_model(
            RetentionRequest, path=paths.normalize(path), revision=revision, mode=mode, retain_until_ms=retain_until_ms,
            bypass_governance=bypass_governance,
        )  # fmt: skip
        await self._change_lock("/v1/retention", body, timeout)

    async def set_legal_hold(
        self, path: StorePath, on: bool, *, revision: FileRevision | None = None, timeout: float | None = None
    ) -> None:
        """Place or remove the legal hold on a version of a file. A version cannot be permanently deleted while it has a
        legal hold. Removing one requires the admin role for the directory in which object lock is enabled.

        ``revision`` is the same as for ``set_retention``. Raises ObjectLockNotEnabled, NotFound.
        """
        body = build_model(LegalHoldRequest, path=paths.normalize(path), revision=revision, legal_hold=on)
        await self._change_lock("/v1/legal-hold", body, timeout)

    async def _change_lock(self, route: str, body: RetentionRequest | LegalHoldRequest, timeout: float | None) -> None:
        request = replace(json_request("POST", route, body, timeout), ok_statuses=frozenset({204}))
        with _explaining_older_release():
            await self._transport.send(request, read_response)

    async def locked_versions(
        self,
        path: StorePath = "/",
        *,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        cursor: str | None = None,
        timeout: float | None = None,
    ) -> LockedVersionList:
        """List the versions at or below a path that have a retention or a legal hold, including those of deleted files.
        To get the following page, pass a page's ``next`` as ``cursor``."""
        query = {"path": paths.normalize(path), "limit": str(limit)} | ({} if cursor is None else {"cursor": cursor})
        request = Request("GET", "/v1/retention", query=query, timeout_s=timeout)
        with _explaining_older_release():
            return await self._fetch_json(request, LockedVersionList)
