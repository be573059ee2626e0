"""The owner's side of private uploads (see ``protocol.upload_names``): it renews them, and discards them when it is
done.

Discarding is safe even while a commit has an unknown outcome, provided that nobody will send that commit again: the log
orders the two, so either the file has the data, or the commit is rejected. If a deletion does not get through, the
leader aborts the upload because the renewals have stopped.
"""

import asyncio
import weakref
from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from typing import Final, Self

from raftfs import limits
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.http.transport import Transport
from raftfs.client.log import LOG
from raftfs.common.protocol.upload_names import Owner
from raftfs.errors import NotFound, RaftfsError, StorageFull, Unavailable, UnknownOutcome

_PRIVATE_UPLOAD_RENEWALS: Final = 8  # within an upload's idle time


class Renewer:
    """Renews all uploads of an owner from ``start`` until ``stop``, or until nothing refers to this object any more."""

    def __init__(self, transport: Transport, owner: Owner | None = None) -> None:
        self._transport = transport
        self._owner = owner
        self._task: asyncio.Task[None] | None = None

    @property
    def owner(self) -> Owner:
        if self._owner is None:  # most writes need none
            self._owner = Owner.make()
        return self._owner

    def start(self) -> None:
        if self._task is None:
            renewing = _renew_while_needed(self._transport, self.owner, weakref.ref(self))
            self._task = self._transport.channel.start_background_task(renewing)

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            self._task = None


class PrivateUploads:
    """A group of uploads that only this process can commit. Each is renewed from ``add`` until it is released or
    discarded. An ``async with`` block releases them at its end, or discards them if it fails or is cancelled.
    ``persistent``: retry a deletion for as long as the leader would keep the upload."""

    def __init__(self, transport: Transport, owner: Owner | None = None, *, persistent: bool = False) -> None:
        self._transport = transport
        self._is_persistent = persistent
        self._renewer = Renewer(transport, owner)
        self._names: list[str] = []

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if error is None:
            self.release_all()
            return
        deletion = self.discard()
        if deletion is not None and isinstance(error, Exception):  # a cancellation must not be delayed
            await asyncio.wait([deletion], timeout=limits.UPLOAD_DISCARD_WAIT_S)

    @property
    def owner(self) -> Owner:
        return self._renewer.owner

    def add(self, name: str | None = None) -> str:
        """Add an upload before its first request is sent, and return its name, which by default is a new one."""
        if name is None:
            name = self.owner.make_upload_name()
        self._names.append(name)
        self._renewer.start()
        return name

    def release(self, committed: Container[str | None]) -> None:
        self._keep_only([name for name in self._names if name not in committed])

    def release_all(self) -> None:
        self._keep_only(())

    def discard(self, needed: Container[str] = ()) -> asyncio.Task[None] | None:
        """Delete all but the ``needed`` uploads in the background. Return the task that does so, if there are any."""
        unneeded = [name for name in self._names if name not in needed]
        self._keep_only([name for name in self._names if name in needed])
        if not unneeded:
            return None
        return discard_uploads(self._transport, unneeded, self.owner.idle_s if self._is_persistent else None)

    def _keep_only(self, names: Sequence[str]) -> None:
        self._names = list(names)
        if not names:
            self._renewer.stop()


async def send_staging_request(transport: Transport, request: Request) -> None:
    """Send data to an upload. That changes no file, so the error never has an unknown outcome."""
    try:
        await transport.send(request, read_response)
    except UnknownOutcome as error:
        if isinstance(error.__cause__, StorageFull):
            raise error.__cause__ from None
        detail = f"nothing was changed, because the upload did not complete: {error.detail}"
        raise Unavailable(detail, outcome="not_applied") from error


def discard_uploads(transport: Transport, names: Sequence[str], timeout_s: float | None = None) -> asyncio.Task[None]:
    """Delete uploads in a task that outlives its caller. A failure is only logged."""

    async def delete(remaining: Iterator[str]) -> None:
        try:
            for name in remaining:
                await delete_upload(transport, name, timeout_s)
        except (RaftfsError, RuntimeError) as error:  # RuntimeError: the client is closed
            LOG.info("could not delete an unfinished upload, which is left to the cluster: %s", error)

    async def delete_all() -> None:
        remaining = iter(names)
        senders = min(len(names), limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
        await asyncio.gather(*(delete(remaining) for _ in range(senders)))

    return transport.channel.start_cleanup(delete_all())


async def delete_upload(transport: Transport, name: str, timeout_s: float | None = None) -> None:
    """Delete an upload. It is no error if there is none."""
    with suppress(NotFound):
        await transport.send(
            Request("DELETE", f"/v1/uploads/{name}", mutation=True, timeout_s=timeout_s), read_response
        )


async def _renew_while_needed(transport: Transport, owner: Owner, renewer: weakref.ref[Renewer]) -> None:
    """The response does not matter: the leader counts the request as a renewal even if it finds no such upload."""
    request = Request("HEAD", f"/v1/uploads/{owner.name}", query={"peek": "true"})
    with suppress(RuntimeError):  # the client was closed before this task started
        while True:
            await asyncio.sleep(owner.idle_s / _PRIVATE_UPLOAD_RENEWALS)
            if renewer() is None:
                return
            with suppress(RaftfsError):
                await transport.send(request, read_response)
