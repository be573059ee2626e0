"""``fs.admin.quotas``."""

import builtins

from raftfs import limits
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import quote_path
from raftfs.common.paths import StorePath
from raftfs.models import Quota, QuotaList, QuotaRequest
from raftfs.models.validation import build_model


class Quotas[C](Namespace[C]):
    """The usage of directories, and limits on it."""

    @call
    async def show(self, path: StorePath = "/", *, timeout: float | None = None) -> Quota:
        """Return the number of files and bytes below a directory, and its quota limits (None means unlimited). The time
        this takes does not depend on the size of the directory. Raises NotFound, NotADirectory."""
        return await self._get(f"/v1/quotas{quote_path(path)}", Quota, timeout)

    @call
    async def list(self, *, timeout: float | None = None) -> builtins.list[Quota]:
        """Return all directory quotas that you have permission to read, sorted by path. ``timeout`` applies to each
        page of results."""
        quotas, after = list[Quota](), ""
        while True:
            page = await self._get("/v1/quotas", QuotaList, timeout, after=after, limit=limits.PAGE_ENTRIES_DEFAULT)
            quotas += page.quotas
            if page.next is None:
                return quotas
            after = page.next

    @call
    async def set(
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
        return await self._write("PUT", f"/v1/quotas{quote_path(path)}", body, Quota, timeout)
