"""``fs.trash``: deleted files and directories."""

import asyncio
import secrets
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from raftfs import limits
from raftfs.client.api.files import FileOperationsMixin
from raftfs.client.api.history import History
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import quote_path
from raftfs.client.http.responses import adding_hints_to_errors
from raftfs.client.time_parsing import Moment
from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.common.revisions import StoreRevision
from raftfs.errors import NotADirectory, NotFound, Pruned, QuotaExceeded, RaftfsError, TooLarge
from raftfs.models import Entry, UndeleteRequest, VersionList
from raftfs.models.validation import build_model

_REQUESTS_AT_ONCE: Final = 16


class Trash[C](Namespace[C]):
    """Deleted files and directories that the history still retains."""

    _client: FileOperationsMixin

    @call
    async def list(
        self,
        path: StorePath = "/",
        *,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        before: StoreRevision | None = None,
        timeout: float | None = None,
    ) -> VersionList:
        """List the deleted files and directories below a directory (the trash), newest first. For each item in
        ``versions``, ``ended_ms`` is the time of deletion and ``at`` is the revision to pass to ``restore``.

        A deleted or replaced directory is listed as a single entry that includes its contents. A path is listed for
        each of its deletions, even if it is in use again. An overwritten file is in ``history.list`` instead.

        The result is a page of up to ``limit`` entries, which can be empty without being the last. A loop over it also
        fetches all following pages. To get only the following page, pass a page's ``next`` as ``before``. Raises
        NotFound, NotADirectory.
        """
        query = {"removed": "true", "recursive": "true", "limit": limit, "before": before}
        page = await self._get(f"/v1/history{quote_path(path)}", VersionList, timeout, **query)
        before = page.next
        return page._continue_with(
            self._client, lambda client: Trash(client).list(path, limit=limit, before=before, timeout=timeout)
        )

    @call
    async def restore(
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

        - ``target``: the path to restore to. The default is the original path. If it ends with a slash, a file goes
          into that directory and keeps its name.
        - ``revision``: restore ``path`` as it was at this revision, as for ``read``. The default is its most recent
          version.
        - ``at``: restore ``path`` as it was at this point in time, as for ``read``.
        - ``replace``: replace an existing ``target``. A directory keeps its quotas, lifecycle rules and settings.
        - ``parents``: create missing parent directories of ``target``.

        A directory that was deleted entry by entry, as by S3 clients or ``rm -r``, is by default restored as it was
        before that began. If one step cannot do that, InvalidRequest names the command that does.
        A directory whose history has millions of names is restored entry by entry beside ``target``, and then renamed.

        Raises NotFound, Pruned if the version is no longer retained, AlreadyExists, IsADirectory, NotADirectory.
        """
        body = build_model(
            UndeleteRequest,
            source=paths.normalize(path),
            target=None if target is None else paths.normalize_move_target(target),
            revision=await self._client._resolve_revision(revision, at, timeout),
            replace=replace,
            parents=parents,
        )
        if revision is not None:
            await self._reject_ambiguous(body.source, revision, timeout)
        with adding_hints_to_errors(
            no_directory="pass parents=True to create it", already_exists="pass replace=True to replace it"
        ):
            try:
                return await self._write("POST", "/v1/undelete", body, Entry, timeout)
            except QuotaExceeded:
                raise
            except TooLarge:
                if (found := await self._find_deleted_directory(body, timeout)) is None:
                    raise
            return await self._restore_stepwise(body, found, timeout)

    async def _reject_ambiguous(self, path: str, revision: StoreRevision, timeout: float | None) -> None:
        """A caller learns a file's revision at ``path`` only after the file has come there, so this check is final."""
        try:
            await self._client.stat(path, revision=revision, timeout=timeout)
        except NotFound, NotADirectory, Pruned:  # the restore itself reports these
            return
        except RaftfsError as error:
            error.outcome = "not_applied"
            raise

    async def _restore_as_removed(self, path: str, target: str | None = None, *, parents: bool = False) -> Entry:
        """Take a directory out of the trash, without the entries that were deleted before it."""
        body = build_model(UndeleteRequest, source=path, target=target, parents=parents, as_removed=True)
        return await self._write("POST", "/v1/undelete", body, Entry, None)

    async def _find_deleted_directory(self, request: UndeleteRequest, timeout: float | None) -> StoreRevision | None:
        """Return the revision as of which the request restores a directory; None if it restores none."""
        revision = request.revision
        if revision is None:
            versions = (await History(self._client).list(request.source, timeout=timeout)).versions
            current = {one.inode for one in versions if one.until is None}
            revision = next((one.at for one in versions if one.removed or one.inode not in current), None)
        if revision is None:
            return None
        found = await self._client.stat(request.source, at=StoreRevision(revision), timeout=timeout)
        return StoreRevision(revision) if found.type == "directory" else None

    async def _restore_stepwise(
        self, request: UndeleteRequest, revision: StoreRevision, timeout: float | None
    ) -> Entry:
        """Restore a directory entry by entry, because its history has too many names for one command.

        The entries are collected in a new directory beside the target, which is then renamed. The target therefore
        still changes atomically, and a failure leaves it as it was.
        """
        client = self._client
        source = request.source
        target = paths.normalize(request.target or source)
        original = await client.stat(source, at=revision, timeout=timeout)
        staging = paths.join(paths.split(target)[0], f"undelete-{secrets.token_hex(8)}")
        await client.mkdir(staging, parents=request.parents, timeout=timeout)
        try:
            if original.metadata:
                await client.set_metadata(staging, original.metadata, timeout=timeout)
            batch: list[Entry] = []
            with client._new_holds() as holds:
                holds.add(source, revision)
                async for entry in client.list(source, revision=revision, timeout=timeout):
                    batch.append(entry)
                    if len(batch) == _REQUESTS_AT_ONCE:
                        await self._restore_all(batch, staging, revision, timeout)
                        batch = []
                await self._restore_all(batch, staging, revision, timeout)
            if not request.replace:
                return await client.rename(staging, target, timeout=timeout)
            # Unlike a rename, a restore keeps the quotas and rules of the directory that it replaces.
            await client.remove(staging, recursive=True, timeout=timeout)
            body = build_model(UndeleteRequest, source=staging, target=target, replace=True, as_removed=True)
            return await self._write("POST", "/v1/undelete", body, Entry, timeout)
        except RaftfsError:
            with suppress(RaftfsError):  # the first error is the one to report
                await client.remove(staging, recursive=True, timeout=timeout)
            raise

    async def _restore_all(
        self, entries: Sequence[Entry], directory: str, revision: StoreRevision, timeout: float | None
    ) -> None:
        """Wait for all requests even if one fails, so that none outlives the directory."""
        requests = [
            self.restore(one.path, paths.join(directory, one.name), at=revision, timeout=timeout) for one in entries
        ]
        for result in await asyncio.gather(*requests, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
