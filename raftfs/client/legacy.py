"""Support for servers of releases up to 0.3.0 that is built from the client's own methods. See also ``api.legacy``."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from raftfs import limits
from raftfs.client.api.admin.object_lock import Retention
from raftfs.client.api.admin.tokens import Tokens
from raftfs.client.api.files import FileOperationsMixin
from raftfs.client.api.history import History
from raftfs.client.api.listing import ListingMixin
from raftfs.client.api.shares import Shares
from raftfs.client.http.encoding import file_url_path
from raftfs.client.http.request import Request
from raftfs.common import paths, permissions
from raftfs.compatibility.formats import Since
from raftfs.diagnosis import Diagnosis, HealthProblem
from raftfs.errors import Forbidden, InvalidRequest, NotFound, RaftfsError, UpgradeUnfinished
from raftfs.models import Grant


async def revoke_token_and_its_shares(client: ListingMixin, name: str) -> None:
    """Revoke a token and its shares. Before data format 6, that is not atomic: revoke the token first, so that it
    cannot create further shares. Raises NotFound, Forbidden."""
    tokens = Tokens(client)
    shares = Shares(client)
    with suppress(UpgradeUnfinished, InvalidRequest):  # InvalidRequest comes from nodes of an older release
        await tokens.revoke(name, shares=True)
        return
    before = await shares.list(token=name)
    earlier = {one.name for one in await shares.list() if one.maker == name} - {one.name for one in before}
    try:
        await tokens.revoke(name)
    except NotFound:
        if not before:
            raise
    for one in await shares.list(token=name):
        if one.name not in earlier:  # keep the shares of an earlier token with the same name
            with suppress(NotFound):
                await shares.delete(one.name)


@dataclass
class FileTransferCheck:
    """Nodes up to release 0.3.0 cannot serve the upload of ``transfer_check``. They are asked for an existing file, or
    else for a temporary one that is erased afterwards. ``problems`` and ``not_checked`` receive the findings."""

    client: FileOperationsMixin
    diagnosis: Diagnosis
    problems: list[HealthProblem]
    not_checked: list[str]

    async def run(
        self,
        servers: Sequence[str],
        download: Callable[[Request, bytes | None], Awaitable[object]],
        path: str,
        grants: Sequence[Grant],
        data: bytes,
    ) -> None:
        directory = paths.split(path)[0]
        if (existing := await self._find_large_file(directory)) is not None:
            headers = {"Range": f"bytes=0-{limits.DOCTOR_TRANSFER_BYTES - 1}"}
            await download(Request("GET", file_url_path(existing), frozenset({200, 206}), headers=headers), None)
            return
        if not await self._can_erase(path, grants):
            self.not_checked.append(
                f"{', '.join(servers)}: a release before 0.4.0 needs a large file to serve, but none was found "
                f"in {directory}, and a temporary one could not be erased there"
            )
            return
        try:
            await self.client.write(path, data)
            await download(Request("GET", file_url_path(path)), data)
        finally:
            await self._erase(path)

    async def _find_large_file(self, directory: str) -> str | None:
        with suppress(Forbidden):
            page = await self.client.list_page(directory, recursive=True, limit=limits.PAGE_ENTRIES_MAX)
            large = (one for one in page.entries if one.type == "file" and one.size >= limits.DOCTOR_TRANSFER_BYTES)
            return next((one.path for one in large), None)
        return None

    async def _can_erase(self, path: str, grants: Sequence[Grant]) -> bool:
        formats = [probe.status.format or 0 for probe in self.diagnosis.probes if probe.status is not None]
        if max(formats) < Since.OBJECT_LOCK or not permissions.allows(grants, "delete,delete-versions", path):
            return False
        return await Retention(self.client).show(paths.split(path)[0]) is None

    async def _erase(self, path: str) -> None:
        """Delete the only version permanently, which leaves nothing in the trash."""
        try:
            with suppress(NotFound):
                entry = await self.client.stat(path)
                await History(self.client).delete(path, entry.revision)
        except RaftfsError as error:
            what = f"the temporary file {path} may be left over: {error.detail}"
            self.problems.append(HealthProblem("warning", "unchecked", "cluster", what, "delete it"))
