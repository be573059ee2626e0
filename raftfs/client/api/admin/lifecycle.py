"""``fs.admin.lifecycle``."""

import builtins
from collections.abc import Sequence
from dataclasses import replace

from raftfs import limits
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import quote_path
from raftfs.client.http.request import json_request
from raftfs.common.paths import StorePath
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


class LifecycleRules[C](Namespace[C]):
    """Lifecycle rules, which delete files and old versions by age."""

    @call
    async def show(self, path: StorePath, *, timeout: float | None = None) -> Lifecycle:
        """Return the lifecycle rules that are set on a directory, and their status. Rules of the directories above it
        apply, too. Raises NotFound, NotADirectory."""
        return await self._get(_url(path), Lifecycle, timeout)

    @call
    async def list(self, *, timeout: float | None = None) -> builtins.list[Lifecycle]:
        """Return the rules and status of all directories that you have permission to read, sorted by path."""
        found, after = list[Lifecycle](), ""
        while True:
            page = await self._get("/v1/lifecycle", LifecycleList, timeout, after=after)
            found += page.directories
            if page.next is None:
                return found
            after = page.next

    @call
    async def set(
        self,
        path: StorePath,
        rules: Sequence[LifecycleRule],
        *,
        if_version: int | None = None,
        timeout: float | None = None,
    ) -> Lifecycle:
        """Replace all lifecycle rules of a directory; an empty list removes them. Once the call returns, the previous
        rules delete nothing more. The rules end when the directory is deleted or renamed.

        ``if_version``: raise PreconditionFailed unless the present rules have this ``version``. Raises NotFound,
        NotADirectory, and Forbidden if you do not have write permission on the directory.
        """
        body = build_model(LifecycleRequest, rules=list(rules), if_version=if_version)
        return await self._write("PUT", _url(path), body, Lifecycle, timeout)

    @call
    async def pause(self, path: StorePath, *, timeout: float | None = None) -> Lifecycle:
        """Keep the lifecycle rules of a directory from deleting anything until ``resume``. S3 clients still
        see them as they were set. Requires the admin role for the directory. Raises NotFound if it has no rules."""
        return await self._write("PATCH", _url(path), LifecyclePatch(paused=True), Lifecycle, timeout)

    @call
    async def resume(self, path: StorePath, *, timeout: float | None = None) -> Lifecycle:
        """Let the paused lifecycle rules of a directory delete files again; a restore or an import pauses them.
        Requires the admin role for the directory. Raises NotFound if it has no rules."""
        return await self._write("PATCH", _url(path), LifecyclePatch(paused=False), Lifecycle, timeout)

    @call
    async def preview(
        self,
        path: StorePath,
        rules: Sequence[LifecycleRule],
        *,
        list_paths: bool = False,
        pages_max: int | None = None,
        timeout: float | None = None,
    ) -> LifecyclePreview:
        """Count what ``rules`` would delete below a directory now, without changing anything. ``list_paths``: also
        return every affected path. ``pages_max``: stop after this many requests, each of which examines up to 1,000
        files. Raises NotFound, NotADirectory."""
        total, pages = LifecyclePreview(next=""), 0
        while total.next is not None and pages != pages_max:
            body = build_model(
                LifecyclePreviewRequest, rules=list(rules), after=total.next, list_paths=list_paths or None
            )
            request = replace(json_request("POST", _url(path), body, timeout), mutation=False)
            page, pages = await self._fetch(request, LifecyclePreview), pages + 1
            total.files += page.files
            total.file_bytes += page.file_bytes
            total.versions += page.versions
            total.version_bytes += page.version_bytes
            total.examples = (total.examples + page.examples)[: limits.LIFECYCLE_EXAMPLES_MAX]
            total.file_paths += page.file_paths
            total.version_paths += page.version_paths
            total.next = page.next
        return total


def _url(path: StorePath) -> str:
    return f"/v1/lifecycle{quote_path(path)}"
