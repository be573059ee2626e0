"""The ``AsyncClient`` methods for lifecycle rules, which delete files and old versions by age."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TypeVar

from pydantic import BaseModel

from raftfs import limits
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.http.encoding import quote_path
from raftfs.client.http.request import Request, json_request
from raftfs.compatibility.formats import Since
from raftfs.errors import NoSuchRoute, UpgradeUnfinished
from raftfs.models.lifecycle import (
    Lifecycle,
    LifecycleList,
    LifecyclePatch,
    LifecyclePreview,
    LifecyclePreviewRequest,
    LifecycleRequest,
    LifecycleRule,
)
from raftfs.models.validation import build_model
from raftfs.paths import StorePath, normalize

_Model = TypeVar("_Model", bound=BaseModel)


class LifecycleMixin(BaseClientMixin):
    async def lifecycle(self, path: StorePath, *, timeout: float | None = None) -> Lifecycle:
        """Return the lifecycle rules that are set on a directory, and their status. Rules of the directories above it
        apply, too. Raises NotFound, NotADirectory."""
        try:
            return await self._fetch_json(Request("GET", _url(path), timeout_s=timeout), Lifecycle)
        except NoSuchRoute:
            await self._require_format_below(Since.LIFECYCLE, "lifecycle rules", timeout)
            return Lifecycle(path=normalize(path), version=0, rules=[])

    async def lifecycle_list(self, *, timeout: float | None = None) -> list[Lifecycle]:
        """Return the rules and status of all directories that you have permission to read, sorted by path."""
        found, after = list[Lifecycle](), ""
        while True:
            request = Request("GET", "/v1/lifecycle", query={"after": after}, timeout_s=timeout)
            try:
                page = await self._fetch_json(request, LifecycleList)
            except NoSuchRoute:
                await self._require_format_below(Since.LIFECYCLE, "lifecycle rules", timeout)
                return []
            found += page.directories
            if page.next is None:
                return found
            after = page.next

    async def set_lifecycle(
        self, path: StorePath, rules: Sequence[LifecycleRule], *, if_version: int | None = None,
        timeout: float | None = None,
    ) -> Lifecycle:  # fmt: skip
        """Replace all lifecycle rules of a directory; an empty list removes them. Once the call returns, the previous
        rules delete nothing more. The rules end when the directory is deleted or renamed.

        ``if_version``: raise PreconditionFailed unless the present rules have this ``version``. Raises NotFound,
        NotADirectory, and Forbidden if you do not have write permission on the directory.
        """
        body = build_model(LifecycleRequest, rules=list(rules), if_version=if_version)
        return await self._send_rules(json_request("PUT", _url(path), body, timeout), Lifecycle)

    async def pause_lifecycle(self, path: StorePath, *, timeout: float | None = None) -> Lifecycle:
        """Keep the lifecycle rules of a directory from deleting anything until ``resume_lifecycle``. S3 clients still
        see them as they were set. Requires the admin role for the directory. Raises NotFound if it has no rules."""
        request = json_request("PATCH", _url(path), LifecyclePatch(paused=True), timeout)
        return await self._send_rules(request, Lifecycle)

    async def resume_lifecycle(self, path: StorePath, *, timeout: float | None = None) -> Lifecycle:
        """Let the paused lifecycle rules of a directory delete files again; a restore or an import pauses them.
        Requires the admin role for the directory. Raises NotFound if it has no rules."""
        request = json_request("PATCH", _url(path), LifecyclePatch(paused=False), timeout)
        return await self._send_rules(request, Lifecycle)

    async def lifecycle_preview(
        self, path: StorePath, rules: Sequence[LifecycleRule], *, pages_max: int | None = None,
        timeout: float | None = None,
    ) -> LifecyclePreview:  # fmt: skip
        """Count what ``rules`` would delete below a directory now, without changing anything. ``pages_max``: stop after
        this many requests, each of which examines up to 1,000 files. Raises NotFound, NotADirectory."""
        total, pages = LifecyclePreview(next=""), 0
        while total.next is not None and pages != pages_max:
            body = build_model(LifecyclePreviewRequest, rules=list(rules), after=total.next)
            request = replace(json_request("POST", _url(path), body, timeout), mutation=False)
            page, pages = await self._send_rules(request, LifecyclePreview), pages + 1
            total = LifecyclePreview(
                files=total.files + page.files, file_bytes=total.file_bytes + page.file_bytes,
                versions=total.versions + page.versions, version_bytes=total.version_bytes + page.version_bytes,
                examples=(total.examples + page.examples)[: limits.LIFECYCLE_EXAMPLES_MAX], next=page.next,
            )  # fmt: skip
        return total

    async def _send_rules(self, request: Request, model: type[_Model]) -> _Model:
        try:
            return await self._fetch_json(request, model)
        except NoSuchRoute:
            raise UpgradeUnfinished("lifecycle rules need raftfs 0.2.0 or later: upgrade all nodes") from None


def _url(path: StorePath) -> str:
    return f"/v1/lifecycle{quote_path(path)}"
