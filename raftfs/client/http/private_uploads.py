"""The owner's side of private uploads (see ``net.upload_names``): it renews them, and discards them when it is done.

Discarding is safe even while a commit has an unknown outcome, provided that nobody will send that commit again: the log
orders the two, so either the file has the data, or the commit is rejected. If a deletion does not get through, the
leader aborts the upload because the renewals have stopped.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Self

from raftfs import limits
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.http.transport import Transport
from raftfs.errors import NotFound, RaftfsError
from raftfs.net.upload_names import make_owner, make_private_name

_log = logging.getLogger(__name__)


class PrivateUploads:
    """A group of uploads that only this process can commit. They are renewed from the first ``add`` until ``release``
    or ``discard``. An ``async with`` block releases them at its end, or discards them if it fails or is cancelled."""

    def __init__(self, transport: Transport, owner: str | None = None) -> None:
        self._transport = transport
        self._owner = owner
        self._names: list[str] = []
        self._renewals: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if error is None:
            self.release()
            return
        deletion = self.discard()
        if deletion is not None and isinstance(error, Exception):  # a cancellation must not be delayed
            await asyncio.wait([deletion], timeout=limits.UPLOAD_DISCARD_WAIT_S)

    def add(self, name: str | None = None) -> str:
        """Add an upload before its first request is sent, and return its name, which by default is a new one."""
        if self._owner is None:
            self._owner = make_owner()
        if name is None:
            name = make_private_name(self._owner)
        self._names.append(name)
        if self._renewals is None:
            self._renewals = asyncio.create_task(_renew_forever(self._transport, self._owner))
        return name

    def release(self) -> None:
        """Forget the uploads, because they were committed."""
        self._names = []
        if self._renewals is not None:
            self._renewals.cancel()
            self._renewals = None

    def discard(self) -> asyncio.Task[None] | None:
        """Delete the uploads in the background. Return the task that does so, unless there are none."""
        names = self._names
        self.release()
        return discard_uploads(self._transport, names) if names else None


def discard_uploads(transport: Transport, names: Sequence[str]) -> asyncio.Task[None]:
    """Delete uploads in a task that outlives its caller. A failure is only logged."""

    async def delete(remaining: Iterator[str]) -> None:
        try:
            for name in remaining:
                await delete_upload(transport, name)
        except (RaftfsError, RuntimeError) as error:  # RuntimeError: the client is closed
            _log.info("could not delete an unfinished upload, which is left to the cluster: %s", error)

    async def delete_all() -> None:
        remaining = iter(names)
        senders = min(len(names), limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
        await asyncio.gather(*(delete(remaining) for _ in range(senders)))

    return transport.start_cleanup(delete_all())


async def delete_upload(transport: Transport, name: str) -> None:
    """Delete an upload. It is no error if there is none."""
    with suppress(NotFound):
        await transport.send(Request("DELETE", f"/v1/uploads/{name}", mutation=True), read_response)


async def _renew_forever(transport: Transport, owner: str) -> None:
    """The response does not matter: the leader counts the request as a renewal even if it finds no such upload."""
    request = Request("HEAD", f"/v1/uploads/{owner}", query={"peek": "true"})
    with suppress(RuntimeError):  # the client is closed
        while True:
            await asyncio.sleep(limits.PRIVATE_UPLOAD_RENEWAL_S)
            with suppress(RaftfsError):
                await transport.send(request, read_response)
